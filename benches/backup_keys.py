#!/usr/bin/python3
"""What a key costs BACKUP and CHECK BACKUP, on one node whose rate is not limited.

Needs Debian's python3-psycopg and python3-psutil. MERIDIAN_BIN chooses the binary.
"""

import argparse
import random
import shutil
import statistics
import time
from collections import defaultdict

import psycopg
from pairs.pair import run
from servers.group import row, sql
from servers.meridian import BINARY, Meridian

# The cipher works on compressed bytes, so rows that do not compress are its worst case.
RANDOM_BYTES = 1_000
ORDER_BYTES = 100
# An idle node uses less processor time than this in two seconds.
IDLE_SECONDS = 0.2


def load(url: str, megabytes: int) -> None:
    sql(url, "CREATE TABLE orders (id int PRIMARY KEY, customer int, placed date, note text)")
    for first in range(0, (megabytes << 20) // ORDER_BYTES, 100_000):
        values = "n, n % 9973, date '2026-01-01' + n % 365, 'deliver to the front door, reference ' || md5(n::text)"
        sql(url, f"INSERT INTO orders SELECT {values} FROM generate_series({first}, {first + 99_999}) n")
    sql(url, "CREATE TABLE noise (id int PRIMARY KEY, body bytea)")
    with psycopg.connect(url, autocommit=True) as db:
        for first in range(0, (megabytes << 20) // RANDOM_BYTES, 10_000):
            with db.cursor().copy("COPY noise FROM STDIN (FORMAT binary)") as copy:
                copy.set_types(["int4", "bytea"])
                for number in range(first, first + 10_000):
                    copy.write_row([number, random.randbytes(RANDOM_BYTES)])


def measure(cluster: Meridian, statement: str) -> tuple[float, float]:
    """Seconds on the clock, and of the processor."""
    used, began = cluster.processor_seconds(), time.perf_counter()
    sql(cluster.urls[0], statement)
    return time.perf_counter() - began, cluster.processor_seconds() - used


def await_rest(cluster: Meridian) -> None:
    """Waits for the compactions and the statistics that follow the load, for at most a minute."""
    for _ in range(30):
        used = cluster.processor_seconds()
        time.sleep(2)
        if cluster.processor_seconds() - used < IDLE_SECONDS:
            return


def compare(cluster: Meridian, table: str, key: str, rounds: int) -> None:
    folder, with_key = cluster.folder / "backups", f"WITH (key = '{key}')"
    taken = defaultdict(list)
    # The first round fills the caches. The order alternates, so that a drift hits both alike.
    for number in range(rounds + 1):
        for options in ("", with_key)[:: 1 if number % 2 else -1]:
            folder.mkdir()
            for name, words in (("BACKUP", f"BACKUP TABLE {table} INTO"), ("CHECK BACKUP", "CHECK BACKUP IN")):
                taken[name, options].append(measure(cluster, f"{words} 'file://{folder}' {options}"))
            shutil.rmtree(folder)
    for name in ("BACKUP", "CHECK BACKUP"):
        cells = []
        for clock in (0, 1):
            plain, keyed = ([t[clock] for t in taken[name, options][1:]] for options in ("", with_key))
            # Neighbours in time meet the same load, so their ratios are steadier than the ratio of two medians.
            more = statistics.median(k / p for p, k in zip(plain, keyed, strict=True)) - 1
            cells += [f"{statistics.median(plain):.2f} s", f"{statistics.median(keyed):.2f} s", f"{more:+.0%}"]
        row(name, table, *cells)


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--port", type=int, default=16320)
    parser.add_argument("--megabytes", type=int, default=200, help="of each table")
    parser.add_argument("--rounds", type=int, default=20)
    args = parser.parse_args()
    with Meridian(args.port) as cluster:
        cluster.start(1)
        key = run(BINARY, "key", "new", str(cluster.folder / "master.key")).strip()
        sql(cluster.urls[0], "SET CLUSTER SETTING backups.bytes_per_second = '16GB'")
        load(cluster.urls[0], args.megabytes)
        await_rest(cluster)
        row("statement", "table", "plain", "with a key", "more", "processor, plain", "with a key", "more")
        for table in ("orders", "noise"):
            compare(cluster, table, key, args.rounds)


if __name__ == "__main__":
    main()
