"""Compares the tunables and shortcuts of the sources with those that nodes have crossed."""

import re
from collections.abc import Iterator
from pathlib import Path

import lists
from cluster import ROOT

DECLARATIONS = re.compile(r"\b(?:tunable|shortcut)!\s*[{(](.*?;)\s*[})]", re.DOTALL)


def declared_in(source: str) -> list[str]:
    code = re.sub(r"//.*", "", source.partition("\n#[cfg(test)]\nmod tests {")[0])
    return [name for block in DECLARATIONS.findall(code) for name in re.findall(r"\bconst (\w+)", block)]


def declared() -> Iterator[str]:
    """Each as FILE:CONSTANT."""
    for file in sorted(ROOT.glob("crates/*/src/**/*.rs")):
        if not file.is_relative_to(ROOT / "crates/tuning"):
            yield from (f"{file.relative_to(ROOT)}:{name}" for name in declared_in(file.read_text()))


def never_crossed(crossings: Path) -> list[str]:
    """Those that have no stated reason in the list `uncrossed`."""
    crossed = set(crossings.read_text().split()[::2])
    excused = {name for name, _ in lists.lines("uncrossed", 2)}
    return [name for name in declared() if name not in crossed | excused]
