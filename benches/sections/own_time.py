"""The price of a cluster's own time: a lone commit, the death of a keeper, and a loss of power."""

import statistics
import time
import urllib.request
from functools import partial
from pathlib import Path

import psycopg
from pairs.pair import run, until
from servers.group import sql
from servers.meridian import HTTP, Meridian

from .contest import medians, settle
from .section import Rows, Section, Size, Text, number, paragraph, table

NODES = 3
CLOCKS_APART_MS = 10
# Longer than a keeper's last promise.
WATCHED_SECONDS = 5
WRITE = "UPDATE beat SET n = n + 1 WHERE id = 1"


class Keepers(Meridian):
    """A cluster whose system clocks differ."""

    def __init__(self, port: int) -> None:
        super().__init__(port)
        source, library = Path(__file__).parents[1] / "servers/shifted_clock.c", str(self.folder / "shifted_clock.so")
        run("cc", "-O1", "-shared", "-fPIC", str(source), "-o", library)
        for node in range(NODES):
            self.variables[node] = {"LD_PRELOAD": library, "CLOCK_SHIFT_NS": str(node * CLOCKS_APART_MS * 10**6)}


def rest(cluster: Meridian) -> None:
    """Waits until any node may fail, and gives all shards to the first."""
    direct = urllib.request.build_opener(urllib.request.ProxyHandler({}))
    for node in range(NODES):
        until("a node is settled", partial(direct.open, f"http://{cluster.at(HTTP, node)}/settledz"))
    cluster.lead_at_first_node()
    settle(cluster)


def commits(urls: list[str], seconds: float) -> list[float]:
    """The milliseconds of each commit of one client, which takes the URLs in turn."""
    connections = [psycopg.connect(url, autocommit=True) for url in urls]
    times, end = [], time.monotonic() + seconds
    while time.monotonic() < end:
        for db in connections:
            began = time.perf_counter()
            db.execute(WRITE)
            times.append((time.perf_counter() - began) * 1000)
    for db in connections:
        db.close()
    return times


def lone_commit(size: Size, cluster: Meridian) -> list[float]:
    return [statistics.median(commits(cluster.urls[:1], size.seconds))]


def around_a_kill(cluster: Meridian) -> list[float]:
    """The longest commit at the other two nodes before the third is killed, and after."""
    rest(cluster)
    before = max(commits(cluster.urls[:2], WATCHED_SECONDS))
    if sql(cluster.urls[0], "SELECT bool_or(leader <> 1) FROM meridian.shards"):
        raise RuntimeError("a leader has left the first node")
    cluster.end("node2")
    after = max(commits(cluster.urls[:2], WATCHED_SECONDS))
    cluster.start_node(2)
    return [before, after]


def after_a_loss_of_power(cluster: Meridian) -> list[float]:
    """The nodes start again at once, which is the worst case: they wait until their stored ceilings have passed."""
    rest(cluster)
    cluster.end(*(f"node{node}" for node in range(NODES)))
    began = time.monotonic()
    for node in range(NODES):
        cluster.start_node(node)
    until("a commit", partial(sql, cluster.urls[0], f"{WRITE} RETURNING true"))
    return [time.monotonic() - began]


def measure(size: Size, port: int) -> Rows:
    with Meridian(port) as masters, Keepers(port + 50) as keepers:
        masters.start(NODES)
        keepers.start_with_own_time(NODES)
        for cluster in (masters, keepers):
            sql(cluster.urls[0], "SET CLUSTER SETTING leaders.follow_clients = off",
                "SET CLUSTER SETTING placement.automatic = off",
                "CREATE TABLE beat (id int PRIMARY KEY, n int)", "INSERT INTO beat VALUES (1, 0)")
            rest(cluster)
        by_masters, by_keepers = medians(size, partial(lone_commit, size, masters), partial(lone_commit, size, keepers))
        masters.end(*masters.processes)
        return {
            "commit": by_masters + by_keepers,
            "kill": medians(size, partial(around_a_kill, keepers))[0],
            "power": medians(size, partial(after_a_loss_of_power, keepers))[0],
        }


def show(size: Size, rows: Rows) -> Text:
    (masters, keepers), (before, after), (power,) = rows["commit"], rows["kill"], rows["power"]
    lines = [
        ["a lone commit", f"{number(keepers)} ms, {keepers / masters:.2f} times that with time masters of 100 µs"],
        [f"the longest commit in {WATCHED_SECONDS} s after kill -9 of a keeper that leads nothing",
         f"{number(after)} ms; {number(before)} ms in the {WATCHED_SECONDS} s before"],
        ["from the start of all nodes after kill -9, until a commit", f"{power:.1f} s"],
    ]
    return Text([
        table([f"three nodes on loopback, with system clocks {CLOCKS_APART_MS} ms apart", "time"], lines),
        paragraph(f"Each figure is the median of {size.turns} turns."),
    ])


OWN_TIME = Section(measure, show, "docs/operate/clocks.md", patience=2)
