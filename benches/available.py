#!/usr/bin/python3
"""Available tables on `meridian demo --latency world`, beside two PostgreSQL servers that follow each other by pglogical.

Needs Debian's postgresql-15, postgresql-15-pglogical, python3-psycopg and python3-psutil.
"""

import argparse
import statistics
import sys
import time
from collections.abc import Callable
from pathlib import Path

import psycopg
from pairs.pair import run, until
from servers.group import figure, pgbench, quantile, row, sql
from servers.meridian import Meridian
from servers.postgres import Postgres, url_of

MERIDIAN, POSTGRES, FAR = 16200, (16240, 16241), 2
# The delay between the demo's first two regions.
ONE_WAY = 0.043
LIKES = 1000
ROWS = "INSERT INTO likes SELECT generate_series(0, 10000), 0"
LIKE, COUNT = "UPDATE likes SET n = n + 1 WHERE id = %s", "SELECT n FROM likes WHERE id = %s"


def spread_of(seconds: list[float]) -> str:
    return " and ".join(f"{1000 * quantile(seconds, share):.2f}" for share in (0.5, 0.99))


def like(urls: list[str], key: int) -> list[str]:
    """The latencies of increments, in one region after the other."""
    cells = []
    for url in urls:
        with psycopg.connect(url, autocommit=True) as db:
            times = []
            for _ in range(LIKES):
                began = time.monotonic()
                db.execute(LIKE, [key])
                times.append(time.monotonic() - began)
                time.sleep(0.002)
        cells.append(spread_of(times))
    return cells


def until_shown(here: str, there: str) -> str:
    with psycopg.connect(here, autocommit=True) as writer, psycopg.connect(there, autocommit=True) as reader:
        times = []
        for n in range(1, 101):
            writer.execute(LIKE, [0])
            began = time.monotonic()
            while reader.execute(COUNT, [0]).fetchone() != (n,) and time.monotonic() < began + 10:
                time.sleep(0.002)
            times.append(time.monotonic() - began)
    return spread_of(times)


def measure(name: str, urls: list[str], cut: Callable[[], None], heal: Callable[[], None]) -> None:
    until("all regions have the rows", lambda: all(sql(url, COUNT % 0) == 0 for url in urls))
    row(name, "until Europe shows a write: median and p99, ms", until_shown(*urls[:2]))
    row(name, "a write in each region", *like(urls, 1))
    cut()
    row(name, "the same with Europe cut off", *like(urls[:2], 2))
    heal()
    # Each region's writes arrive in order, so these come last.
    for key, url in enumerate(urls[:2], 3):
        sql(url, LIKE % key)
    until("the regions converge", lambda: all(sql(url, COUNT % key) == 1 for url in urls for key in (3, 4)), 300)
    row(name, f"the counter after these {2 * LIKES} increments", *(sql(url, COUNT % 2) for url in urls))


def pglogical() -> None:
    with Postgres() as postgres:
        def connect_regions() -> None:
            routes = [f"{port + FAR}:{port}" for port in POSTGRES]
            postgres.spawn("relay", sys.executable, str(Path(__file__).resolve().parent / "pairs/relay.py"), str(ONE_WAY), *routes)

        def heal() -> None:
            connect_regions()
            until("the relay serves", lambda: all(sql(url_of(port + FAR), "SELECT true") for port in POSTGRES))
            # Left alone, pglogical may wait for minutes before it connects again.
            for port in POSTGRES:
                sql(url_of(port), *(f"SELECT pglogical.alter_subscription_{step}('s{port}', true)" for step in ("disable", "enable")))

        connect_regions()
        for port in POSTGRES:
            url = postgres.start(port, "wal_level=logical", "shared_preload_libraries=pglogical", "track_commit_timestamp=on",
                                 "pglogical.conflict_resolution=last_update_wins", "pglogical.conflict_log_level=debug1")
            sql(url, "CREATE TABLE likes (id int PRIMARY KEY, n int NOT NULL)", ROWS, "CREATE EXTENSION pglogical",
                f"SELECT pglogical.create_node('n{port}', '{url}')", "SELECT pglogical.replication_set_add_table('default', 'likes')")
        for port, other in (POSTGRES, POSTGRES[::-1]):
            sql(url_of(port), f"""SELECT pglogical.create_subscription('s{port}', '{url_of(other + FAR)}',
                                      synchronize_data := false, forward_origins := '{{}}')""",
                f"SELECT pglogical.wait_for_subscription_sync_complete('s{port}')")
        measure("pglogical", list(map(url_of, POSTGRES)), lambda: postgres.end("relay"), heal)


def available_tables(backlog: int) -> None:
    with Meridian(MERIDIAN) as meridian:
        meridian.start_world(3)
        strict, script = meridian.urls[0], meridian.folder / "script.sql"
        urls = [f"{url}?options=-cconsistency%3Davailable" for url in meridian.urls]
        sql(strict, "ALTER DATABASE defaultdb SET AVAILABLE (copies_per_region = 1)",
            "CREATE TABLE likes (id int PRIMARY KEY, n int NOT NULL MERGE COUNTER) LOCALITY AVAILABLE", ROWS)
        meridian.lead_at_first_node()
        until("three copies", lambda: sql(strict, "SELECT count(base) = 3 FROM meridian.copies"))
        measure("Meridian", urls, lambda: meridian.demo("cut", "europe-west"), lambda: meridian.demo("heal"))

        script.write_text("\\set key random(10, 10000)\n" + COUNT % ":key" + ";\n")
        turns = [[1e6 / pgbench([url], 1, 1, "-f", str(script)) for url in (strict, urls[0])] for _ in range(5)]
        row("Meridian", "a read by key, strict and available, µs", *(f"{statistics.median(times):.0f}" for times in zip(*turns)))

        meridian.demo("cut", "europe-west")
        script.write_text("\\set key random(10, 10000)\n" + LIKE % ":key" + ";\n")
        report = run("pgbench", "-n", "-Mprepared", "-c10", f"-t{backlog // 10}", "-f", str(script), urls[1])
        row("Meridian", "writes a second of ten clients, cut off", round(figure(r"tps = ([\d.]+)", report)))
        meridian.demo("heal")
        began = time.monotonic()
        until("all is committed", lambda: sql(strict, "SELECT sum(n) FROM likes WHERE id >= 10") == backlog // 10 * 10, 600)
        row("Meridian", f"from healing until {backlog:,} writes are committed", f"{time.monotonic() - began:.1f} s")


if __name__ == "__main__":
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--backlog", type=int, default=100_000, help="writes that wait for the committer")
    options = parser.parse_args()
    pglogical()
    available_tables(options.backlog)
