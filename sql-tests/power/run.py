"""All nodes lose power at once, again and again, under load, index builds and moves of replicas.

After each loss the cluster must serve again, all acknowledged transactions must be there, each whole, and the indexes
must match the rows. The status is 1 otherwise. With --without-log-syncs the drill tests itself: the status is then 1
unless it finds one of these faults after a loss.
"""

import argparse
import contextlib
import itertools
import random
import subprocess
import sys
import threading
import time
from collections import Counter
from collections.abc import Callable
from pathlib import Path

import psycopg
from disk import Disk
from pairs.pair import until
from servers.group import sql
from servers.meridian import PEERS, Meridian

# The fourth node is where replicas move to, by a snapshot.
NODES = 4
SCHEMA = [
    "SET CLUSTER SETTING placement.automatic = off",
    "CREATE TABLE debits (id bigint PRIMARY KEY, memo text)",
    "CREATE TABLE credits (id bigint PRIMARY KEY, memo text)",
    "INSERT INTO debits SELECT -n, md5(n::text) FROM generate_series(1, 20000) n",
    "SELECT meridian.split_at('debits', -10000)",
    "SELECT meridian.split_at('credits', 0)",
]


class Fault(Exception):
    pass


class Load:
    def __init__(self, urls: list[str], seed: int) -> None:
        self.urls, self.random = urls, random.Random(seed)
        self.patience = 120
        self.keys = itertools.count(1)
        self.acknowledged: list[int] = []
        self.done: Counter[str] = Counter()

    def transfer(self, db: psycopg.Connection[tuple[int, ...]]) -> None:
        key = next(self.keys)
        with db.transaction():
            for table in ("debits", "credits"):
                db.execute(f"INSERT INTO {table} VALUES (%s, md5(%s::text))", [key, key])
        self.acknowledged.append(key)

    def build_index(self, db: psycopg.Connection[tuple[int, ...]]) -> None:
        db.execute("DROP INDEX IF EXISTS by_memo")
        db.execute("CREATE INDEX by_memo ON debits (memo)")
        time.sleep(0.5)

    def move_replica(self, db: psycopg.Connection[tuple[int, ...]]) -> None:
        replicas = db.execute("SELECT shard, node_id FROM meridian.replicas").fetchall()
        shard, source = self.random.choice(replicas)
        for target in set(range(1, NODES + 1)) - {node for of, node in replicas if of == shard}:
            db.execute(f"SELECT meridian.move_replica({shard}, {source}, {target})")

    def repeat(self, url: str, work: Callable[[psycopg.Connection[tuple[int, ...]]], None]) -> None:
        """Ends with the connection."""
        with contextlib.suppress(psycopg.Error), psycopg.connect(url, autocommit=True) as db:
            while not db.broken:
                try:
                    work(db)
                    self.done[work.__name__] += 1
                except psycopg.Error:
                    time.sleep(0.1)

    def start(self) -> list[threading.Thread]:
        works = [*[self.transfer] * NODES, self.build_index, self.move_replica]
        pairs = zip(itertools.cycle(self.urls), works)
        clients = [threading.Thread(target=self.repeat, args=pair, daemon=True) for pair in pairs]
        for client in clients:
            client.start()
        enough = len(self.acknowledged) + 50
        until("writes go on", lambda: len(self.acknowledged) >= enough, self.patience)
        return clients

    def check(self) -> None:
        bounded = f"?connect_timeout={self.patience}&options=-cstatement_timeout%3D{self.patience}s"
        urls = [url + bounded for url in self.urls]
        until("all nodes serve", lambda: all(sql(url, "SELECT true") for url in urls), self.patience)
        url = urls[0]
        # Transactions that were in doubt may end between two statements, so one statement reads both tables.
        both = "SELECT (SELECT array_agg(id) FROM debits WHERE id > 0), (SELECT array_agg(id) FROM credits)"
        until("the tables can be read", lambda: sql(url, both, "SELECT true"), self.patience)
        with psycopg.connect(url) as db:
            debits, credits = (set(keys or []) for keys in db.execute(both).fetchall()[0])
        if lost := set(self.acknowledged) - credits:
            raise Fault(f"{len(lost)} acknowledged transactions are lost, from {min(lost)} on")
        if debits != credits:
            raise Fault(f"half of each of these transactions is there: {debits ^ credits}")
        sql(url, "SELECT meridian.check_table('debits')")


def start_rotations(meridian: Meridian, node: int) -> threading.Thread:
    """They end with the node."""
    def rotate() -> None:
        command = [meridian.binary, "key", "rotate", "--host", meridian.at(PEERS, node)]
        while subprocess.run(command, capture_output=True, check=False).returncode == 0:
            time.sleep(0.5)

    rotations = threading.Thread(target=rotate, daemon=True)
    rotations.start()
    return rotations


def drill(meridian: Meridian, options: argparse.Namespace) -> None:
    library = meridian.folder / "unsynced.so"
    source = Path(__file__).with_name("unsynced.c")
    subprocess.run(["cc", "-O1", "-Wall", "-shared", "-fPIC", source, "-o", library], check=True)
    names = [f"node{node}" for node in range(NODES)]
    ignored = {"DISK_IGNORES": "*/log/*.log"} if options.without_log_syncs else {}
    if options.encrypted:
        meridian.encrypt(NODES)
    meridian.start(NODES)
    sql(meridian.urls[0], *SCHEMA)
    meridian.end(*names)
    load, undone = Load(meridian.urls, options.seed), 0
    draws = random.Random(options.seed)
    for losses in itertools.count():
        disks = [Disk(meridian.folder.resolve() / name) for name in names]
        for node, disk in enumerate(disks):
            turns = str(draws.choice([1, 2, 4]))
            meridian.start_node(node, LD_PRELOAD=str(library), MERIDIAN_TURNS=turns, **disk.variables(), **ignored)
        try:
            load.check()
            if losses == options.losses:
                break
            clients = load.start()
        except (TimeoutError, psycopg.Error) as error:
            if losses == 0:
                raise
            raise Fault(f"the cluster does not serve after loss {losses}: {error}") from error
        if options.encrypted:
            clients.append(start_rotations(meridian, draws.randrange(NODES)))
        time.sleep(draws.uniform(0, 5))
        meridian.end(*names)
        for client in clients:
            client.join()
        # A current `reach` beside lost tails would give the directory up if it ever named an unsynced write.
        spared = () if options.without_log_syncs else ("reach",)
        undone += sum(disk.lose_power(spared) for disk in disks)
        if options.without_log_syncs:
            # Replicas that have forgotten their promises often never serve again.
            load.patience = 45
    print(
        f"{losses} losses of power undid {undone} writes to files, and none of {len(load.acknowledged)} transactions;",
        f"{load.done['build_index']} indexes were built, and {load.done['move_replica']} replicas moved",
    )


def main() -> int:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--seed", type=int, default=1)
    parser.add_argument("--losses", type=int, default=10)
    parser.add_argument("--without-log-syncs", action="store_true")
    parser.add_argument("--encrypted", action="store_true", help="nodes have keys, and rotate them all the time")
    parser.add_argument("--port", type=int, default=16450, help="the first of 40 ports")
    options = parser.parse_args()
    with Meridian(options.port) as meridian:
        try:
            drill(meridian, options)
        except Fault as fault:
            print(fault)
            if options.without_log_syncs:
                return 0
            meridian.print_logs()
            return 1
        except (TimeoutError, psycopg.Error):
            meridian.print_logs()
            raise
    return int(options.without_log_syncs)


if __name__ == "__main__":
    sys.exit(main())
