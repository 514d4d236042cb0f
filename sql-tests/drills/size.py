"""A cluster's upkeep under load, on many shards and on rows that do not compress."""

import argparse
import contextlib
import random
import shutil
import threading
import time
from collections import Counter
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor

import psycopg
from pairs.pair import run, until
from sections.upkeep import split
from servers.group import sql
from servers.meridian import PEERS, SQL, Meridian

ROWS_A_MEGABYTE = 1000
ROWS_AT_ONCE = 20_000
PATIENCE_SECONDS = 3600
CONTENTS = "SELECT ARRAY[count(*), sum(hashtext(k || md5(body)))] FROM t"
COUNTERS = "SELECT coalesce(array_agg(ARRAY[k, n] ORDER BY k), '{}') FROM t WHERE n + 0 > 0"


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


def fill(url: str, rows: int, shards: int) -> None:
    sql(url, "CREATE EXTENSION pgcrypto", "CREATE TABLE t (k int PRIMARY KEY, n int, body bytea)")
    split(url, "t", range(0, rows, rows // shards))
    for first in range(0, rows, ROWS_AT_ONCE):
        keys = f"generate_series({first}, {min(rows, first + ROWS_AT_ONCE) - 1}) k"
        sql(url, f"INSERT INTO t SELECT k, 0, gen_random_bytes(1000) FROM {keys}")


def restart_each(cluster: Meridian) -> None:
    for node in range(3):
        process = cluster.processes.pop(f"node{node}")
        process.terminate()
        process.wait(60)
        start_node(cluster, node)


def replace_third(cluster: Meridian) -> None:
    cluster.urls[2] = start_node(cluster, 3)
    cluster.end("node2")
    shutil.rmtree(cluster.folder / "node2")
    run(cluster.binary, "node", "decommission", "--host", cluster.at(PEERS, 0), "--node", "3", "--yes")


def restore_with_kill(cluster: Meridian, place: str, rows: int) -> None:
    url, job = cluster.urls[0], "FROM meridian.jobs WHERE description LIKE 'RESTORE%'"
    with ThreadPoolExecutor() as pool:
        client = pool.submit(sql, cluster.urls[1], f"RESTORE DATABASE defaultdb FROM '{place}' INTO copy")
        is_under_way = f"SELECT rows_done >= {rows // 4} {job}"
        until("a part is restored", lambda: client.done() or sql(url, is_under_way), PATIENCE_SECONDS)
        cluster.end("node1")
        check(isinstance(client.exception(), psycopg.OperationalError), f"the kill came first: {client.exception()}")
    start_node(cluster, 1)
    until("the restore ends", lambda: sql(url, f"SELECT state IN ('succeeded', 'failed') {job}"), PATIENCE_SECONDS)


def compare(url: str, contents: list[int], least: Counter[int], most: Counter[int]) -> None:
    check(sql(url, CONTENTS) == contents, "all rows are as they were loaded")
    check(least <= Counter(dict(sql(url, COUNTERS))) <= most, "each answered update is there once")
    sql(url, "SELECT meridian.check_table('t')")


def drill(cluster: Meridian, rows: int, shards: int) -> None:
    url, place, load = cluster.urls[0], f"file://{cluster.folder}/backups", Load(cluster, rows)
    (cluster.folder / "backups").mkdir()
    with step("load"):
        fill(url, rows, shards)
        contents = sql(url, CONTENTS)
    with ThreadPoolExecutor() as pool, contextlib.ExitStack() as stack:
        writer = pool.submit(load.run)
        stack.callback(load.stop.set)
        with step("full backup"):
            sql(url, f"BACKUP DATABASE defaultdb INTO '{place}'")
        with step("index"):
            sql(url, "CREATE INDEX ON t (n, k)")
        with step("incremental backup"):
            least = load.answered.copy()
            sql(url, f"BACKUP DATABASE defaultdb INTO '{place}'")
            most = load.sent.copy()
        with step("restarts"):
            restart_each(cluster)
        with step("replacement"):
            replace_third(cluster)
        with step("restore"):
            restore_with_kill(cluster, place, rows)
    writer.result()
    check(least.total() > 0, "updates went on beside the backup")
    for name in "comparison", "comparison after gc.ttl":
        with step(name):
            compare(url, contents, load.answered, load.sent)
            compare(url.replace("defaultdb", "copy"), contents, least, most)
        if name == "comparison":
            # The comparison's own scans take longer than the short period.
            sql(url, "SET CLUSTER SETTING gc.ttl = '10s'", "SELECT pg_sleep(45)", "SET CLUSTER SETTING gc.ttl = '25h'")
    print(f"size: passed with {load.answered.total()} of {load.sent.total()} updates answered")


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--megabytes", type=int, default=4000)
    parser.add_argument("--shards", type=int, default=2000)
    parser.add_argument("--port", type=int, default=16700, help="the first of 40 ports")
    options = parser.parse_args()
    with Meridian(options.port) as cluster:
        cluster.variables = {node: {"MERIDIAN_MEMORY_MB": "1024"} for node in range(4)}
        cluster.start(3)
        try:
            drill(cluster, options.megabytes * ROWS_A_MEGABYTE, options.shards)
        except Exception:
            cluster.print_logs()
            raise


if __name__ == "__main__":
    main()
