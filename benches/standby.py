#!/usr/bin/python3
"""Measures a pair of sites, 40 ms apart, for Meridian and for PostgreSQL with Patroni. All figures take six minutes.

  throughput   pgbench on the primary, alone and with an asynchronous standby
  lag          from a commit's answer until the standby shows it, at half that throughput, and while indexes are built
  synchronous  the time of one client's synchronous commit
  switch       the pause of writes in a switch-over under load
  loss         from kill -9 of the primary's site until the next commit
  rest         the processor time that following adds for shards at rest (Meridian only)

Needs Debian's patroni, etcd-server, python3-etcd, python3-psycopg and postgresql-15. deploy/binary chooses the binary.
"""

import argparse
import contextlib
import itertools
import re
import shutil
import signal
import statistics
import sys
import tempfile
import threading
import time
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

import psycopg
from pairs.meridian import Meridian
from pairs.pair import NAMES, ROUND_TRIP, Pair, run, until
from pairs.patroni import Patroni

FIGURES = ("throughput", "lag", "synchronous", "switch", "loss", "rest")
SYSTEMS = {"meridian": Meridian, "patroni": Patroni}
BEAT = 0.02
NUMBERS = itertools.count(1)


def report(pair: Pair, figure: str, text: str) -> None:
    print(f"{type(pair).__name__:<9} {figure:<12} {text}", flush=True)


def spread(seconds: list[float]) -> str:
    p99 = statistics.quantiles(seconds, n=100, method="inclusive")[-1]
    return f"median {statistics.median(seconds) * 1000:.0f} ms, p99 {p99 * 1000:.0f} ms of {len(seconds)} commits"


@contextlib.contextmanager
def started(system: type[Pair], port: int) -> Iterator[Pair]:
    folder = Path(tempfile.mkdtemp(prefix="meridian-standby-"))
    try:
        with contextlib.closing(system(folder, port)) as pair:
            pair.start_primary()
            pair.sql(pair.primary, "CREATE TABLE beat (n bigint PRIMARY KEY)")
            yield pair
    except Exception:
        print(f"the logs are in {folder}", file=sys.stderr)
        raise
    shutil.rmtree(folder)


@contextlib.contextmanager
def writers(pair: Pair, clients: int) -> Iterator[dict[int, float]]:
    """Inserts numbers at whichever site is the primary. Yields the time at which each one was answered."""
    answered: dict[int, float] = {}
    done = threading.Event()
    url = pair.url(0, 1) + "&target_session_attrs=read-write"

    def write() -> None:
        while not done.wait(BEAT):
            with contextlib.suppress(psycopg.Error), psycopg.connect(url, autocommit=True) as db:
                while not done.wait(BEAT):
                    number = next(NUMBERS)
                    db.execute("INSERT INTO beat VALUES (%s)", (number,))
                    answered[number] = time.monotonic()

    with ThreadPoolExecutor(clients) as pool:
        for _ in range(clients):
            pool.submit(write)
        try:
            yield answered
        finally:
            done.set()


def catch_up(pair: Pair) -> None:
    number = next(NUMBERS)
    pair.sql(pair.primary, f"INSERT INTO beat VALUES ({number})")
    until("the standby catches up", lambda: pair.sql(pair.standby, "SELECT max(n) FROM beat") == number)


def pgbench(pair: Pair, seconds: int, *flags: str) -> float:
    output = run("pgbench", "-n", "-Mprepared", "-c8", "--max-tries=100", f"-T{seconds}", *flags, pair.url(pair.primary))
    return float(re.findall(r"tps = ([\d.]+)", output)[0])


def build_indexes(pair: Pair, seconds: int) -> None:
    end = time.monotonic() + seconds
    while time.monotonic() < end:
        pair.sql(pair.primary, "CREATE INDEX CONCURRENTLY by_branch ON pgbench_accounts (bid, aid)")
        pair.sql(pair.primary, "DROP INDEX CONCURRENTLY by_branch")


def lag(pair: Pair, rate: float, seconds: int, with_indexes: bool) -> None:
    catch_up(pair)
    seen: list[tuple[int, float]] = []
    with ThreadPoolExecutor() as pool, psycopg.connect(pair.url(pair.standby), autocommit=True) as standby:

        def look() -> int:
            seen.append((standby.execute("SELECT max(n) FROM beat").fetchall()[0][0], time.monotonic()))
            return seen[-1][0]

        with writers(pair, 1) as answered:
            work = [pool.submit(pgbench, pair, seconds, f"--rate={rate}")]
            if with_indexes:
                work.append(pool.submit(build_indexes, pair, seconds))
            while not all(part.done() for part in work):
                look()
                time.sleep(BEAT / 2)
        until("the standby shows the last commit", lambda: look() >= max(answered))
        for part in work:
            part.result()
    lags = [next(then for shown, then in seen if shown >= number) - at for number, at in answered.items()]
    report(pair, "lag", f"{spread(lags)}, at {rate:.0f} tps{' while indexes are built' if with_indexes else ''}")


def add_shards(pair: Pair, table: str, shards: int) -> None:
    pair.sql(pair.primary, f"CREATE TABLE {table} (n int PRIMARY KEY)")
    pair.sql(pair.primary, f"SELECT meridian.split_at('{table}', n) FROM generate_series(1, {shards}) n")


def synchronous(pair: Pair) -> None:
    if isinstance(pair, Meridian):
        add_shards(pair, "quiet", 100 - pair.sql(pair.primary, "SELECT count(*) FROM meridian.shards"))
    pair.set_synchronous(True)
    times = []
    with psycopg.connect(pair.url(pair.primary), autocommit=True) as db:
        for step in range(50):
            # Pauses of different lengths keep the commits from falling in step with the standby's rounds.
            time.sleep(ROUND_TRIP * (step % 10) / 10)
            began = time.monotonic()
            db.execute("INSERT INTO beat VALUES (%s)", (next(NUMBERS),))
            times.append(time.monotonic() - began)
    report(pair, "synchronous", f"{spread(times)}: {statistics.median(times) / ROUND_TRIP:.1f} round trips")
    pair.set_synchronous(False)


def change_roles(pair: Pair, figure: str) -> None:
    catch_up(pair)
    with writers(pair, 4) as answered:
        time.sleep(3)
        if figure == "switch":
            pair.switch()
        else:
            pair.kill(NAMES[pair.primary])
        pair.primary = pair.standby
        before = len(answered)
        until("writes go on", lambda: len(answered) > before + 100)
    pause = max(later - earlier for earlier, later in itertools.pairwise(sorted(answered.values())))
    lost = answered.keys() - set(pair.sql(pair.primary, "SELECT array_agg(n) FROM beat"))
    report(pair, figure, f"writes paused for {pause:.1f} s; {len(lost)} of {len(answered)} answered commits are lost")


def rest(pair: Pair, shards: int, seconds: int) -> None:
    def load(*sites: int) -> list[float]:
        time.sleep(seconds)
        processes = [pair.processes[NAMES[site]] for site in sites]
        for process in processes:
            process.cpu_percent()
        time.sleep(seconds)
        return [process.cpu_percent() for process in processes]

    add_shards(pair, "quiet", shards)
    (alone,) = load(pair.primary)
    pair.start_standby()
    catch_up(pair)
    followed, standby = load(pair.primary, pair.standby)
    report(pair, "rest", f"{shards} shards: {alone} % of a processor alone, {followed} % followed; the standby {standby} %")


def measure(pair: Pair, figures: set[str], scale: int, seconds: int) -> None:
    if figures & {"throughput", "lag"}:
        run("pgbench", "-iq", f"-s{scale}", pair.url(pair.primary))
        pgbench(pair, max(1, seconds // 4))
        alone = pgbench(pair, seconds)
    pair.start_standby()
    catch_up(pair)
    if "throughput" in figures:
        paired = pgbench(pair, seconds)
        report(pair, "throughput", f"{alone:.0f} tps alone, {paired:.0f} with a standby: {paired / alone - 1:+.0%}")
    if "lag" in figures:
        for with_indexes in (False, True):
            lag(pair, alone / 2, seconds, with_indexes)
    if "synchronous" in figures:
        synchronous(pair)
    for figure in ("switch", "loss"):
        if figure in figures:
            change_roles(pair, figure)


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("figures", nargs="*", default=FIGURES, help="all, if none is named")
    parser.add_argument("--only", choices=SYSTEMS)
    parser.add_argument("--port", type=int, default=15900, help="the first of 16 ports on loopback")
    parser.add_argument("--scale", type=int, default=5, help="of pgbench's tables")
    parser.add_argument("--seconds", type=int, default=10, help="of each measurement")
    parser.add_argument("--shards", type=int, default=10_000, help="at rest")
    args = parser.parse_args()
    figures = set(args.figures)
    if unknown := figures - set(FIGURES):
        parser.error(f"no such figure: {', '.join(unknown)}")
    signal.signal(signal.SIGTERM, signal.default_int_handler)
    for name in [args.only] if args.only else SYSTEMS:
        if figures - {"rest"}:
            with started(SYSTEMS[name], args.port) as pair:
                measure(pair, figures, args.scale, args.seconds)
        if "rest" in figures and name == "meridian":
            with started(Meridian, args.port) as pair:
                rest(pair, args.shards, args.seconds)


if __name__ == "__main__":
    main()
