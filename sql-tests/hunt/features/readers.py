"""The ways in which connectors cut a table into pieces. Together the pieces must be the table at one snapshot."""

from collections import Counter
from collections.abc import Callable
from functools import partial
from itertools import pairwise

import psycopg
from cluster import Database
from faults import UNSUPPORTED, expect_equal, sqlstate
from feature import Feature
from world import World

PAGE_BYTES = 8192
COLUMNS = "tenant, id, v, md5(body)"
Pieces = Callable[[World, Database, str], Counter[str]]


def rows(db: Database, table: str, condition: str = "true") -> Counter[str]:
    return Counter(str(row) for row in db.execute(f"SELECT {COLUMNS} FROM {table} WHERE {condition}"))


def by_shards(world: World, db: Database, table: str) -> Counter[str]:
    """Each shard is read by a session of its own, at any node."""
    found = Counter[str]()
    for condition, snapshot in db.execute(f"SELECT condition, snapshot FROM meridian.partitions('{table}')").fetchall():
        found += at_snapshot(world, snapshot, table, condition)
    return found


def by_tenants(world: World, db: Database, table: str) -> Counter[str]:
    [(snapshot,)] = db.execute("SELECT pg_export_snapshot()").fetchall()
    return at_snapshot(world, snapshot, table, "tenant < 4") + at_snapshot(world, snapshot, table, "tenant >= 4")


def at_snapshot(world: World, snapshot: str, table: str, condition: str) -> Counter[str]:
    with world.cluster.connect() as db:
        db.execute("BEGIN ISOLATION LEVEL REPEATABLE READ READ ONLY")
        db.execute(f"SET TRANSACTION SNAPSHOT '{snapshot}'")
        return rows(db, table, condition)


def by_pages(_world: World, db: Database, table: str) -> Counter[str]:
    [(pages,)] = db.execute(f"SELECT pg_relation_size('{table}') / {PAGE_BYTES}").fetchall()
    ranges = pairwise(sorted({pages * part // 3 for part in range(4)}))
    return sum((rows(db, table, f"ctid >= '({a},0)' AND ctid < '({b},0)'") for a, b in ranges), Counter())


def by_resuming(world: World, db: Database, table: str) -> Counter[str]:
    """The copy is interrupted, and goes on behind the `ctid` of the last row that it has."""
    query = f"SELECT ctid::text, {COLUMNS} FROM {table} WHERE ctid > %s::tid"
    copied = db.execute(query, ["(0,0)"]).fetchall()
    if copied := copied[: world.random.randint(1, len(copied) + 1)]:
        copied += db.execute(query, [copied[-1][0]]).fetchall()
    return Counter(str(row[1:]) for row in copied)


def read_in(pieces: Pieces, world: World) -> None:
    table = world.random.choice(["orders", "notes"])

    def compare(db: Database) -> None:
        db.execute("BEGIN ISOLATION LEVEL REPEATABLE READ READ ONLY")
        whole = rows(db, table)
        try:
            expect_equal(pieces.__name__, {table: whole}, {table: pieces(world, db, table)})
        except psycopg.Error as error:
            # Keys that do not fit into pages may be refused.
            if pieces not in (by_pages, by_resuming) or sqlstate(error) != UNSUPPORTED:
                raise

    for _ in range(5):
        world.patiently(pieces.__name__, compare)


FEATURE = Feature(
    # A rival may drop the table, and a short `gc.ttl` the snapshot. The pages of the last release hide rows.
    excludes=["rival", "collect", "upgrade"],
    changes=[partial(read_in, pieces) for pieces in (by_shards, by_tenants, by_pages, by_resuming)],
)
