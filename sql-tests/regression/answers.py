"""Runs commands through psql, and decides whether two servers' answers are the same."""

import os
import re
import subprocess
import time
from collections.abc import Iterator, Mapping, Sequence
from pathlib import Path
from typing import NamedTuple

import sqltext
from commands import Command

DATABASE = "regression"
STATEMENT_SECONDS, SCRIPT_SECONDS = 10, 180
# psql prints this before each command's output.
MARK = re.compile(r"<<command (\d+)>>\n")
MESSAGE = re.compile(r"(ERROR|FATAL|WARNING|NOTICE|INFO):")
# The settings that pg_regress gives its sessions, and a time limit.
SETTINGS = {
    "PGTZ": "PST8PDT",
    "PGDATESTYLE": "Postgres, MDY",
    "PGOPTIONS": f"-c intervalstyle=postgres_verbose -c statement_timeout={STATEMENT_SECONDS}s",
}
PSQL_VARIABLES = ("VERBOSITY=sqlstate", "HIDE_TABLEAM=on", "HIDE_TOAST_COMPRESSION=on")

# The lines that psql has printed for each command that it has reached, by the command's position.
Answers = dict[int, list[str]]


class Server(NamedTuple):
    name: str
    port: int
    # The folder with `sql` and `data`, and the folder into which scripts write.
    source: Path
    scratch: Path

    def psql(self, database: str, script: str, seconds: float) -> str:
        """Returns the output, which is cut short if the time runs out."""
        variables = {name: value for name, value in os.environ.items() if not name.startswith("PG")} | SETTINGS
        # The library of the scripts' C functions is not built, so those fail on both servers.
        variables |= {"PG_ABS_SRCDIR": str(self.source), "PG_ABS_BUILDDIR": str(self.scratch)}
        variables |= {"PG_LIBDIR": str(self.scratch), "PG_DLSUFFIX": ".so"}
        command = ["psql", "--no-psqlrc", "--quiet", *(f"--set={variable}" for variable in PSQL_VARIABLES)]
        command.append(f"host=127.0.0.1 port={self.port} user=root dbname={database}")
        try:
            output = subprocess.run(
                command, input=script.encode(errors="surrogateescape"), cwd=self.scratch, env=variables,
                stdout=subprocess.PIPE, stderr=subprocess.STDOUT, timeout=seconds,
            ).stdout
        except subprocess.TimeoutExpired as late:
            print(f"{self.name} has not finished the next script in {SCRIPT_SECONDS} s")
            output = late.stdout or b""
        return output.decode(errors="backslashreplace")

    def create_database(self) -> None:
        if error := self.psql("postgres", f"CREATE DATABASE {DATABASE} TEMPLATE template0;", SCRIPT_SECONDS):
            raise ConnectionError(f"{self.name} has not created the database {DATABASE}: {error}")

    def run(self, commands: Sequence[Command]) -> Answers:
        """After a lost connection, a new session continues with the next command."""
        answers: Answers = {}
        first, deadline = 0, time.monotonic() + SCRIPT_SECONDS
        while first < len(commands) and (seconds := deadline - time.monotonic()) > 1:
            texts = [*(command.text for command in commands[first:]), ""]
            script = "".join(f"\\echo <<command {n}>>\n{text}\n" for n, text in enumerate(texts, first))
            before, *parts = MARK.split(self.psql(DATABASE, script, seconds))
            if not parts:
                raise ConnectionError(f"{self.name} no longer answers: {before}")
            for number, output in zip(parts[::2], parts[1::2], strict=True):
                answers[int(number)] = [line.rstrip() for line in output.strip("\n").split("\n")]
            last = int(parts[-2])
            if last == len(commands) or commands[last].text.split()[0] in ("\\q", "\\quit"):
                break
            answers[last].append(f"FATAL: psql has ended on {self.name}")
            first = last + 1
        return answers


def is_ordered(command: Command) -> bool:
    return " order by " in " ".join(sqltext.words(sqltext.outermost(command.tokens)))


def has_open_limit(command: Command) -> bool:
    """A subquery's LIMIT leaves the choice of rows open only if the statement sorts nowhere."""
    tokens = sqltext.outermost(command.tokens) if " order by " in command.words else command.tokens
    return bool(re.search(r" (limit|fetch first) ", " ".join(sqltext.words(tokens))))


def is_same(command: Command, theirs: list[str], ours: list[str], cursors: Mapping[str, bool]) -> bool:
    """`cursors` tells for each cursor's name whether its query has an ORDER BY."""
    if is_ordered(command):
        return theirs == ours
    words = command.words.rstrip("; ").split()
    is_unordered_fetch = words[:1] == ["fetch"] and not cursors.get(words[-1], True)
    if is_unordered_fetch or has_open_limit(command):
        # The server may choose the rows, so only their number and the messages are compared.
        return len(theirs) == len(ours) and [*filter(MESSAGE.match, theirs)] == [*filter(MESSAGE.match, ours)]
    return sorted(theirs) == sorted(ours)


def verdicts(commands: Sequence[Command], theirs: Answers, ours: Answers) -> Iterator[tuple[int, bool]]:
    """Yields the position of each command that counts, and whether the answers are the same.

    A command that PostgreSQL skips does not count. One that only Meridian skips is a difference.
    """
    cursors: dict[str, bool] = {}
    for number, command in enumerate(commands):
        for name in re.findall(r"\bdeclare (\w+)", command.words):
            cursors[name] = is_ordered(command)
        if command.is_counted and number in theirs:
            yield number, number in ours and is_same(command, theirs[number], ours[number], cursors)
