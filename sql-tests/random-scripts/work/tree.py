"""Statements as derivations of a grammar, so that they can be shrunk and named.

The notation is that of ../grammar.py, and:

    [feature] text      names what the line adds. The features of a shrunk statement are its kind
    <1..9>              a number
    <5 * name>          five expansions, with commas between them
    <nothing>           no text
    `value`             a parameter if the statement begins with BIND, or else a literal
    $BATCH              a hundredth of the number of tickets
    a MEASURE b         `a` is committed before each run of `b`, and is not measured

The first line of a rule is its plainest one.
"""

import random
import re
from collections.abc import Iterator
from dataclasses import dataclass, replace

from grammar import CHOICE, read_rules

RULES = read_rules("work/conditions", "work/statements", "work/shops")
FEATURE = re.compile(r"(?:\[([a-z-]+)\] )?(.*)")
REFERENCE = re.compile(r"(<(?:\d+\.\.\d+|(?:\d+ \* )?[a-z_]+(?::\d)?)>)")
Kind = frozenset[str]


@dataclass(frozen=True)
class Tree:
    rule: str
    feature: str | None
    # Text, and positions in `children`. A child may stand at several places.
    parts: tuple[str | int, ...]
    children: tuple["Tree", ...] = ()

    def __str__(self) -> str:
        return "".join(part if isinstance(part, str) else str(self.children[part]) for part in self.parts)

    def nodes(self) -> Iterator["Tree"]:
        yield self
        for child in self.children:
            yield from child.nodes()

    def features(self) -> Kind:
        return frozenset(node.feature for node in self.nodes() if node.feature)

    def smaller(self) -> Iterator["Tree"]:
        """Trees with fewer features, the boldest cuts first."""
        features = self.features()
        if not features:
            return
        plain = derive(self.rule, random.Random(0), plainest=True)
        parts = [node for node in self.nodes() if node.features() and node is not self]
        frames = [plain]
        if self.rule == "statement":
            frames += (derive("alone", random.Random(0), True, at) for at in range(len(RULES["alone"].lines)))
        grafts = (frame.grafted(part) for frame in frames for part in parts)
        bare = (part for part in parts if f"<{part.rule}>" in RULES[self.rule].lines)
        candidates = [plain, *grafts, *(Tree(self.rule, None, (0,), (part,)) for part in bare)]
        yield from (tree for tree in dict.fromkeys(candidates) if tree.features() < features)
        for at, child in enumerate(self.children):
            for smaller in child.smaller():
                yield replace(self, children=(*self.children[:at], smaller, *self.children[at + 1 :]))

    def grafted(self, part: "Tree") -> "Tree":
        """This tree with `part` in the place of the expansions of its rule."""
        if self.rule == part.rule:
            return part
        return replace(self, children=tuple(child.grafted(part) for child in self.children))


def derive(rule: str, chance: random.Random, plainest: bool = False, first: int = 0) -> Tree:
    lines = RULES[rule].lines
    line = FEATURE.fullmatch(lines[first] if plainest else chance.choice(lines))
    assert line
    text = line[2].replace("<nothing>", "")
    while CHOICE.search(text):
        text = CHOICE.sub(lambda choice: chance.choice(choice[1].split(" | ")), text)
    parts: list[str | int] = []
    children: list[Tree] = []
    positions: dict[str, int] = {}
    for at, piece in enumerate(REFERENCE.split(text)):
        name = piece[1:-1]
        if at % 2 == 0:
            parts.append(piece)
        elif ".." in name:
            parts.append(str(chance.randint(*map(int, name.split("..")))))
        elif " * " in name:
            count, name = name.split(" * ")
            parts.append(", ".join(str(derive(name, chance)) for _ in range(int(count))))
        else:
            if ":" not in name or name not in positions:
                positions[name] = len(children)
                children.append(derive(name.split(":")[0], chance, plainest))
            parts.append(positions[name])
    return Tree(rule, line[1], tuple(parts), tuple(children))


def statement(seed: int) -> Tree:
    return derive("statement", random.Random(seed))
