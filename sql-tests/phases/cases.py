"""The cases of faults that lie beside the clone, and what the lists in `.ci` say of them."""

import os
from collections.abc import Iterator
from pathlib import Path
from typing import NamedTuple

# The folders of `faults`, oldest first. Each has the cases that were found in one release.
RELEASES = (".", "open", "86d919e", "a067041", "c65fd6b")
# The folders of a release: SQL with the answers of PostgreSQL 15 and 18, client programs, and programs that start
# their own servers.
WRONG, WRONG_18, REPORTS, OPERATING = KINDS = ("wrong", "wrong18", "reports", "operating")
# Each case is in one group. CI runs the first two, and `make drills` the others.
MENDED, WAITING, SLOW, _ = GROUPS = ("mended", "waiting", "slow", OPERATING)
ORIGIN = "the maintainers keep these files outside the repository (docs/internals/checking.md#outside-cases)"


class Case(NamedTuple):
    path: Path
    # The feature or mend without which it fails.
    waits_for: str | None
    # It compares times, so that either outcome may be luck.
    is_unsteady: bool
    # It names no isolation level, and fails by design at the default one.
    is_read_committed: bool

    @property
    def name(self) -> str:
        return self.path.stem

    @property
    def kind(self) -> str:
        return self.path.parent.name

    @property
    def group(self) -> str:
        if self.kind == OPERATING:
            return OPERATING
        if self.is_unsteady or (self.waits_for or "").endswith("(slow)"):
            return SLOW
        return MENDED if self.waits_for is None else WAITING


def read_list(file: Path) -> dict[str, str]:
    """The reason for each name."""
    lines = (line.partition(" ") for line in file.read_text().splitlines() if line and not line.startswith("#"))
    return {name: reason for name, _, reason in lines}


def is_case(path: Path) -> bool:
    return os.access(path, os.X_OK) if path.parent.name == OPERATING else path.suffix in (".sql", ".py")


def find(faults: Path, lists: Path) -> Iterator[Case]:
    waiting, unsteady, read_committed = (read_list(lists / name) for name in ("waiting", "unsteady", "read-committed"))
    for folder in (faults / release / kind for release in RELEASES for kind in KINDS):
        for path in sorted(filter(is_case, folder.glob("[0-9]*-*")), key=lambda path: int(path.name.split("-")[0])):
            yield Case(path, waiting.get(path.stem), path.stem in unsteady, path.stem in read_committed)
