"""A folder that loses what was not synced: the bytes of files, and the names of files in their folders.

Folders themselves, and truncations, count as durable at once.
"""

import os
import shutil
import struct
from collections.abc import Container, Iterator
from pathlib import Path
from typing import NamedTuple

# The journal's format, as in unsynced.c.
WRITE, SYNC, LISTING = 1, 2, 3
HEAD = struct.Struct("5Q")


class Record(NamedTuple):
    kind: int
    inode: int
    first: int
    second: int
    content: bytes


class Disk:
    """All that the folder holds when this is created is durable. Its process must not be running then."""

    def __init__(self, folder: Path) -> None:
        self.folder, self.journal = folder, folder.with_suffix(".journal")
        self.journal.mkdir()
        self.durable_names: dict[Path, dict[str, int]] = {}
        for file in self.files():
            inode = file.stat().st_ino
            self.durable_names.setdefault(file.parent, {})[file.name] = inode
            if not self.link(inode).exists():
                os.link(file, self.link(inode))

    def variables(self) -> dict[str, str]:
        return {"DISK_FOLDER": str(self.folder), "DISK_JOURNAL": str(self.journal)}

    def files(self) -> list[Path]:
        return [path for path in self.folder.rglob("*") if path.is_file()]

    def link(self, inode: int) -> Path:
        return self.journal / str(inode)

    def records(self) -> Iterator[Record]:
        with open(self.journal / "journal", "rb") as journal:
            while len(head := journal.read(HEAD.size)) == HEAD.size:
                kind, inode, first, second, length = HEAD.unpack(head)
                if len(content := journal.read(length)) == length:
                    yield Record(kind, inode, first, second, content)

    def lose_power(self, spared: Container[str] = ()) -> int:
        """Call this once the process has been killed. Returns the number of writes that were undone.

        Files with a name in `spared` keep their unsynced writes, as if the kernel had written them back by chance.
        """
        records, kept = list(self.records()), {file.stat().st_ino for file in self.files() if file.name in spared}
        undone = self.undo_writes([record for record in records if record.inode not in kept])
        self.undo_names(records)
        shutil.rmtree(self.journal)
        return undone

    def undo_writes(self, records: list[Record]) -> int:
        synced_below: dict[int, int] = {}
        undone = 0
        for number, record in reversed(list(enumerate(records))):
            bound = synced_below.get(record.inode, 0)
            if record.kind == SYNC:
                synced_below[record.inode] = max(bound, record.first)
            elif record.kind == WRITE and number >= bound and self.link(record.inode).exists():
                with open(self.link(record.inode), "r+b") as file:
                    file.seek(record.first)
                    file.write(record.content)
                    file.truncate(record.second)
                undone += 1
        return undone

    def undo_names(self, records: list[Record]) -> None:
        for record in sorted((record for record in records if record.kind == LISTING), key=lambda record: record.first):
            folder, *lines = record.content.decode().splitlines()
            entries = (line.split(" ", 1) for line in lines)
            self.durable_names[Path(folder)] = {name: int(inode) for inode, name in entries}
        for file in self.files():
            file.unlink()
        for parent, names in self.durable_names.items():
            for name, inode in names.items():
                if parent.is_dir() and self.link(inode).exists() and not (parent / name).exists():
                    os.link(self.link(inode), parent / name)
