"""Meridian as one process for each node, or as the demo."""

import http.client
import os
import subprocess
from pathlib import Path

from pairs.pair import run, until

from .group import Group, figure, sql

BINARY = run(str(Path(__file__).parents[2] / "deploy/binary")).strip()
# A cluster has up to ten ports of each kind.
SQL, HTTP, PEERS, TIME = 0, 10, 20, 30


class Meridian(Group):
    def __init__(self, port: int, binary: str = BINARY) -> None:
        super().__init__()
        self.port, self.binary = port, binary
        self.size = 0
        self.masters = [self.at(TIME, master) for master in range(3)]
        self.urls: list[str] = []
        # Added to the environment of a node, at each of its starts.
        self.variables: dict[int, dict[str, str]] = {}

    def at(self, kind: int, node: int) -> str:
        return f"127.0.0.1:{self.port + kind + node}"

    def new_key(self, name: str) -> str:
        """The URL of a new master key."""
        return run(self.binary, "key", "new", str(self.folder / f"{name}.key")).strip()

    def encrypt(self, nodes: int) -> None:
        """Call this before the start."""
        self.variables = {node: {"MERIDIAN_KEY": self.new_key(f"node{node}")} for node in range(nodes)}

    def start(self, nodes: int) -> None:
        self.size = nodes
        for master in self.masters:
            self.spawn(master, self.binary, "time-master", "--listen", master)
        for node in range(nodes):
            self.start_node(node)
        init = [self.binary, "init", "--host", self.at(PEERS, 0)]
        try:
            until("init", lambda: subprocess.run(init, capture_output=True, check=False).returncode == 0)
        except TimeoutError:
            self.print_logs()
            raise
        self.await_nodes(nodes)

    def start_with_own_time(self, nodes: int) -> None:
        """Starts no time masters, like a cluster with default settings."""
        self.masters = []
        self.start(nodes)

    def start_node(self, node: int, *flags: str, **variables: str) -> None:
        """Also starts a node again that has ended. The variables are added to its environment."""
        peers = ",".join(self.at(PEERS, peer) for peer in range(self.size))
        source = ["--time-masters", ",".join(self.masters)] if self.masters else []
        self.spawn(f"node{node}", self.binary, "start", "--insecure", "--data", f"node{node}", "--join", peers,
                   "--pg", self.at(SQL, node), "--http", self.at(HTTP, node), "--listen", self.at(PEERS, node),
                   *source, *flags, env=os.environ | self.variables.get(node, {}) | variables)

    def start_world(self, nodes: int, *flags: str) -> None:
        self.spawn("demo", self.binary, "demo", "--latency", "world", "--nodes", str(nodes), "--data", "demo",
                   "--pg-port", str(self.port + SQL), "--http-port", str(self.port + HTTP), *flags)
        self.await_nodes(nodes)

    def demo(self, *command: str) -> None:
        run(self.binary, "demo", *command, "--http-port", str(self.port + HTTP))

    def await_nodes(self, nodes: int) -> None:
        self.urls = [f"postgresql://root@{self.at(SQL, node)}/defaultdb" for node in range(nodes)]
        until("all nodes serve", lambda: all(sql(url, "SELECT true") for url in self.urls))

    def lead_at_first_node(self) -> None:
        transfer = "SELECT meridian.transfer_leader(shard, 1) FROM meridian.shards WHERE leader <> 1"
        until("node 1 leads", lambda: sql(self.urls[0], transfer, "SELECT bool_and(leader = 1) FROM meridian.shards"))

    def print_logs(self) -> None:
        for log in sorted(self.folder.glob("node*.log")):
            print(log.name, *log.read_text().splitlines()[-8:], sep="\n    ")

    def metrics(self, *names: str) -> list[float]:
        """The sums over all nodes."""
        pages = []
        for node in range(len(self.urls)):
            connection = http.client.HTTPConnection(self.at(HTTP, node))
            connection.request("GET", "/metrics")
            pages.append(connection.getresponse().read().decode())
        return [sum(figure(rf"\nmeridian_{name} (\S+)", page) for page in pages) for name in names]
