"""Checks that each 42501 has its line in the audit log, by the time that the client has the answer."""

import json
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path
from typing import BinaryIO

from client import Server, Session

REFUSED = "42501"


class AuditLog:
    """The standard error of Meridian, from now on."""

    def __init__(self, file: BinaryIO) -> None:
        self.file = file
        self.rest = b""
        file.seek(0, 2)

    def refused_users(self) -> set[str]:
        """The users of the refusals that were logged since the last call."""
        *lines, self.rest = (self.rest + self.file.read()).split(b"\n")
        events = (json.loads(line) for line in lines if line.startswith(b"{"))
        return {event["user"] for event in events if event.get("state") == REFUSED}


@contextmanager
def audited(server: Server, path: str | None) -> Iterator[AuditLog | None]:
    """Audits a class that the scripts' statements do not have, so that only their refusal can give them a line."""
    if path is None:
        yield None
        return
    root = Session(server.port, server.database, "root")
    root.require("SET CLUSTER SETTING audit.log = 'connect'")
    try:
        with Path(path).open("rb") as file:
            yield AuditLog(file)
    finally:
        root.require("SET CLUSTER SETTING audit.log = DEFAULT")
        root.close()
