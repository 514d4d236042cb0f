"""A temporary cluster on loopback, with a process for each node."""

import importlib.metadata
import os
import shutil
import socket
import subprocess
import time
from collections.abc import Callable, Sequence
from contextlib import ExitStack
from functools import partial

from .client import HOST, Row, SqlError, query
from .keeper import Keeper

START_SECONDS = 120


class StartError(Exception):
    """A cluster or a node has not started. The message has the servers' logs."""


def binary() -> str:
    """The program `meridian`: the one in MERIDIAN_BIN, or else the wheel's, which need not be on the PATH."""
    files = importlib.metadata.files("meridian-db") or ()
    installed = (str(file.locate()) for file in files if file.name == "meridian")
    name = os.environ.get("MERIDIAN_BIN") or next(installed, "meridian")
    if path := shutil.which(name):
        return os.path.abspath(path)
    raise StartError(f"there is no program at {name}")


class Cluster:
    """Serves SQL once it is made. `close`, or the end of this process, removes all of it. Nodes count from 1."""

    def __init__(
        self, nodes: int = 1, *, isolation: str = "", postgres_version: str = "", memory_mb: int = 1024
    ) -> None:
        if nodes < 1:
            raise ValueError("a cluster needs a node")
        self.nodes = range(1, nodes + 1)
        self._binary = binary()
        # The program reads its flags from MERIDIAN_* too, and the application's may name a real cluster.
        self._variables = {
            name: value for name, value in os.environ.items() if not name.startswith("MERIDIAN_")
        } | {"MERIDIAN_MEMORY_MB": str(memory_mb), "NO_COLOR": "1"}
        defaults = {"isolation": isolation, "postgres-version": postgres_version}
        self._resources = ExitStack()
        try:
            self._start([f"--{name}={value}" for name, value in defaults.items() if value])
        except BaseException:
            self.close()
            raise

    def _reserve_port(self) -> int:
        """A bound socket that never listens keeps the port from others, also while its node is down."""
        holder = self._resources.enter_context(socket.socket())
        holder.bind((HOST, 0))
        holder.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)
        return int(holder.getsockname()[1])

    def _start(self, defaults: Sequence[str]) -> None:
        self.ports = {node: self._reserve_port() for node in self.nodes}
        master, *peers = (f"{HOST}:{self._reserve_port()}" for _ in range(1 + len(self.nodes)))
        self._commands = {"time": [self._binary, "time-master", "--listen", master]}
        for node, peer in zip(self.nodes, peers, strict=True):
            self._commands[self._name(node)] = [
                self._binary, "start", "--insecure", "--data", self._name(node), "--listen", peer,
                "--pg", f"{HOST}:{self.ports[node]}", "--http", f"{HOST}:{self._reserve_port()}",
                "--join", ",".join(peers), "--time-masters", master, "--follow-clock-jumps",
            ]
        self._keeper = Keeper(self._variables)
        self._resources.callback(self._keeper.close)
        for name, command in self._commands.items():
            self._keeper.start(name, command)
        # Each node is given the defaults, so that none takes a client before it has heard of them.
        for peer in peers if defaults else peers[:1]:
            self._await(partial(self._init, peer, defaults), list(self._commands))
        self.restart(*self.nodes)

    def _init(self, peer: str, defaults: Sequence[str]) -> None:
        command = [self._binary, "init", "--host", peer, *defaults]
        ended = subprocess.run(command, env=self._variables, capture_output=True, text=True, timeout=START_SECONDS)
        if ended.returncode:
            # Status 2 is for a wrong flag, which no further attempt mends.
            raise (StartError if ended.returncode == 2 else ConnectionError)(ended.stderr)

    def _await(self, attempt: Callable[[], object], servers: Sequence[str]) -> None:
        deadline = time.monotonic() + START_SECONDS
        while True:
            try:
                attempt()
                return
            except (OSError, SqlError) as error:
                if time.monotonic() > deadline or not all(map(self._keeper.is_running, servers)):
                    raise StartError(f"Meridian has not started: {error}\n{self.logs()}") from error
                time.sleep(0.05)

    def _name(self, node: int) -> str:
        if node not in self.nodes:
            raise ValueError(f"there is no node {node!r}: the nodes are 1 to {len(self.nodes)}")
        return f"node{node}"

    def running(self) -> list[int]:
        return [node for node in self.nodes if self._keeper.is_running(self._name(node))]

    def kill(self, *nodes: int) -> None:
        """Ends nodes with SIGKILL."""
        for node in nodes:
            self._keeper.kill(self._name(node))

    def restart(self, *nodes: int) -> None:
        """Starts killed nodes on their data and ports. If a majority then runs, waits until they serve."""
        for name in map(self._name, nodes):
            self._keeper.start(name, self._commands[name])
        if 2 * len({*self.running(), *nodes}) > len(self.nodes):
            for node in nodes:
                self._await(partial(query, self.ports[node], "defaultdb", "SELECT 1"), [self._name(node)])

    def sql(self, text: str, database: str = "defaultdb") -> list[Row]:
        """Runs statements in a new session on a running node. Returns the last query's rows, as text."""
        if not (running := self.running()):
            raise ConnectionError(f"no node runs\n{self.logs()}")
        return query(self.ports[running[0]], database, text)

    def logs(self) -> str:
        return "".join(f"--- {name}\n{self._keeper.log(name)}" for name in self._commands)

    def close(self) -> None:
        self._resources.close()

    def __enter__(self) -> "Cluster":
        return self

    def __exit__(self, *_: object) -> None:
        self.close()
