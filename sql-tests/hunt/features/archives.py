"""The day that backups are for: a chain of them under load, a table dropped by mistake, and a new cluster.

The jobs are large enough for an event to meet them, and must succeed all the same. Their rows lie in a database of
their own, which PostgreSQL does not replay.
"""

import itertools
import time
from collections import Counter
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager
from datetime import datetime
from functools import lru_cache
from threading import Event
from typing import Any

import copies
import psycopg
from cluster import RESTORED, Cluster
from faults import Fault, State, expect_equal
from feature import Feature, Sql
from shop import CONTENTS, ballast
from workloads import running
from world import World

VAULT = "vault"
# The workloads outlast a kill and the takeover of the job.
LOAD_SECONDS = 20
SECOND = 10**9


def nanoseconds(timestamp: str) -> int:
    whole, fraction = timestamp.removesuffix("+00").split(".")
    return int(datetime.fromisoformat(f"{whole}+00:00").timestamp()) * SECOND + int(fraction)


class Archive:
    def __init__(self, world: World) -> None:
        self.world, self.numbers = world, itertools.count()
        # The chain has backups of the whole cluster. The other location has one of the vault.
        self.chain, self.single = (f"'file://{world.new_folder(name)}'" for name in ("archive-chain", "archive-vault"))
        self.length = 0
        # The commit timestamp of each receipt that was acknowledged.
        self.receipts: dict[int, int] = {}
        world.ask(f"CREATE DATABASE {VAULT}")
        for text in *ballast(world.plan.variants), f"BACKUP DATABASE {VAULT} INTO {self.single}":
            self.ask(text)
        self.contents = self.contents_of(VAULT)

    def ask(self, text: str, cluster: Cluster | None = None) -> list[tuple[Any, ...]]:
        return self.world.ask(text, database=VAULT, cluster=cluster)

    def contents_of(self, database: str, cluster: Cluster | None = None) -> State:
        return {VAULT: self.world.patiently(VAULT, lambda db: copies.lines(db, CONTENTS), database, cluster)}

    def run_job(self, text: str) -> None:
        """Once the job exists, it must succeed, whatever happens to its node or its client."""
        world, jobs = self.world, "SELECT job_id, state, error FROM meridian.jobs WHERE description LIKE '%/archive-%'"
        earlier, new = set(world.ask(jobs)), set[tuple[Any, ...]]()
        for _ in range(3):
            world.do(Sql(text, "", as_root=True))
            world.await_jobs()
            if new := set(world.ask(jobs)) - earlier:
                break
        if {state for _, state, _ in new} != {"succeeded"}:
            raise Fault("job fails", f"{text}: {new}")

    def write_receipts(self, stopped: Event) -> None:
        while not stopped.wait(0.05):
            try:
                with self.world.cluster.connect(database=VAULT) as db:
                    while not stopped.wait(0.01):
                        db.execute(f"INSERT INTO receipts VALUES ({(number := next(self.numbers))})")
                        self.receipts[number] = nanoseconds(db.execute("SHOW commit_timestamp").fetchall()[0][0])
            except psycopg.errors.UndefinedTable:
                return
            except psycopg.Error as error:
                self.world.tolerate(error, "receipt")

    @contextmanager
    def under_load(self) -> Iterator[None]:
        """Receipts are written, the bank's history must be strictly serializable, and the poller must miss no row."""
        stopped = Event()
        with running(self.world, VAULT, ["bank", "poller"], LOAD_SECONDS), ThreadPoolExecutor() as pool:
            receipts = pool.submit(self.write_receipts, stopped)
            try:
                # Writes go on for longer than the second that the restore goes back.
                time.sleep(3)
                yield
            finally:
                stopped.set()
            receipts.result()

    def back_up(self) -> None:
        self.run_job(f"BACKUP INTO {self.chain}")
        self.length += 1


@lru_cache(1)
def archive_of(world: World) -> Archive:
    return Archive(world)


def back_up(world: World) -> None:
    archive = archive_of(world)
    # An incremental backup needs enough changed rows to last.
    if archive.length:
        archive.ask("UPDATE ballast SET turn = turn + 1")
    with archive.under_load():
        archive.back_up()


def restore(world: World) -> None:
    archive = archive_of(world)
    archive.run_job(f"RESTORE DATABASE {VAULT} FROM {archive.single} INTO opened")
    expect_equal("restored vault", archive.contents, archive.contents_of("opened"))
    world.ask("DROP DATABASE IF EXISTS opened WITH (FORCE)")


def check_files(world: World) -> None:
    world.ask(f"CHECK BACKUP IN {archive_of(world).single}")


def check_the_second_before(world: World) -> None:
    archive = archive_of(world)
    # Only an incremental backup covers the time before it.
    if not archive.length:
        archive.back_up()
    with archive.under_load():
        moment = int(archive.ask("SELECT earliest FROM meridian.truetime()")[0][0]) - SECOND
        archive.ask("DROP TABLE IF EXISTS receipts")
        archive.back_up()
    if len(chain := world.ask(f"CHECK BACKUP IN {archive.chain}")) != archive.length:
        raise Fault("chain", f"it should have {archive.length} backups: {chain}")
    new, then = world.new_cluster(RESTORED, 3), f"AS OF SYSTEM TIME '{moment}'"
    world.ask(f"RESTORE FROM {archive.chain} {then}", database="defaultdb", cluster=new)
    for (table,) in archive.ask("SELECT tablename FROM pg_tables WHERE schemaname = 'public' UNION SELECT 'receipts'"):
        expected, found = archive.ask(f"SELECT * FROM {table} {then}"), archive.ask(f"SELECT * FROM {table}", new)
        expect_equal("restored cluster", {table: Counter(map(str, expected))}, {table: Counter(map(str, found))})
        archive.ask(f"SELECT meridian.check_table('{table}')", new)
    expect_equal("restored vault", archive.contents, archive.contents_of(VAULT, new))
    shop = world.patiently("restored shop", lambda db: copies.snapshot(world, db), cluster=new)
    expect_equal("restored shop", world.moments[-1].state, shop)
    # This check rests on what the client was told, and on no read of the past.
    kept = {number for (number,) in archive.ask("SELECT id FROM receipts", new)}
    if misplaced := {n: at for n, at in archive.receipts.items() if (n in kept) != (at <= moment)}:
        raise Fault("receipts", f"{misplaced} are on the wrong side of {moment}")


FEATURE = Feature(
    # These cancel a job, end the chain, or take the workloads' nodes away. The new cluster has one region.
    excludes=["cancel", "collect", "upgrade", "switch", "subscribers", "regions", "power", "cut"],
    changes=[back_up, restore, back_up],
    checks=[check_files],
    last_checks=[check_the_second_before],
)
