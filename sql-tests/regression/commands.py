"""Splits a script for psql into its commands, as psql does."""

import re
from collections.abc import Iterator, Mapping
from pathlib import Path
from typing import NamedTuple

import sqltext
from sqltext import Token

# The backslash commands that end the statement before them.
SENDS = re.compile(r"\\(g|gx|gset|gexec|gdesc|crosstabview|watch|parse|sendpipeline|r)\b")
ROUTINE = re.compile(r"create (or replace )?(function|procedure) ")
# With standard_conforming_strings off, a backslash escapes a quote in every string.
OLD_STRING = re.compile(r"'(?:[^'\\]|\\.|'')*'", re.DOTALL)
STRINGS_SETTING = re.compile(r"(re)?set standard_conforming_strings\b")
COMMENT_EDGE = re.compile(r"/\*|\*/")
INLINE_COPY = re.compile(r"\bfrom\s+std(in|out)\b", re.IGNORECASE)
END_OF_DATA = re.compile(r"^\\\.$", re.MULTILINE)
FILE_VARIABLE = re.compile(r"\\set filename :(\w+) '([^']*)'")


class Command(NamedTuple):
    """A statement with its inline data, or a backslash command. Statements that share a line are one command."""

    text: str
    tokens: list[Token]

    @property
    def words(self) -> str:
        return " ".join(sqltext.words(self.tokens))

    @property
    def is_counted(self) -> bool:
        """Plans differ by design, and most backslash commands send nothing to the server."""
        if self.text.startswith("\\"):
            return self.text.startswith(("\\copy", "\\d"))
        return not self.words.startswith("explain ")


def end_of_line(script: str, at: int) -> int:
    end = script.find("\n", at)
    return end if end >= 0 else len(script)


def end_of_comment(script: str, start: int) -> int:
    depth = 0
    for edge in COMMENT_EDGE.finditer(script, start):
        depth += 1 if edge[0] == "/*" else -1
        if depth == 0:
            return edge.end()
    return len(script)


def next_token(script: str, at: int, has_old_strings: bool) -> Token | None:
    while token := sqltext.TOKEN.search(script, at):
        if token[0].startswith("--"):
            at = token.end()
        elif token[0].startswith("/*"):
            at = end_of_comment(script, token.start())
        else:
            return (has_old_strings and OLD_STRING.match(script, token.start())) or token
    return None


def read_command(script: str, at: int, has_old_strings: bool) -> Command | None:
    tokens: list[Token] = []
    parentheses = blocks = 0
    while token := next_token(script, at, has_old_strings):
        if tokens and tokens[-1][0] == ";" and not (parentheses or blocks) and token.start() > end_of_line(script, at):
            break
        word, at = token[0].lower(), token.end()
        if word == "\\" and script.startswith(";", at):
            # `\;` joins two statements in one message.
            at += 1
            continue
        tokens.append(token)
        if word == "\\":
            at = end_of_line(script, at)
            if len(tokens) == 1 or SENDS.search(script, token.start(), at):
                break
        elif word in ("(", ")"):
            parentheses = max(0, parentheses + sqltext.DEPTHS[word])
        elif word == "begin" and not parentheses and ROUTINE.match(" ".join(sqltext.words(tokens[:5]))):
            blocks += 1
        elif word in ("case", "end") and blocks and not parentheses:
            blocks += 1 if word == "case" else -1
    return Command(script[tokens[0].start() : at], tokens) if tokens else None


def end_of_data(script: str, at: int) -> int:
    """A COPY that is meant to fail has no data. So each end marker belongs to the nearest COPY before it."""
    following = INLINE_COPY.search(script, at)
    markers = END_OF_DATA.finditer(script, at, following.start() if following else len(script))
    return max((marker.end() for marker in markers), default=at)


def split(script: str) -> Iterator[Command]:
    at, has_old_strings = 0, False
    while command := read_command(script, at, has_old_strings):
        start = command.tokens[0].start()
        at = start + len(command.text)
        if STRINGS_SETTING.match(command.words):
            has_old_strings = "off" in command.words
        if INLINE_COPY.search(command.text):
            at = end_of_data(script, at)
        yield command._replace(text=script[start:at])


def read(script: str, folders: Mapping[str, Path]) -> Iterator[Command]:
    """A COPY of a server's file becomes psql's \\copy, since Meridian opens no files for a client.

    `folders` has the values of the variables from which the script makes the files' names.
    """
    file = None
    for command in split(script):
        if (setting := FILE_VARIABLE.match(command.text)) and setting[1] in folders:
            file = f"{folders[setting[1]]}{setting[2]}".replace("'", "''")
        elif file and command.words.startswith("copy ") and ":'filename'" in command.text:
            line = command.text[len("copy") :].replace("\n", " ").replace(":'filename'", f"'{file}'")
            command = command._replace(text=f"\\copy{line}")
        yield command
