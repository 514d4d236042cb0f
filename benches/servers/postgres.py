"""PostgreSQL 15 from Debian's packages."""

import os
import shutil
import subprocess

from pairs.pair import until

from .group import Group, sql

PROGRAMS = "/usr/lib/postgresql/15/bin"
# PostgreSQL refuses to run as root.
USER = "postgres" if os.geteuid() == 0 else None
SETTINGS = ["listen_addresses=127.0.0.1", "unix_socket_directories=", "shared_buffers=1GB", "max_wal_size=4GB",
            "wal_keep_size=1GB", "max_connections=250"]


def url_of(port: int) -> str:
    return f"postgresql://root@127.0.0.1:{port}/postgres"


class Postgres(Group):
    def __init__(self, programs: str = PROGRAMS) -> None:
        super().__init__()
        self.programs = programs
        if USER:
            shutil.chown(self.folder, USER)

    def start(self, port: int, *settings: str) -> str:
        self.tool("initdb", "-D", str(port), "-U", "root", "-A", "trust", "-E", "UTF8", "--locale=C")
        return self.serve(port, *settings)

    def start_quorum(self, port: int, *settings: str) -> str:
        """A primary whose commits wait for one of two standbys."""
        url = self.start(port, "synchronous_standby_names=ANY 1 (*)", *settings)
        for standby in (port + 1, port + 2):
            self.tool("pg_basebackup", "-D", str(standby), "-R", "-c", "fast", "-d", url)
            self.serve(standby, *settings)
        until("two standbys", lambda: sql(url, "SELECT count(*) = 2 FROM pg_stat_replication WHERE sync_state = 'quorum'"))
        return url

    def tool(self, name: str, *arguments: str) -> None:
        command = [f"{self.programs}/{name}", *arguments]
        subprocess.run(command, user=USER, cwd=self.folder, check=True, capture_output=True)

    def serve(self, port: int, *settings: str) -> str:
        flags = [f"--{setting}" for setting in (*SETTINGS, *settings)]
        self.spawn(str(port), f"{self.programs}/postgres", "-D", str(port), "-p", str(port), *flags, user=USER)
        until("PostgreSQL serves", lambda: sql(url_of(port), "SELECT true"))
        return url_of(port)
