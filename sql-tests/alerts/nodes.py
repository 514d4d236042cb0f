"""Nodes, time masters and demos as processes on loopback."""

import json
import signal
import subprocess
from collections.abc import Iterator
from contextlib import closing
from itertools import islice
from pathlib import Path
from typing import IO, Any, NamedTuple

from client import SUCCESS, Session
from prometheus import Prometheus, fetch
from waiting import PATIENCE_SECONDS, Refused, await_that


class Site(NamedTuple):
    """The things that all scenarios share."""

    binary: str
    prometheus: Prometheus
    ports: Iterator[int]
    # All that were started, so that none outlives the drill.
    processes: list["Process"]
    # The drill has namespaces of its own for mounts and the network.
    is_isolated: bool


def run(*command: str | Path, **options: Any) -> str:
    done = subprocess.run(command, capture_output=True, text=True, timeout=PATIENCE_SECONDS, **options)
    if done.returncode != 0:
        raise Refused(f"{' '.join(map(str, command))}: {done.stdout}{done.stderr}")
    return str(done.stdout)


class Process:
    """A command of `meridian`. Its `flags`, and the `prefix` that runs it, may change between starts."""

    def __init__(self, site: Site, command: str, log: Path, flags: dict[str, object]) -> None:
        self.binary, self.command, self.log, self.flags = site.binary, command, log, flags
        self.prefix: list[str] = []
        self.running: subprocess.Popen[bytes] | None = None
        site.processes.append(self)

    def start(self, errors: IO[bytes] | None = None) -> None:
        flags = [f"--{name}" if value is True else f"--{name}={value}" for name, value in self.flags.items() if value]
        with open(self.log, "ab") as log:
            command = [*self.prefix, self.binary, self.command, *flags]
            self.running = subprocess.Popen(command, stdin=subprocess.DEVNULL, stdout=log, stderr=errors or log)

    def kill(self) -> None:
        if running := self.running:
            self.running = None
            running.kill()
            running.wait()

    def restart(self, **flags: object) -> None:
        self.kill()
        self.flags |= {name.replace("_", "-"): value for name, value in flags.items()}
        self.start()

    def reload(self) -> None:
        assert self.running
        self.running.send_signal(signal.SIGHUP)


class Node(NamedTuple):
    process: Process
    data: Path
    sql_port: int
    http: str
    host: str

    def session(self, user: str = "root", options: str = "") -> Session:
        return Session(self.sql_port, "defaultdb", user, options)

    def sql(self, *statements: str, options: str = "") -> list[str]:
        """Runs statements in a new session, and returns the rows of the last one."""
        with closing(self.session(options=options)) as session:
            for statement in statements:
                answer = session.run(statement)
                if answer.state != SUCCESS:
                    raise Refused(f"{statement}: {answer.state} {answer.error}")
        return list(answer.lines[:-1])

    def set(self, setting: str, value: str) -> None:
        self.sql(f"SET CLUSTER SETTING {setting} = '{value}'")

    def metric(self, name: str) -> float:
        lines = fetch(f"http://{self.http}/metrics").splitlines()
        return max((float(line.split()[1]) for line in lines if line.startswith(f"meridian_{name} ")), default=0.0)

    def await_ready(self) -> None:
        await_that(f"{self.data} is ready", lambda: fetch(f"http://{self.http}/readyz"))

    def restart(self, **flags: object) -> None:
        self.process.restart(**flags)
        self.await_ready()

    def id(self) -> int:
        return int(json.loads(fetch(f"http://{self.http}/api/v1/node"))["node"])


class Cluster:
    """Prometheus scrapes its nodes with the label `cluster`."""

    def __init__(self, site: Site, folder: Path) -> None:
        self.site, self.folder, self.name = site, folder, f"{folder.parent.name}/{folder.name}"
        self.nodes: list[Node] = []
        self.masters: list[Process] = []
        folder.mkdir()

    def address(self) -> str:
        return f"127.0.0.1:{next(self.site.ports)}"

    def add_master(self) -> Process:
        log = self.folder / f"master{len(self.masters)}.log"
        self.masters.append(Process(self.site, "time-master", log, {"listen": self.address()}))
        self.masters[-1].start()
        return self.masters[-1]

    def add_node(self, **flags: object) -> Node:
        """The node does not run yet."""
        data = self.folder / f"node{len(self.nodes) + 1}"
        sql_port, http, host = next(self.site.ports), self.address(), self.address()
        usual = {
            "data": data,
            "pg": f"127.0.0.1:{sql_port}",
            "http": http,
            "listen": host,
            "join": self.nodes[0].host if self.nodes else host,
            "time-masters": ",".join(str(master.flags["listen"]) for master in self.masters or [self.add_master()]),
            "insecure": "certs" not in flags,
            "memory-mb": 1024,
        }
        own = {name.replace("_", "-"): value for name, value in flags.items()}
        process = Process(self.site, "start", data.with_suffix(".log"), usual | own)
        self.nodes.append(Node(process, data, sql_port, http, host))
        self.site.prometheus.watch(self.name, http)
        return self.nodes[-1]

    def initialise(self, *flags: str) -> None:
        """Starts the nodes as the founders of a cluster."""
        for node in self.nodes:
            node.process.restart(join=",".join(founder.host for founder in self.nodes))
        self.command("init", *flags)
        for node in self.nodes:
            node.await_ready()

    def start_demo(self, size: int, regions: str) -> None:
        """The regions of a demo can be cut off."""
        # Each range of ports is taken in one step, since other scenarios take theirs meanwhile.
        sql_ports, http_ports = (list(islice(self.site.ports, size)) for _ in range(2))
        flags = {"nodes": size, "regions": regions, "pg-port": sql_ports[0], "http-port": http_ports[0]}
        demo = Process(self.site, "demo", self.folder / "demo.log", {"data": self.folder / "data", **flags})
        demo.start()
        for sql_port, http_port in zip(sql_ports, http_ports, strict=True):
            http = f"127.0.0.1:{http_port}"
            self.nodes.append(Node(demo, self.folder / "data", sql_port, http, http))
            self.site.prometheus.watch(self.name, http)
        for node in self.nodes:
            node.await_ready()

    def demo(self, *words: str) -> None:
        run(self.site.binary, "demo", "--http-port", self.nodes[0].http.split(":")[1], *words)

    def command(self, *words: str) -> str:
        """Repeats an operator's command at the first node that runs, until it succeeds."""
        node = next(node for node in self.nodes if node.process.running)
        certs = [f"--certs={node.process.flags['certs']}"] if "certs" in node.process.flags else []
        said = []

        def succeeds() -> bool:
            said.append(run(self.site.binary, *words, "--host", node.host, *certs))
            return True

        await_that(f"meridian {' '.join(words)}", succeeds)
        return said[-1]

    def stop(self) -> None:
        self.site.prometheus.forget(self.name)
        for process in [node.process for node in self.nodes] + self.masters:
            process.kill()
