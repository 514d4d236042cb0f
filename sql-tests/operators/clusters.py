"""Clusters as processes on loopback, and what an operator can do to their machines."""

import shutil
import signal
import subprocess
import time
from collections.abc import Callable, Iterable
from contextlib import closing, suppress
from pathlib import Path

from client import SUCCESS, Session

PATIENCE_SECONDS = 120


class Refused(Exception):
    """A statement or a command has failed."""


def holds_within(seconds: float, condition: Callable[[], object]) -> bool:
    """An error counts as false, because nodes come and go."""
    end = time.monotonic() + seconds
    while time.monotonic() < end:
        with suppress(OSError, Refused):
            if condition():
                return True
        time.sleep(0.3)
    return False


def await_that(what: str, condition: Callable[[], object]) -> None:
    if not holds_within(PATIENCE_SECONDS, condition) and not condition():
        raise Refused(f"not within {PATIENCE_SECONDS} s: {what}")


class Cluster:
    """Node n has the SQL port `port + n`, the HTTP port `port + 3 + n` and the internal port `port + 6 + n`."""

    def __init__(self, binary: str, folder: Path, size: int, port: int, time_master: str) -> None:
        self.binary, self.folder, self.port, self.time_master = binary, folder, port, time_master
        self.name = folder.name
        self.nodes = range(size)
        self.running: dict[int, subprocess.Popen[bytes]] = {}
        self.paused: set[int] = set()
        folder.mkdir()

    def address(self, node: int) -> str:
        return f"127.0.0.1:{self.port + 6 + node}"

    @property
    def addresses(self) -> str:
        return ",".join(map(self.address, self.nodes))

    @property
    def sql_ports(self) -> list[int]:
        return [self.port + node for node in self.nodes]

    @property
    def first_awake(self) -> int:
        return min(self.running.keys() - self.paused)

    def data(self, node: int) -> Path:
        return self.folder / f"node{node}"

    def start(self, nodes: Iterable[int] | None = None) -> None:
        for node in self.nodes if nodes is None else nodes:
            flags = {
                "data": self.data(node),
                "pg": f"127.0.0.1:{self.port + node}",
                "http": f"127.0.0.1:{self.port + 3 + node}",
                "listen": self.address(node),
                "join": self.addresses,
                "time-masters": self.time_master,
                "memory-mb": 1024,
            }
            command = [self.binary, "start", "--insecure", *(f"--{flag}={value}" for flag, value in flags.items())]
            with open(self.folder / f"node{node}.log", "ab") as log:
                self.running[node] = subprocess.Popen(command, stdout=log, stderr=log)

    def end(self, nodes: Iterable[int] | None = None, how: signal.Signals = signal.SIGKILL) -> None:
        ending = [self.running.pop(node) for node in list(self.running if nodes is None else nodes)]
        for process in ending:
            process.send_signal(how)
        for process in ending:
            process.wait()

    def pause(self, node: int) -> None:
        self.running[node].send_signal(signal.SIGSTOP)
        self.paused.add(node)

    def wake(self, node: int) -> None:
        self.running[node].send_signal(signal.SIGCONT)
        self.paused.remove(node)

    def wipe(self, nodes: Iterable[int]) -> None:
        for node in nodes:
            assert node not in self.running
            shutil.rmtree(self.data(node), ignore_errors=True)

    def sql(self, statement: str, database: str = "defaultdb", node: int | None = None) -> list[str]:
        """The rows of the answer. Each statement has a new session, since sessions end with their nodes."""
        port = self.port + (self.first_awake if node is None else node)
        with closing(Session(port, database, "root")) as session:
            answer = session.run(statement)
        if answer.state != SUCCESS:
            raise Refused(f"{self.name}: {statement}: {answer.state} {answer.error}")
        return answer.lines[:-1]

    def command(self, *words: str) -> None:
        """Repeats the command until it succeeds, as the manual advises for one that was interrupted."""

        def run() -> bool:
            line = [self.binary, *words, "--host", self.address(self.first_awake)]
            done = subprocess.run(line, capture_output=True, text=True, timeout=PATIENCE_SECONDS)
            if done.returncode != 0:
                raise Refused(f"{self.name}: meridian {' '.join(words)}: {done.stdout}{done.stderr}")
            return True

        await_that(words[0], run)

    def await_clients(self) -> None:
        await_that(f"{self.name} serves", lambda: all(self.sql("SELECT 1", node=node) for node in self.running))

    def node_id(self, node: int) -> str:
        at = f"127.0.0.1:{self.port + node}"
        return self.sql(f"SELECT max(node_id) FROM meridian.nodes WHERE sql_address = '{at}'")[0]
