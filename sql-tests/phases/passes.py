"""Remembers each pass under a hash of all that its phase runs and reads, so that a run resumes after a failure."""

import hashlib
import os
import re
import subprocess
from functools import cache
from pathlib import Path

from phase import Phase

# The variables that change what a test does.
VARIABLES = re.compile(r"(MERIDIAN|POSTGRES|PROPTEST|SQLITE)_|.*SEED|UPDATE$")


@cache
def content_hash(path: Path, _changed: int) -> bytes:
    return hashlib.blake2b(path.read_bytes()).digest()


def digest(path: Path) -> bytes:
    if path.is_dir():
        return b"".join(digest(entry) for entry in sorted(path.iterdir()) if entry.name != "__pycache__")
    return os.fsencode(path) + (content_hash(path, path.stat().st_mtime_ns) if path.exists() else b"")


class Passes:
    def __init__(self, clone: Path, folder: Path, trusts_earlier: bool) -> None:
        self.clone, self.folder = clone, folder
        self.trusts_earlier = trusts_earlier and os.environ.get("CI") != "true"

    def key(self, phase: Phase) -> str | None:
        """`None` if the phase's inputs are unknown, as in a copy of the sources without git."""
        if phase.reads is None or not (self.clone / ".git").exists():
            return None
        paths = list(phase.programs)
        if phase.reads:
            command = ["git", "ls-files", "-z", "--cached", "--others", "--exclude-standard", "--", *phase.reads]
            names = subprocess.check_output(command, cwd=self.clone).split(b"\0")
            paths += [self.clone / os.fsdecode(name) for name in sorted(names) if name]
        variables = sorted(item for item in os.environ.items() if VARIABLES.match(item[0]))
        return hashlib.blake2b(repr((phase.command, variables)).encode() + b"".join(map(digest, paths))).hexdigest()

    def file(self, phase: Phase) -> Path:
        return self.folder / f"{phase.slug}.passed"

    def has(self, phase: Phase, key: str | None) -> bool:
        return self.trusts_earlier and self.file(phase).exists() and self.file(phase).read_text() == key

    def forget(self, phase: Phase) -> None:
        self.file(phase).unlink(missing_ok=True)

    def remember(self, phase: Phase, key: str | None) -> None:
        if key:
            self.file(phase).write_text(key)
