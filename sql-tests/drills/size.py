"""A cluster's upkeep under load, on many shards and on rows that do not compress.

The first cluster is gone before a second one restores its backups, so the disk holds the rows four times at most.
"""

import argparse
import contextlib
import random
import shutil
import tempfile
import threading
import time
from collections import Counter
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from typing import NamedTuple

import psycopg
from pairs.pair import run, until
from sections.contest import start
from sections.upkeep import split
from servers.group import sql
from servers.meridian import PEERS, SQL, Meridian

ROWS_A_MEGABYTE = 1000
ROWS_AT_ONCE = 20_000
PATIENCE_SECONDS = 3600
VARIABLES = {"MERIDIAN_MEMORY_MB": "1024", "MERIDIAN_LOG": "warn,meridian_schema=info"}
CONTENTS = "SELECT ARRAY[count(*), sum(hashtext(k || md5(body)))] FROM t"
COUNTERS = "SELECT coalesce(array_agg(ARRAY[k, n] ORDER BY k), '{}') FROM t WHERE n + 0 > 0"


class Expected(NamedTuple):
    """The answer to CONTENTS, and the bounds of each row's counter."""

    contents: list[int]
    least: Counter[int]
    most: Counter[int]


class Load:
    """Raises the counters of random rows through all nodes, and remembers what was answered."""

    def __init__(self, cluster: Meridian, rows: int) -> None:
        self.cluster, self.rows = cluster, rows
        self.sent: Counter[int] = Counter()
        self.answered: Counter[int] = Counter()
        self.stop = threading.Event()

    def run(self) -> None:
        while not self.stop.wait(0.05):
            url = random.choice(self.cluster.urls)
            with contextlib.suppress(psycopg.OperationalError), psycopg.connect(url, autocommit=True) as db:
                key = random.randrange(self.rows)
                self.sent[key] += 1
                db.execute(f"UPDATE t SET n = n + 1 WHERE k = {key}")
                self.answered[key] += 1

    @contextlib.contextmanager
    def running(self) -> Iterator[None]:
        with ThreadPoolExecutor() as pool, contextlib.ExitStack() as stack:
            writer = pool.submit(self.run)
            stack.callback(self.stop.set)
            yield
        writer.result()
        print(f"{self.answered.total()} of {self.sent.total()} updates were answered", flush=True)
        check(self.answered.total() > 0, "updates went on")


@contextlib.contextmanager
def step(name: str) -> Iterator[None]:
    began = time.monotonic()
    yield
    print(f"{name}: {time.monotonic() - began:.0f} s", flush=True)


def check(holds: bool, what: str) -> None:
    if not holds:
        raise RuntimeError(f"it is not true that {what}")


def start_node(cluster: Meridian, node: int) -> str:
    cluster.start_node(node)
    url = f"postgresql://root@{cluster.at(SQL, node)}/defaultdb"
    until("the node serves", lambda: sql(url, "SELECT true"), PATIENCE_SECONDS)
    return url


def fill(url: str, rows: int, shards: int) -> list[int]:
    sql(url, "CREATE TABLE t (k int PRIMARY KEY, n int, body bytea)")
    split(url, "t", range(0, rows, rows // shards))
    for first in range(0, rows, ROWS_AT_ONCE):
        with psycopg.connect(url, autocommit=True) as db, db.cursor().copy("COPY t FROM STDIN (FORMAT binary)") as copy:
            copy.set_types(["int4", "int4", "bytea"])
            for key in range(first, min(rows, first + ROWS_AT_ONCE)):
                copy.write_row((key, 0, random.randbytes(1000)))
    return list(sql(url, CONTENTS))


def back_up(url: str, place: str, kind: str) -> None:
    with step(f"{kind} backup"), psycopg.connect(url, autocommit=True) as db:
        made = db.execute(f"BACKUP DATABASE defaultdb INTO '{place}'").fetchall()[0]
        check(kind in made, f"the backup is {kind}: {made}")


def restart_each(cluster: Meridian) -> None:
    for node in range(3):
        process = cluster.processes.pop(f"node{node}")
        process.terminate()
        process.wait(60)
        start_node(cluster, node)


def replace_third(cluster: Meridian) -> None:
    cluster.end("node2")
    shutil.rmtree(cluster.folder / "node2")
    cluster.urls[2] = start_node(cluster, 3)
    run(cluster.binary, "node", "decommission", "--host", cluster.at(PEERS, 0), "--node", "3", "--yes")


def restore_with_kill(cluster: Meridian, place: str, rows: int) -> None:
    url, job = cluster.urls[0], "FROM meridian.jobs WHERE kind = 'restore'"
    # Without a rest, a small restore would end before the kill.
    sql(cluster.urls[1], "SET CLUSTER SETTING schema_changes.rest = '3s'", "SELECT pg_sleep(2)")
    with ThreadPoolExecutor() as pool:
        client = pool.submit(sql, cluster.urls[1], f"RESTORE DATABASE defaultdb FROM '{place}' INTO copy")
        is_under_way = f"SELECT rows_done >= {rows // 3} {job}"
        until("a part is restored", lambda: client.done() or sql(url, is_under_way), PATIENCE_SECONDS)
        cluster.end("node1")
        check(isinstance(client.exception(), psycopg.OperationalError), f"the kill came first: {client.exception()}")
    sql(start_node(cluster, 1), "SET CLUSTER SETTING schema_changes.rest = DEFAULT")
    until("the restore ends", lambda: sql(url, f"SELECT state IN ('succeeded', 'failed') {job}"), PATIENCE_SECONDS)
    check(sql(url, f"SELECT state = 'succeeded' {job}"), f"the restore succeeds: {sql(url, f'SELECT error {job}')}")
    logs = (log.read_text() for log in cluster.folder.glob("node*.log"))
    check(any("a restore goes on from its checkpoint" in log for log in logs), "the restore has kept its rows")


def compare(url: str, expected: Expected) -> None:
    check(sql(url, CONTENTS) == expected.contents, "all rows are as they were loaded")
    check(expected.least <= Counter(dict(sql(url, COUNTERS))) <= expected.most, "each answered update is there once")
    sql(url, "SELECT meridian.check_table('t')")


def compare_twice(url: str, expected: Expected) -> None:
    with step("comparison"):
        compare(url, expected)
    # The period is raised again, because the comparison's own scans take longer.
    sql(url, "SET CLUSTER SETTING gc.ttl = '10s'", "SELECT pg_sleep(30)", "SET CLUSTER SETTING gc.ttl = DEFAULT")
    with step("comparison after gc.ttl"):
        compare(url, expected)


@contextlib.contextmanager
def small_nodes(port: int) -> Iterator[Meridian]:
    with Meridian(port) as cluster:
        cluster.variables = dict.fromkeys(range(4), VARIABLES)
        try:
            # This turns off the cache of results, which would answer the second comparison.
            start(cluster, 3)
            yield cluster
        except Exception:
            cluster.print_logs()
            raise


def keep_up(cluster: Meridian, place: str, rows: int, shards: int) -> Expected:
    """Returns the rows of the last backup."""
    url, load = cluster.urls[0], Load(cluster, rows)
    with step("load"):
        contents = fill(url, rows, shards)
    with load.running():
        back_up(url, place, "full")
        with step("index"):
            sql(url, "CREATE INDEX ON t (n, k)")
        with step("restarts"):
            restart_each(cluster)
        with step("replacement"):
            replace_third(cluster)
        least = load.answered.copy()
        back_up(url, place, "incremental")
        most = load.sent.copy()
    compare_twice(url, Expected(contents, load.answered, load.sent))
    return Expected(contents, least, most)


def restore(cluster: Meridian, place: str, rows: int, expected: Expected) -> None:
    url, load = cluster.urls[0], Load(cluster, ROWS_A_MEGABYTE)
    contents, copy = fill(url, load.rows, 1), url.replace("defaultdb", "copy")
    with load.running(), step("restore"):
        restore_with_kill(cluster, place, rows)
    compare(url, Expected(contents, load.answered, load.sent))
    until("the restored database is in force", lambda: sql(copy, "SELECT true"))
    compare_twice(copy, expected)


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--megabytes", type=int, default=4000, help="20 or more")
    parser.add_argument("--shards", type=int, default=2000)
    parser.add_argument("--port", type=int, default=16700, help="the first of 40 ports")
    options = parser.parse_args()
    rows = options.megabytes * ROWS_A_MEGABYTE
    with tempfile.TemporaryDirectory(prefix="meridian-backups-") as folder:
        with small_nodes(options.port) as cluster:
            expected = keep_up(cluster, f"file://{folder}", rows, options.shards)
        with small_nodes(options.port) as cluster:
            restore(cluster, f"file://{folder}", rows, expected)
    print("size: passed")


if __name__ == "__main__":
    main()
