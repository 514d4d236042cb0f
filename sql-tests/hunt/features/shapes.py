"""Electric's method: a copy, and then a stream without the transactions that the copy's snapshot calls finished.

The copies are taken while clients write. A change that the filter drops must be in the copy.
"""

from collections import Counter
from functools import lru_cache

import copies
from cluster import DATABASE, Database
from faults import expect_equal
from feature import Feature, Sql
from stream import Message, make_slot, peek
from world import World

NAME = "shapes"
# The text of a snapshot, and the names in the ledger that its transaction has read.
Shape = tuple[str, Counter[str]]


@lru_cache(1)
def shapes_of(_world: World) -> list[Shape]:
    return []


def take_copies(world: World) -> None:
    def copy(db: Database) -> Shape:
        db.execute("BEGIN ISOLATION LEVEL REPEATABLE READ READ ONLY")
        [snapshot] = copies.lines(db, "SELECT pg_current_snapshot()::text")
        return snapshot, copies.lines(db, "SELECT name FROM books.ledger")

    shapes_of(world).extend(world.patiently(NAME, copy) for _ in range(10))


def is_finished(xid: int, snapshot: str) -> bool:
    """A stream has only the low 32 bits of an id, so the comparison wraps."""
    _xmin, xmax, running = snapshot.split(":")
    return (xid - int(xmax)) % 2**32 >= 2**31 and all(int(each) % 2**32 != xid for each in running.split(",") if each)


def check_filter(world: World) -> None:
    if len(world.moments) == 1:
        make_slot(world, NAME)
        return
    messages, xid, writers = peek(world, NAME), 0, dict[str, int]()
    for message in (Message(data) for _, data in messages):
        kind = message.read(1)
        if kind == b"B":
            _lsn, _time, xid = message.number(8), message.number(8), message.number(4)
        elif kind == b"I":
            _table, row = message.number(4), message.rows()[b"N"]
            writers[str(row[0])] = xid
    shapes = shapes_of(world)
    while shapes:
        snapshot, copied = shapes.pop()
        dropped = Counter(name for name, xid in writers.items() if is_finished(xid, snapshot))
        expect_equal(NAME, {snapshot: dropped}, {snapshot: dropped & copied})
    if messages:
        world.ask(f"SELECT pg_replication_slot_advance('{NAME}', '{messages[-1][0]}')")


FEATURE = Feature(
    # These events end the history that a slot relies on, or leave the slots at the other site.
    excludes=["collect", "give_up", "switch", "upgrade", "fail_over", "set_back", "recover"],
    setup=[
        Sql(f"ALTER DATABASE {DATABASE} SET transaction_ids = dense", "", as_root=True),
        Sql(f"CREATE PUBLICATION {NAME} FOR TABLE books.ledger", "", as_root=True),
    ],
    changes=[take_copies],
    checks=[check_filter],
)
