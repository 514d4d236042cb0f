#!/usr/bin/python3
"""Priorities and overload on one node: a high role's latency beside 64 low clients, and ten times the load.

    priorities.py [--binary FILE] [--only neighbours|overload] [--flood reports|reads|transfers] [--seconds N]
                  [--connections N] [--set NAME=VALUE]...

Takes about 90 s, and `--only overload --seconds 10` about 30 s.
A connection carries one request at a time, so the flood sends less than ten times the load once all are taken.
A build without priorities runs the same clients without them.
Needs pgbench, and Debian's python3-psycopg and python3-psutil.
"""

import argparse
import collections
import contextlib
import random
import resource
import select
import socket
import struct
import subprocess
import time
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from dataclasses import dataclass, field

import psycopg
from pairs.pair import run
from servers.group import quantile, row, sql
from servers.meridian import BINARY, Meridian

LOW_CLIENTS, HIGH_CLIENTS = 64, 2
SETUP = (
    "CREATE ROLE web LOGIN",
    "CREATE ROLE reports LOGIN",
    "CREATE ROLE app LOGIN",
    "CREATE TABLE account (id int PRIMARY KEY, balance int)",
    "INSERT INTO account SELECT i, 0 FROM generate_series(1, 20000) i",
    "CREATE TABLE sale (id int PRIMARY KEY, shop int, note text)",
    "INSERT INTO sale SELECT i, i % 997, md5(i::text) FROM generate_series(1, 200000) i",
    "CREATE TABLE copied (client int, id int, note text, PRIMARY KEY (client, id))",
    "CREATE TABLE history (account int)",
    "GRANT ALL ON account, sale, copied, history TO PUBLIC",
    "ALTER DATABASE defaultdb SET result_cache = off",
    "ANALYZE",
)
HIGH = {
    "reads": "\\set id random(1, 20000)\nSELECT balance FROM account WHERE id = :id",
    "updates": "\\set id random(1, 20000)\nUPDATE account SET balance = balance + 1 WHERE id = :id",
}
LOW = {
    "sorts": "SELECT max(note) FROM (SELECT note FROM sale ORDER BY note, shop OFFSET 1000) s",
    "bulk writes": "INSERT INTO copied SELECT :client_id, id, note FROM sale WHERE id <= 5000 "
    "ON CONFLICT (client, id) DO UPDATE SET note = excluded.note",
}
FLOODS = {
    "reports": "SELECT count(DISTINCT note) FROM sale WHERE id <= 50000 AND note LIKE '%a%b%'",
    "reads": "SELECT balance FROM account WHERE id = {id}",
    # Like TPC-B, in one request.
    "transfers": "UPDATE account SET balance = balance + 1 WHERE id = {id}; "
    "UPDATE sale SET shop = shop + 1 WHERE id = {id}; UPDATE sale SET shop = shop + 1 WHERE id = 100000 + {id}; "
    "INSERT INTO history VALUES ({id}); SELECT balance FROM account WHERE id = {id}",
}


def pgbench(node: Meridian, user: str, script: str, *flags: str) -> list[str]:
    path = node.folder / f"{user}.pgbench"
    path.write_text(f"{script};\n")
    return ["pgbench", "-n", "-Mprepared", "--max-tries=100", f"-f{path}", *flags, node.urls[0].replace("root", user)]


def high_p99(node: Meridian, script: str, seconds: int) -> tuple[float, float]:
    """The 99th percentile in milliseconds, and the statements in a second."""
    log = node.folder / "latencies"
    flags = f"-c{HIGH_CLIENTS}", f"-T{seconds}", "--log", f"--log-prefix={log}"
    subprocess.run(pgbench(node, "web", script, *flags), check=True, stdout=subprocess.DEVNULL)
    [path] = node.folder.glob("latencies.*")
    times = [int(line.split()[2]) / 1000 for line in path.read_text().splitlines()]
    path.unlink()
    return quantile(times, 0.99), len(times) / seconds


@contextlib.contextmanager
def low_clients(node: Meridian, script: str) -> Iterator[None]:
    command = pgbench(node, "reports", script, f"-c{LOW_CLIENTS}", "-T600")
    with subprocess.Popen(command, stdout=subprocess.DEVNULL, stderr=subprocess.DEVNULL) as clients:
        try:
            time.sleep(2)
            yield
            if clients.poll() is not None:
                raise RuntimeError("the low clients have failed")
        finally:
            clients.kill()
    sessions = "FROM pg_stat_activity WHERE usename = 'reports'"
    while sql(node.urls[0], f"SELECT count(pg_terminate_backend(pid)) {sessions}"):
        time.sleep(0.2)


def neighbours(node: Meridian) -> None:
    row("high role", "beside", "p99 (ms)", "times its p99 alone", "statements/s")
    row(*["---"] * 5)
    alone = {name: high_p99(node, script, 4) for name, script in HIGH.items()}
    for name, (p99, rate) in alone.items():
        row(name, "nothing", f"{p99:.2f}", 1, round(rate))
    for load, heavy in LOW.items():
        with low_clients(node, heavy):
            for name, script in HIGH.items():
                p99, rate = high_p99(node, script, 6)
                factor = p99 / alone[name][0]
                row(name, f"{LOW_CLIENTS} clients with {load}", f"{p99:.2f}", f"{factor:.1f}", round(rate))


@dataclass
class Outcomes:
    """The seconds from each arrival to its answer, and the arrivals that found all connections taken."""

    served: list[float] = field(default_factory=list)
    refused: list[float] = field(default_factory=list)
    unsent: float = 0


class Pool:
    """Speaks the protocol itself, because a driver would take the processor from the server."""

    def __init__(self, port: int, statement: str, connections: int) -> None:
        self.poller = select.epoll()
        self.sockets: dict[int, socket.socket] = {}
        self.sent: dict[int, tuple[float, bytes]] = {}
        login = struct.pack("!I", 3 << 16) + b"user\0app\0database\0defaultdb\0\0"
        for _ in range(connections):
            connection, answer = socket.create_connection(("127.0.0.1", port)), b""
            connection.sendall(struct.pack("!I", len(login) + 4) + login)
            while not answer.endswith(b"Z\0\0\0\5I"):
                answer += receive(connection)
            self.sockets[connection.fileno()] = connection
            self.poller.register(connection, select.EPOLLIN)
        self.idle = collections.deque(self.sockets)
        texts = (statement.format(id=key).encode() for key in range(1, 20001))
        self.queries = [b"Q" + struct.pack("!I", len(text) + 5) + text + b"\0" for text in texts]

    def send(self, arrival: float) -> None:
        number = self.idle.popleft()
        self.sockets[number].sendall(random.choice(self.queries))
        self.sent[number] = arrival, b""

    def collect(self, outcomes: Outcomes) -> None:
        for number, _ in self.poller.poll(0):
            arrival, answer = self.sent[number]
            answer += receive(self.sockets[number])
            self.sent[number] = arrival, answer
            if answer.endswith(b"Z\0\0\0\5I"):
                is_refused = b"C53000\0" in answer
                if not is_refused and b"SELECT 1\0" not in answer:
                    raise RuntimeError(f"a statement has failed: {answer!r}")
                (outcomes.refused if is_refused else outcomes.served).append(time.monotonic() - arrival)
                del self.sent[number]
                self.idle.append(number)

    def closed_loop(self, clients: int, seconds: float) -> float:
        """Statements in a second."""
        outcomes, end = Outcomes(), time.monotonic() + seconds
        while time.monotonic() < end:
            while len(self.sent) < clients:
                self.send(time.monotonic())
            self.poller.poll(0.1)
            self.collect(outcomes)
        return len(outcomes.served) / seconds

    def open_loop(self, rate: float, seconds: float) -> Outcomes:
        """Poisson arrivals, which do not wait for answers."""
        outcomes, arrival = Outcomes(), time.monotonic()
        end = arrival + seconds
        while (now := time.monotonic()) < end:
            while arrival <= now and self.idle:
                self.send(arrival)
                arrival += random.expovariate(rate)
            if arrival <= now:
                outcomes.unsent += (now - arrival) * rate
                arrival = now
            time.sleep(0.005)
            self.collect(outcomes)
        return outcomes


def receive(connection: socket.socket) -> bytes:
    data = connection.recv(65536)
    if not data:
        raise RuntimeError("the server has closed a connection")
    return data


def login_seconds(url: str, query: str) -> float:
    """A login and a query. psycopg can't wait on a descriptor beyond the pool's."""
    begun = time.monotonic()
    run("psql", "-X", url, "-c", query)
    return time.monotonic() - begun


def visitors(url: str, pause: float) -> list[float]:
    """The seconds of an operator and of a high role, in the middle of the flood."""
    time.sleep(pause)
    return [login_seconds(url, "SELECT count(*) FROM meridian.sessions"),
            login_seconds(url.replace("root", "web"), "UPDATE account SET balance = 0 WHERE id = 1")]


def overload(node: Meridian, statement: str, seconds: int, connections: int) -> None:
    def milliseconds(times: list[float]) -> str:
        return " / ".join(str(round(1000 * quantile(times, share))) for share in (0.5, 0.99)) if times else "-"

    pool = Pool(node.port, statement, connections)
    pool.closed_loop(2, 1)
    best = max(pool.closed_loop(clients, max(1, seconds / 10)) for clients in (2, 8, 64))
    pool.open_loop(10 * best, 6)
    used_before = time.process_time()
    with ThreadPoolExecutor() as threads:
        visits = threads.submit(visitors, node.urls[0], seconds / 4)
        outcomes = pool.open_loop(10 * best, seconds)
    row("best/s", "served/s at ten times", "share", "served p50 / p99 (ms)", "refused/s", "refused p50 / p99 (ms)",
        "sent, times the best", "the client's cores", "an operator's login and query (ms)", "a high role's (ms)")
    row(*["---"] * 10)
    served = len(outcomes.served) / seconds
    row(round(best), round(served), f"{served / best:.0%}", milliseconds(outcomes.served),
        round(len(outcomes.refused) / seconds), milliseconds(outcomes.refused),
        f"{10 - outcomes.unsent / seconds / best:.1f}", f"{(time.process_time() - used_before) / seconds:.2f}",
        *(round(1000 * took) for took in visits.result()))


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--binary", default=BINARY)
    parser.add_argument("--port", type=int, default=27600)
    parser.add_argument("--only", choices=["neighbours", "overload"])
    parser.add_argument("--flood", choices=FLOODS, default="reports")
    parser.add_argument("--seconds", type=int, default=20, help="the measured time of the flood")
    parser.add_argument("--connections", type=int, default=2000, help="those of the flood")
    parser.add_argument("--set", action="append", default=[], metavar="NAME=VALUE", help="a cluster setting")
    options = parser.parse_args()
    _, files = resource.getrlimit(resource.RLIMIT_NOFILE)
    resource.setrlimit(resource.RLIMIT_NOFILE, (files, files))
    with Meridian(options.port, options.binary) as node:
        node.start(1)
        sql(node.urls[0], *SETUP)
        for name, _, value in (setting.partition("=") for setting in options.set):
            sql(node.urls[0], f"SET CLUSTER SETTING {name} = '{value}'")
        try:
            sql(node.urls[0], "ALTER ROLE web SET priority = high", "ALTER ROLE reports SET priority = low")
        except psycopg.errors.UndefinedObject:
            print("This build has no priorities.")
        if options.only != "overload":
            neighbours(node)
            print()
        if options.only != "neighbours":
            overload(node, FLOODS[options.flood], options.seconds, options.connections)


if __name__ == "__main__":
    main()
