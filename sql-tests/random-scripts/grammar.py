"""Makes scripts from the `.grammar` files of this folder.

    name:               a rule that takes one of the indented lines below it
    name =              a rule that takes all of them, in order
        3 * text        in such a rule: three expansions of the text
            text        a line that is indented twice continues the line above
        @18 text        a line that exists only beside this version of PostgreSQL; also @15

    <name>              an expansion of a rule; the name may itself contain a reference
    <name:1>            the same expansion wherever it stands with this digit in a line; with 0, up to <forget>
    <new>               a number that the script has not used yet
    {{a | b | }}        one of the choices
    a ;; b              two messages to the server
"""

import itertools
import os
import random
import re
from pathlib import Path
from typing import NamedTuple

CHOICE = re.compile(r"\{\{((?:(?!\{\{).)*?)\}\}")
REFERENCE = re.compile(r"<([a-z_0-9]+)(?::(\d))?>")
VERSION = int(os.environ.get("POSTGRES_VERSION", "15"))
OF_VERSION = re.compile(r"@(15|18) (.*)", re.DOTALL)
REPEAT = re.compile(r"(\d+) \* (.*)")


class Rule(NamedTuple):
    takes_all: bool
    lines: list[str]


def read_rules(*names: str) -> dict[str, Rule]:
    rules: dict[str, Rule] = {}
    lines: list[str] = []
    for name in names:
        for line in (Path(__file__).parent / f"{name}.grammar").read_text().splitlines():
            text = line.strip()
            if not text or text.startswith("#"):
                continue
            if line.startswith(" " * 8):
                lines[-1] += " " + text
            elif line.startswith(" "):
                lines.append(text)
            else:
                lines = []
                rules[text.rstrip(" :=")] = Rule(text.endswith("="), lines)
    return {name: Rule(rule.takes_all, of_this_version(rule.lines)) for name, rule in rules.items()}


def of_this_version(lines: list[str]) -> list[str]:
    marks = [(OF_VERSION.fullmatch(line), line) for line in lines]
    return [mark[2] if mark else line for mark, line in marks if not mark or int(mark[1]) == VERSION]


class Expander:
    def __init__(self, rules: dict[str, Rule], seed: int) -> None:
        self.rules = rules
        self.random = random.Random(seed)
        self.numbers = itertools.count(1)
        self.fixed: dict[str, str] = {}
        self.decks: dict[str, list[str]] = {}

    def rule(self, name: str) -> str:
        if name == "new":
            return str(next(self.numbers))
        if name == "forget":
            self.fixed.clear()
            return ""
        takes_all, lines = self.rules[name]
        if takes_all:
            return " ;; ".join(map(self.repeated, lines))
        # Lines are drawn without replacement, so that few seeds use all of them.
        if not self.decks.get(name):
            self.decks[name] = self.random.sample(lines, len(lines))
        return self.line(self.decks[name].pop())

    def repeated(self, line: str) -> str:
        repeat = REPEAT.fullmatch(line)
        return " ;; ".join(self.line(repeat[2]) for _ in range(int(repeat[1]))) if repeat else self.line(line)

    def line(self, text: str) -> str:
        in_line: dict[str, str] = {}

        def expand(reference: re.Match[str]) -> str:
            known = {None: {}, "0": self.fixed}.get(reference[2], in_line)
            if reference[0] not in known:
                known[reference[0]] = self.rule(reference[1])
            return known[reference[0]]

        while CHOICE.search(text):
            text = CHOICE.sub(lambda choice: self.random.choice(choice[1].split(" | ")), text)
        while REFERENCE.search(text):
            text = REFERENCE.sub(expand, text)
        return text


def script(name: str, seed: int, rule: str = "script") -> list[str]:
    text = Expander(read_rules("values", name), seed).rule(rule)
    return [message.strip() for message in text.split(";;") if message.strip()]
