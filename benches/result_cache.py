#!/usr/bin/python3
"""The result cache beside Pgpool-II's query cache, and beside memcached used look-aside.

Needs Debian's postgresql-15, pgpool2, memcached, python3-psycopg, python3-psutil and python3-pymemcache.
"""

import statistics
import threading
import time
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor

import psycopg
from pairs.pair import until
from pymemcache.client.base import Client
from servers.group import pgbench, quantile, row, sql
from servers.meridian import Meridian
from servers.postgres import USER, Postgres, url_of

MERIDIAN, POSTGRES, PGPOOL, MEMCACHED = 16200, 16240, 16241, 16243
SECONDS, HERD = 3, 200
SETUP = ("CREATE TABLE sale (day int, id int, total int, PRIMARY KEY (day, id))",
         "INSERT INTO sale SELECT day, id, 0 FROM generate_series(1, 3) day, generate_series(1, 30000) id", "ANALYZE sale")
REPORT = "SELECT id % 20, sum(total) FROM sale WHERE day = 1 GROUP BY 1"
POINT = "SELECT total FROM sale WHERE day = 1 AND id = 1"


class Application:
    """One connection that asks for the report, and changes its rows."""

    def __init__(self, url: str) -> None:
        self.db = psycopg.connect(url, autocommit=True, prepare_threshold=None)

    def read(self) -> int:
        return sum(total for _, total in self.db.execute(REPORT))

    def write(self, day: int) -> None:
        self.db.execute(f"UPDATE sale SET total = total + 1 WHERE day = {day} AND id = 7")


class LookAside(Application):
    """A miss fills the cache, and a write deletes exactly the entry that it outdates."""

    def __init__(self, url: str) -> None:
        super().__init__(url)
        self.cache = Client(("127.0.0.1", MEMCACHED), default_noreply=False, no_delay=True)

    def read(self) -> int:
        total = self.cache.get("day1")
        if total is None:
            self.cache.set("day1", total := super().read())
        return int(total)

    def write(self, day: int) -> None:
        super().write(day)
        self.cache.delete(f"day{day}")


def under_writes(connect: Callable[[], Application], day: int) -> tuple[int, int]:
    """Counts the reads, and those that lack a write which had ended before they began. Both come 100 times a second."""
    writer, reader, end = connect(), connect(), time.monotonic() + SECONDS
    writer.write(1)
    least, reads, stale = reader.read(), 0, 0

    def write() -> None:
        nonlocal least
        while time.monotonic() < end:
            writer.write(day)
            least += day == 1
            time.sleep(0.01)

    with ThreadPoolExecutor() as pool:
        writing = pool.submit(write)
        while time.monotonic() < end:
            stale += least > reader.read()
            reads += 1
            time.sleep(0.01)
        writing.result()
    return reads, stale


def measure(name: str, connect: Callable[[], Application], executions: Callable[[], int]) -> None:
    before, (reads, _), after = executions(), under_writes(connect, 2), executions()
    clients, barrier = [connect() for _ in range(HERD)], threading.Barrier(HERD)
    clients[0].write(1)
    with ThreadPoolExecutor(HERD) as pool:
        list(pool.map(lambda client: (barrier.wait(), client.read(), client.db.close()), clients))
    herd = executions() - after
    checked, stale = under_writes(connect, 1)
    row(name, f"{1 - (after - before) / (reads + 1):.1%}", herd, f"{stale} of {checked}")


def start_peers(postgres: Postgres) -> None:
    sql(postgres.start(POSTGRES, "shared_preload_libraries=pg_stat_statements"), *SETUP, "CREATE EXTENSION pg_stat_statements")
    folders = ("socket_dir", "pcp_socket_dir", "wd_ipc_socket_dir", "logdir")
    settings = dict.fromkeys(folders, postgres.folder) | {
        "backend_clustering_mode": "raw", "listen_addresses": "127.0.0.1", "port": PGPOOL, "pcp_listen_addresses": "127.0.0.1",
        "pcp_port": PGPOOL + 1, "memqcache_oiddir": postgres.folder / "oids",
        "backend_hostname0": "127.0.0.1", "backend_port0": POSTGRES, "backend_weight0": 1, "memory_cache_enabled": "on",
        "num_init_children": HERD + 10, "connection_cache": "off", "pid_file_name": postgres.folder / "pid", "pool_passwd": "",
    }
    (postgres.folder / "pgpool.conf").write_text("".join(f"{name} = '{value}'\n" for name, value in settings.items()))
    postgres.spawn("pgpool", "/usr/sbin/pgpool", "-n", "-f", str(postgres.folder / "pgpool.conf"), user=USER)
    postgres.spawn("memcached", "memcached", "-l", "127.0.0.1", "-p", str(MEMCACHED), user=USER)
    until("Pgpool-II serves", lambda: sql(url_of(PGPOOL), "SELECT true"))


def beside_peers() -> None:
    with Postgres() as postgres, Meridian(MERIDIAN) as meridian:
        start_peers(postgres)
        meridian.start(3)
        url, script = meridian.urls[0], meridian.folder / "script.sql"
        sql(url, *SETUP)
        meridian.lead_at_first_node()
        row("prepared statement", "mean, µs")
        for name, server, query in (("point read", url, POINT), ("hit", url, REPORT), ("Pgpool-II's hit", url_of(PGPOOL), REPORT)):
            script.write_text(query)
            row(name, f"{1e6 / statistics.median(pgbench([server], 1, 1, '-f', str(script)) for _ in range(5)):.0f}")
        row("cache", "hits while other rows change", f"executions for {HERD} misses at once", "stale answers")
        ours = "SELECT sum(executions - hits - shared)::int FROM meridian.statements WHERE statement ILIKE 'select id%'"
        theirs = "SELECT sum(calls)::int FROM pg_stat_statements WHERE query LIKE 'SELECT id%'"
        measure("Meridian", lambda: Application(url), lambda: sql(url, ours))
        measure("Pgpool-II", lambda: Application(url_of(PGPOOL)), lambda: sql(url_of(POSTGRES), theirs))
        measure("memcached", lambda: LookAside(url_of(POSTGRES)), lambda: sql(url_of(POSTGRES), theirs))


def far_from_all_replicas() -> None:
    with Meridian(MERIDIAN) as meridian:
        meridian.start_world(5)
        sql(meridian.urls[0], "SET CLUSTER SETTING placement.automatic = off", *SETUP)
        node = sql(meridian.urls[0], "SELECT max(node_id) FROM meridian.nodes WHERE node_id NOT IN (SELECT node_id FROM meridian.replicas)")
        time.sleep(5)
        client, times = Application(meridian.urls[node - 1]), []
        client.db.execute("SET read_staleness = 'max 5s'")
        # The run outlasts the bound twice, so it depends on renewals.
        for _ in range(1200):
            began = time.monotonic()
            client.read()
            times.append(1000 * (time.monotonic() - began))
            time.sleep(0.01)
        row("under max 5s, far from all replicas: median, p99, slowest", *(f"{quantile(times[5:], share):.2f} ms" for share in (0.5, 0.99, 1)))


if __name__ == "__main__":
    beside_peers()
    far_from_all_replicas()
