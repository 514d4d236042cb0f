"""The busiest thread of a node that is sized for a large machine. More cores would spread all other work."""

import contextlib
import time
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor, wait
from functools import partial
from pathlib import Path
from typing import NamedTuple

from servers.group import pgbench, sql
from servers.meridian import Meridian

from .clusters import lead_everywhere, load, split_accounts
from .contest import medians, settle, start
from .scale import BY_HAND
from .section import Rows, Section, Size, Text, paragraph, table

CORES, CLIENTS, SHARDS = 32, 64, 32
CENTRAL, SPREAD = "at the leader", "spread over 3 nodes"
BULK = ("index build", "restore")
# The share of a core that a thread of an idle node stays below.
AT_REST_MAX = 0.02


class Thread(NamedTuple):
    id: int
    name: str


def thread_seconds(cluster: Meridian) -> dict[Thread, float]:
    """The processor time of each thread of all nodes. `stat` would round it to 10 ms."""
    found = {}
    for node in range(cluster.size):
        for task in Path(f"/proc/{cluster.processes[f'node{node}'].pid}/task").iterdir():
            with contextlib.suppress(FileNotFoundError, ProcessLookupError):
                thread = Thread(int(task.name), (task / "comm").read_text().strip())
                found[thread] = int((task / "schedstat").read_text().split()[0]) / 1e9
    return found


def watch(cluster: Meridian, work: Callable[[], object]) -> tuple[float, dict[Thread, float]]:
    """The seconds of the work, and each thread's processor seconds in it."""
    before, began = thread_seconds(cluster), time.monotonic()
    after = dict(before)
    with ThreadPoolExecutor() as pool:
        running = pool.submit(work)
        # A thread that ends takes its counter with it.
        while wait([running], timeout=0.5).not_done:
            after |= thread_seconds(cluster)
        running.result()
    after |= thread_seconds(cluster)
    return time.monotonic() - began, {thread: last - before.get(thread, 0) for thread, last in after.items()}


def spent_on(cluster: Meridian, work: Callable[[], object]) -> dict[Thread, float]:
    """Each thread's processor seconds beyond those at rest. Beats and clock polls do not grow with the work."""
    settle(cluster)
    pause, idle = watch(cluster, partial(time.sleep, 2))
    seconds, busy = watch(cluster, work)
    # A thread that has finished earlier work during the pause keeps its time.
    at_rest = {thread: used / pause for thread, used in idle.items() if used / pause < AT_REST_MAX}
    spent = {thread: max(0, used - seconds * at_rest.get(thread, 0)) for thread, used in busy.items()}
    busiest = sorted(spent, key=spent.__getitem__, reverse=True)[:5]
    print(", ".join(f"{thread.name} {spent[thread]:.2f} s" for thread in busiest), flush=True)
    return spent


def large(port: int) -> Meridian:
    cluster = Meridian(port)
    cluster.variables = {node: {"MERIDIAN_CORES": str(CORES)} for node in range(3)}
    return cluster


def update_costs(size: Size, cluster: Meridian, urls: list[str]) -> list[float]:
    """Updates a second, and the microseconds of one in all threads and in the busiest."""
    count, seconds = "SELECT count(*) FROM pgbench_history", size.seconds
    before = sql(urls[0], count)
    spent = spent_on(cluster, partial(pgbench, urls, CLIENTS, seconds, "-b", "simple-update"))
    updates = sql(urls[0], count) - before
    # A loop passes connections on only when it is full, so its time bounds nothing.
    busiest = max(used for thread, used in spent.items() if not thread.name.startswith("loop-"))
    return [updates / seconds, 1e6 * sum(spent.values()) / updates, 1e6 * busiest / updates]


def bulk_costs(cluster: Meridian, statement: str) -> list[float]:
    """The processor seconds of all threads, and the busiest one's share."""
    spent = spent_on(cluster, partial(sql, cluster.urls[0], statement)).values()
    return [sum(spent), max(spent) / sum(spent)]


def measure_writes(size: Size, port: int) -> Rows:
    with large(port) as cluster:
        load(cluster, size)
        sql(cluster.urls[0], *(f"SET CLUSTER SETTING {each}" for each in BY_HAND))
        split_accounts(cluster, size, SHARDS)
        cluster.lead_at_first_node()
        rows = {CENTRAL: medians(size, partial(update_costs, size, cluster, cluster.urls[:1]))[0]}
        lead_everywhere(cluster.urls[0], 3)
        return rows | {SPREAD: medians(size, partial(update_costs, size, cluster, cluster.urls))[0]}


def measure_bulk(size: Size, port: int) -> Rows:
    """On a single node, since the time of other nodes would lower each thread's share."""
    with large(port) as cluster:
        start(cluster, 1)
        url, place = cluster.urls[0], cluster.folder / "backups"
        place.mkdir()
        sql(url, "CREATE TABLE t (k int PRIMARY KEY, v text)",
            f"INSERT INTO t SELECT k, md5(k::text) FROM generate_series(1, {5 * size.tasks}) k", "ANALYZE t",
            f"BACKUP DATABASE defaultdb INTO 'file://{place}'")
        statements = ("CREATE INDEX ON t (v)", f"RESTORE DATABASE defaultdb FROM 'file://{place}' INTO copy")
        return {name: bulk_costs(cluster, text) for name, text in zip(BULK, statements, strict=True)}


def measure(size: Size, port: int) -> Rows:
    return measure_bulk(size, port) | measure_writes(size, port + 50)


def show(size: Size, rows: Rows) -> Text:
    writes: list[list[str | float]] = [
        [name, *rows[name], f"{float(f'{1e6 / rows[name][2]:.2g}'):,.0f}"] for name in (CENTRAL, SPREAD)
    ]
    bulk: list[list[str | float]] = [[name, *rows[name]] for name in BULK]
    return Text([
        paragraph(f"Three nodes with `--cores {CORES}` run simple-update, with {CLIENTS} clients on {SHARDS} shards. "
                  f"Each figure is the median of {size.turns} turns, which last {size.seconds} seconds."),
        table(["clients and leaders", "updates/s", "CPU µs", "busiest thread, µs", "ceiling, updates/s"], writes),
        paragraph(f"One such node indexes and restores a table of {5 * size.tasks:,} rows:"),
        table(["work", "CPU seconds", "busiest thread's share"], bulk),
    ])


THREADS = Section(measure, show, patience=3)
