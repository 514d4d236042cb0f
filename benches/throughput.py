#!/usr/bin/python3
"""Short transactions beside PostgreSQL with two quorum standbys, and their cost on more nodes and shards.

Needs Debian's postgresql-15, python3-psycopg and python3-psutil. MERIDIAN_BIN chooses the binary.
"""

import argparse
import random
import statistics
import sys
import time
from collections.abc import Callable
from functools import partial

import psycopg
from pairs.pair import run, until
from servers.group import Group, figure, load_pgbench, pgbench, row, sql
from servers.meridian import BINARY, Meridian
from servers.postgres import Postgres

ACCOUNTS = 500_000
Turn = Callable[[], list[float]]


def medians(options: argparse.Namespace, *contenders: Turn) -> list[list[float]]:
    """The contenders take turns, so that a slow minute of the machine hits all of them."""
    turns = [[contender() for contender in contenders] for _ in range(options.turns)]
    return [[statistics.median(values) for values in zip(*results)] for results in zip(*turns)]


def cost(group: Group, seconds: int, load: Callable[[], float]) -> list[float]:
    """Transactions a second, and the processor microseconds of one. For Meridian also its syncs and messages."""
    def counters() -> list[float]:
        own = group.metrics("log_writes_total", "messages_sent_total") if isinstance(group, Meridian) else []
        return [group.processor_seconds() * 1e6, *own]

    before, rate, after = counters(), load(), counters()
    return [rate, *((last - first) / (rate * seconds) for first, last in zip(before, after))]


def turn(options: argparse.Namespace, group: Group, urls: list[str], script: str, clients: int) -> Turn:
    return partial(cost, group, options.seconds, partial(pgbench, urls, clients, options.seconds, "-b", script))


def compare(options: argparse.Namespace, name: str, clients: int, *contenders: Turn) -> None:
    theirs, ours = medians(options, *contenders)
    row(name, clients, f"{theirs[0]:,.0f}", f"{ours[0]:,.0f}", f"{ours[0] / theirs[0]:.2f}",
        f"{theirs[1]:,.0f}", f"{ours[1]:,.0f}")


def tpcc(url: str, level: str, seconds: int, *flags: str) -> float:
    """Each turn has a new seed, or it would find the rows of the last one in the caches."""
    report = run(BINARY, "workload", "run", "tpcc", f"--url={url}", f"--isolation={level}", f"--duration={seconds}s",
                 f"--seed={random.getrandbits(32)}", *flags)
    return figure(r"([\d.]+)/s;", report)


def beside_postgres(options: argparse.Namespace) -> None:
    with Postgres() as postgres, Meridian(options.port) as meridian:
        meridian.start(3)
        both = [(postgres, postgres.start_quorum(options.port + 40)), (meridian, meridian.urls[0])]
        row("workload", "clients", "PostgreSQL, tps", "Meridian", "ratio", "PostgreSQL, CPU µs", "Meridian")
        if "pgbench" in options.parts:
            for _, url in both:
                load_pgbench(url)
            meridian.lead_at_first_node()
            for script in ("tpcb-like", "simple-update", "select-only"):
                for clients in options.clients:
                    compare(options, script, clients, *(turn(options, group, [url], script, clients) for group, url in both))
        if "tpcc" in options.parts:
            for _, url in both:
                run(BINARY, "workload", "init", "tpcc", f"--url={url}", "--warehouses=2")
            meridian.lead_at_first_node()
            for level in ("read-committed", "serializable"):
                loads = [(group, partial(tpcc, url, level, options.seconds, "--no-check")) for group, url in both]
                compare(options, f"TPC-C, {level}", 8, *(partial(cost, group, options.seconds, load) for group, load in loads))
            # This run fails unless the consistency conditions hold.
            tpcc(meridian.urls[0], "serializable", 0)


def report_costs(options: argparse.Namespace, clusters: dict[str, tuple[Meridian, list[str]]]) -> None:
    """Each cluster gets two clients for each of the URLs beside it, and at least eight."""
    def costs(script: str) -> list[list[float]]:
        return medians(options, *(turn(options, group, urls, script, max(8, 2 * len(urls))) for group, urls in clusters.values()))

    for name, select, update in zip(clusters, costs("select-only"), costs("simple-update")):
        row(name, *(f"{value:,.0f}" for value in select[:2] + update[:2]), *(f"{value:.1f}" for value in update[2:]))


def spread(options: argparse.Namespace) -> None:
    with Meridian(options.port) as central, Meridian(options.port + 50) as three, Meridian(options.port + 100) as nine:
        central.start(3)
        load_pgbench(central.urls[0])
        central.lead_at_first_node()
        clusters = {"3 nodes, at the leader": (central, central.urls[:1])}
        for nodes, meridian in ((3, three), (9, nine)):
            meridian.start(nodes)
            url = meridian.urls[0]
            load_pgbench(url)
            sql(url, "SET CLUSTER SETTING leaders.follow_clients = off", "SET CLUSTER SETTING placement.automatic = off",
                f"SELECT meridian.split_at('pgbench_accounts', n * {ACCOUNTS // 12}) FROM generate_series(1, 11) n")
            lead_everywhere(url, nodes)
            clusters[f"spread over {nodes} nodes"] = (meridian, meridian.urls)
        report_costs(options, clusters)


def lead_everywhere(url: str, nodes: int) -> None:
    """Deals the leaders out, and gives each shard to the set of three nodes that its leader belongs to."""
    for number, shard in enumerate(sql(url, "SELECT array_agg(shard ORDER BY shard) FROM meridian.shards")):
        leader = number % nodes
        wanted = {leader // 3 * 3 + member for member in (1, 2, 3)}
        present = set(sql(url, f"SELECT array_agg(node_id) FROM meridian.replicas WHERE shard = {shard}"))
        for source, target in zip(present - wanted, wanted - present):
            sql(url, f"SELECT meridian.move_replica({shard}, {source}, {target})")
        until("a leader moves", partial(sql, url, f"SELECT meridian.transfer_leader({shard}, {leader + 1})", "SELECT true"))


def shards(options: argparse.Namespace) -> None:
    with Meridian(options.port) as few, Meridian(options.port + 50) as many:
        clusters = {10: few, 10_000: many}
        for count, meridian in clusters.items():
            meridian.start(3)
            load_pgbench(meridian.urls[0])
            meridian.lead_at_first_node()
            # The table under load is split, since idle shards cost next to nothing. A scattered order spreads the work.
            keys = f"SELECT n * {ACCOUNTS // count} AS key FROM generate_series(1, {count - 1}) n ORDER BY md5(n::text)"
            began = time.monotonic()
            sql(meridian.urls[0], f"SELECT meridian.split_at('pgbench_accounts', key) FROM ({keys}) keys")
            print(f"{count - 1:,} splits took {time.monotonic() - began:.1f} s", file=sys.stderr)
        # New shards come to rest.
        time.sleep(5)
        report_costs(options, {f"{count:,} shards": (group, group.urls[:1]) for count, group in clusters.items()})


def failover(options: argparse.Namespace) -> list[float]:
    """The seconds from kill -9 of a busy leader until a client of another node has committed again."""
    with Meridian(options.port) as meridian:
        meridian.start(3)
        sql(meridian.urls[0], "SET CLUSTER SETTING leaders.follow_clients = off",
            "CREATE TABLE beat (id int PRIMARY KEY, n int)", "INSERT INTO beat VALUES (1, 0)")
        meridian.lead_at_first_node()
        with psycopg.connect(meridian.urls[1], autocommit=True) as db:
            write = partial(db.execute, "UPDATE beat SET n = n + 1 WHERE id = 1")
            # The kill falls at any point of the lease.
            kill_at = time.monotonic() + 5 + random.random()
            while time.monotonic() < kill_at:
                write()
            meridian.end("node0")
            write()
            return [time.monotonic() - kill_at]


def main() -> None:
    parts = ["pgbench", "tpcc", "spread", "shards", "failover"]
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--parts", nargs="+", choices=parts, default=parts)
    parser.add_argument("--clients", nargs="+", type=int, default=[1, 8, 32], help="of the part pgbench")
    parser.add_argument("--turns", type=int, default=5)
    parser.add_argument("--seconds", type=int, default=10, help="of each turn")
    parser.add_argument("--port", type=int, default=16200, help="the first of 150 ports")
    options = parser.parse_args()
    if {"pgbench", "tpcc"} & set(options.parts):
        beside_postgres(options)
    if {"spread", "shards"} & set(options.parts):
        row("cluster", "selects/s", "CPU µs", "updates/s", "CPU µs", "syncs", "messages")
    if "spread" in options.parts:
        spread(options)
    if "shards" in options.parts:
        shards(options)
    if "failover" in options.parts:
        row("no writes after a busy leader is killed", f"{medians(options, partial(failover, options))[0][0]:.1f} s")


if __name__ == "__main__":
    main()
