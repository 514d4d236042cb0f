"""A site of Meridian processes, and what can be done to its machines."""

import os
import shutil
import subprocess
from collections.abc import Iterable, Iterator, Sequence
from contextlib import contextmanager
from functools import cache
from pathlib import Path
from random import choice
from typing import Any, TypeAlias

import psycopg
from faults import Fault
from pairs.pair import until
from relay import Relay
from servers.meridian import HTTP, PEERS, SQL, TIME, Meridian

Database: TypeAlias = psycopg.Connection[Any]
DATABASE, OWNER = "shop", "owner"
PATIENCE_SECONDS = 120
# The ports of the relays, as an offset like PEERS.
RELAYS = 40
# The ports of further clusters begin so far behind the primary's.
STANDBY, RESTORED, OUTSIDE = 50, 52, 55
# The same for a PostgreSQL beside that of the replay.
SECOND_POSTGRES = 98


def connect(port: int, user: str = "root", database: str = DATABASE) -> Database:
    options = f"-c timezone=UTC -c statement_timeout={PATIENCE_SECONDS}s"
    address = f"host=127.0.0.1 port={port} user={user} dbname={database} connect_timeout=10"
    return psycopg.connect(address, options=options, autocommit=True, prepare_threshold=None)


@cache
def takes_variants(binary: str) -> bool:
    """A release refuses them."""
    return subprocess.run([binary, "version"], env={"MERIDIAN_VARIANTS": "small"}, capture_output=True).returncode == 0


class Cluster(Meridian):
    def __init__(self, port: int, regions: list[str], variants: str) -> None:
        """There is one node for each entry of `regions`."""
        super().__init__(port)
        self.regions, self.variants = regions, variants
        self.binaries = [self.binary] * len(regions)
        # The nodes that run and are meant to answer. Clients go to no other.
        self.awake: set[int] = set()
        self.relays: list[Relay] = []

    def __exit__(self, *_: object) -> None:
        for relay in self.relays:
            relay.close()
        super().__exit__()

    @property
    def nodes(self) -> range:
        return range(len(self.regions))

    @property
    def peers(self) -> str:
        return ",".join(self.at(RELAYS if self.relays else PEERS, node) for node in self.nodes)

    def add_relays(self) -> None:
        """Lets the nodes reach each other only through relays. Call this before `form`."""
        self.relays = [Relay(self.port + RELAYS + node, self.port + PEERS + node) for node in self.nodes]

    def form(self, *flags: str) -> None:
        self.spawn("time", self.binary, "time-master", "--listen", self.at(TIME, 0))
        self.initialise(*flags)

    def initialise(self, *flags: str) -> None:
        self.boot(self.nodes)
        self.command("init", *flags)
        self.await_clients()

    def boot(self, nodes: Iterable[int], **variables: str) -> None:
        for node in nodes:
            binary = self.binaries[node]
            variants = {"MERIDIAN_VARIANTS": self.variants} if self.variants and takes_variants(binary) else {}
            self.spawn(f"node{node}", binary, "start", "--insecure", "--data", f"node{node}", "--join", self.peers,
                       "--pg", self.at(SQL, node), "--http", self.at(HTTP, node), "--listen", self.at(PEERS, node),
                       "--advertise", self.peers.split(",")[node], "--time-masters", self.at(TIME, 0),
                       "--region", self.regions[node], "--memory-mb", "1024", env=os.environ | variants | variables)
            self.awake.add(node)

    def bring_up(self) -> None:
        self.boot(self.nodes)
        self.await_clients()

    def kill(self, nodes: Iterable[int]) -> None:
        for node in list(nodes):
            self.awake.discard(node)
            self.end(f"node{node}")

    @contextmanager
    def paused(self, node: int) -> Iterator[None]:
        self.awake.remove(node)
        self.processes[f"node{node}"].suspend()
        try:
            yield
        finally:
            self.processes[f"node{node}"].resume()
        self.awake.add(node)

    def data(self, node: int) -> Path:
        return self.folder / f"node{node}"

    def destroy(self, nodes: Sequence[int]) -> None:
        self.kill(nodes)
        for node in nodes:
            shutil.rmtree(self.data(node))

    def stop(self, *nodes: int) -> None:
        self.awake -= set(nodes)
        for node in nodes:
            self.processes[f"node{node}"].terminate()
        for node in nodes:
            if status := self.processes[f"node{node}"].wait(PATIENCE_SECONDS):
                raise Fault("stop", f"node {node} ends with the status {status}")
            del self.processes[f"node{node}"]

    def any_node(self) -> int:
        """Timing decides how often this is called, so it must not draw from a seed."""
        return choice(list(self.awake) or self.nodes)

    def connect(self, user: str = "root", database: str = DATABASE, node: int | None = None) -> Database:
        return connect(self.port + SQL + (self.any_node() if node is None else node), user, database)

    def address(self, database: str) -> str:
        """For a client that takes any node."""
        ports = [str(self.port + SQL + node) for node in self.nodes]
        return f"host={','.join('127.0.0.1' for _ in ports)} port={','.join(ports)} user=root dbname={database}"

    def await_clients(self) -> None:
        def serves(node: int) -> bool:
            with self.connect(database="defaultdb", node=node) as db:
                return bool(db.execute("SELECT 1").fetchall())

        until("all nodes serve", lambda: all(map(serves, self.awake)))

    def attempt(self, *words: str, node: int | None = None) -> subprocess.CompletedProcess[str]:
        host = self.at(PEERS, min(self.awake) if node is None else node)
        line = [self.binaries[0] if words[0] == "init" else self.binary, *words, "--host", host]
        return subprocess.run(line, stdout=subprocess.PIPE, stderr=subprocess.STDOUT, text=True, timeout=300)

    def command(self, *words: str, node: int | None = None) -> str:
        """Repeats the command until it succeeds, as the manual advises, and returns all that it has printed."""
        answers: list[str] = []

        def succeeds() -> bool:
            done = self.attempt(*words, node=node)
            answers.append(done.stdout)
            return done.returncode == 0

        try:
            until(" ".join(words[:2]), succeeds)
        except TimeoutError as error:
            raise TimeoutError(f"{error}: {answers[-1:]}") from None
        return "".join(answers)
