#!/usr/bin/python3
"""pgbench on a slow disk beside PostgreSQL with two quorum standbys, and on the quick disk beside an earlier build.

Needs cc, and Debian's postgresql-15, python3-psycopg and python3-psutil. MERIDIAN_BIN chooses the binary.
"""

import argparse
import os
import random
import statistics
import tempfile
import time
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

import psycopg
from pairs.pair import run
from servers.group import load_pgbench, pgbench, quantile, row, sql
from servers.meridian import Meridian
from servers.postgres import Postgres

CLIENTS = 32
# A node caches blocks in a sixteenth of its memory, and rows in a thirty-second.
MEMORY_MB = 1024
CACHE_MB = MEMORY_MB // 16 + MEMORY_MB // 32
# Each unit of scale is 100,000 accounts, which get this many random bytes: four times the caches in all.
SCALE = 4
ACCOUNT_BYTES = 4 * (CACHE_MB << 20) // (SCALE * 100_000)


def load_cold_accounts(url: str) -> None:
    run("pgbench", "-i", "-I", "dtp", url)
    sql(
        url,
        "ALTER TABLE pgbench_accounts DROP filler, ADD filler bytea",
        f"INSERT INTO pgbench_branches SELECT n, 0 FROM generate_series(1, {SCALE}) n",
        f"INSERT INTO pgbench_tellers SELECT n, (n + 9) / 10, 0 FROM generate_series(1, {SCALE * 10}) n",
    )
    with psycopg.connect(url, autocommit=True) as db:
        for first in range(1, SCALE * 100_000, 20_000):
            with db.cursor().copy("COPY pgbench_accounts FROM STDIN (FORMAT binary)") as copy:
                copy.set_types(["int4", "int4", "int4", "bytea"])
                for account in range(first, first + 20_000):
                    copy.write_row([account, (account + 99_999) // 100_000, 0, random.randbytes(ACCOUNT_BYTES)])
    sql(url, "VACUUM ANALYZE")


def cached_read_p99(url: str, seconds: int) -> float:
    """Of one client that reads the same row 200 times a second, in milliseconds."""
    times = []
    with psycopg.connect(url, autocommit=True) as db:
        for _ in range(200 * seconds):
            began = time.perf_counter()
            db.execute("SELECT bbalance FROM pgbench_branches WHERE bid = %s", [1], prepare=True)
            times.append((time.perf_counter() - began) * 1000)
            time.sleep(0.005)
    return quantile(times, 0.99)


def cached_beside_cold(url: str, rate: float, seconds: int) -> str:
    alone = cached_read_p99(url, seconds)
    with ThreadPoolExecutor() as pool:
        cold = pool.submit(pgbench, [url], CLIENTS, seconds + 1, "-b", "select-only", f"-R{rate:.0f}")
        beside = cached_read_p99(url, seconds)
        cold.result()
    return f"{alone:.2f} and {beside:.2f}"


def slow(options: argparse.Namespace, folder: Path) -> None:
    library, switch = folder / "slow_disk.so", folder / "slow"
    run("cc", "-O1", "-shared", "-fPIC", str(Path(__file__).parent / "servers/slow_disk.c"), "-o", str(library))
    os.environ.update(LD_PRELOAD=str(library), SLOW_DISK=str(switch), MERIDIAN_MEMORY_MB=str(MEMORY_MB))
    with Postgres() as postgres, Meridian(options.port) as meridian:
        meridian.start(3)
        urls = [postgres.start_quorum(options.port + 40, f"shared_buffers={CACHE_MB}MB"), meridian.urls[0]]
        for url in urls:
            load_cold_accounts(url)
        sql(urls[1], "SET CLUSTER SETTING placement.automatic = off")
        meridian.lead_at_first_node()
        switch.touch()
        row("32 clients", "PostgreSQL", "Meridian", "ratio")
        for script in ("select-only", "tpcb-like"):
            flags = (CLIENTS, options.seconds, "-b", script)
            turns = [[pgbench([url], *flags) for url in urls] for _ in range(options.turns)]
            theirs, ours = (statistics.median(rates) for rates in zip(*turns, strict=True))
            row(f"{script}, tps", f"{theirs:,.0f}", f"{ours:,.0f}", f"{ours / theirs:.2f}")
            if script == "select-only":
                both = zip(urls, (theirs, ours), strict=True)
                tails = (cached_beside_cold(url, peak / 2, options.seconds) for url, peak in both)
                row("p99 of a cached read, alone and beside half that rate, ms", *tails, "")


def quick(options: argparse.Namespace) -> None:
    with Meridian(options.port, options.before) as earlier, Meridian(options.port + 50) as present:
        for meridian in (earlier, present):
            meridian.start(3)
            load_pgbench(meridian.urls[0])
            meridian.lead_at_first_node()

        def microseconds(meridian: Meridian, script: str) -> float:
            before = meridian.processor_seconds()
            rate = pgbench(meridian.urls[:1], CLIENTS, options.seconds, "-b", script)
            return float((meridian.processor_seconds() - before) * 1e6 / (rate * options.seconds))

        row("32 clients", "earlier build, CPU µs", "this build", "median of the ratios")
        for script in ("select-only", "tpcb-like"):
            turns = [(microseconds(earlier, script), microseconds(present, script)) for _ in range(options.turns)]
            medians = (f"{statistics.median(costs):,.0f}" for costs in zip(*turns, strict=True))
            row(script, *medians, f"{statistics.median(new / old for old, new in turns):.2f}")


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--before", help="compare with this binary on the quick disk instead")
    parser.add_argument("--turns", type=int, default=5)
    parser.add_argument("--seconds", type=int, default=10, help="of each turn")
    parser.add_argument("--port", type=int, default=16600, help="the first of 100 ports")
    options = parser.parse_args()
    if options.before:
        quick(options)
        return
    with tempfile.TemporaryDirectory() as folder:
        # PostgreSQL's user loads the library too.
        os.chmod(folder, 0o755)
        slow(options, Path(folder))


if __name__ == "__main__":
    main()
