"""A copy of the tables that follows a replication slot."""

import io
import json
import time
from collections import Counter

from cluster import Database
from faults import State, expect_equal
from pairs.pair import until
from shop import ROOT, TABLES
from world import World

WHOLE = "everything"
PUBLICATION = f"CREATE PUBLICATION {WHOLE} FOR ALL TABLES WITH (publish_via_partition_root)"
PEEK = """SELECT lsn::text, data FROM pg_logical_slot_peek_binary_changes(
    '{0}', NULL, NULL, 'proto_version', '1', 'publication_names', '{0}')"""
# Under `small` a page of a stream has one change, so on a busy machine a round's changes take minutes.
PEEK_SECONDS = 600
# A stream has no values that a schema change computes, so only these columns are compared.
COLUMNS = ["tenant", "id", "v", "body"]

Row = dict[str, str | None]


class Message(io.BytesIO):
    """A message of `pgoutput`."""

    def number(self, size: int) -> int:
        return int.from_bytes(self.read(size))

    def word(self) -> str:
        return b"".join(iter(lambda: self.read(1), b"\0")).decode()

    def column(self) -> tuple[str, str]:
        """Its name, and its place in the key with its type. Types of users have other oids on each server."""
        is_key, name, oid, modifier = self.number(1), self.word(), self.number(4), self.read(4)
        return name, "*" * is_key + (f"{oid}/{modifier.hex()}" if oid < 10_000 else "user")

    def relation(self) -> tuple[int, str, list[tuple[str, str]]]:
        oid, _schema, table, _identity = self.number(4), self.word(), self.word(), self.read(1)
        return oid, table, [self.column() for _ in range(self.number(2))]

    def truncated(self) -> list[int]:
        count, _options = self.number(4), self.read(1)
        return [self.number(4) for _ in range(count)]

    def rows(self) -> dict[bytes, list[str | None]]:
        """The old key or row, and then the new row, by the letters that announce them."""
        return {part: self.values() for part in iter(lambda: self.read(1), b"")}

    def values(self) -> list[str | None]:
        count = self.number(2)
        return [self.read(self.number(4)).decode() if self.read(1) == b"t" else None for _ in range(count)]


def key_of(table: str, row: Row) -> tuple[str | None, ...]:
    return (row["tenant"],) if table == ROOT else (row["tenant"], row["id"])


def peek(world: World, name: str) -> list[tuple[str, bytes]]:
    """The places and messages that wait in a slot whose publication has its name."""

    def work(db: Database) -> list[tuple[str, bytes]]:
        db.execute(f"SET statement_timeout = '{PEEK_SECONDS}s'")
        return list(db.execute(PEEK.format(name)))

    return world.patiently("peek", work)


def make_slot(world: World, name: str, plugin: str = "pgoutput") -> None:
    """Replaces a slot of that name, because an event may have ended the history at its place."""
    world.ask(f"SELECT pg_drop_replication_slot(slot_name) FROM pg_replication_slots WHERE slot_name = '{name}'")
    world.ask(f"SELECT pg_create_logical_replication_slot('{name}', '{plugin}')", "42710")


class Stream:
    """Its methods are called while no client writes, and after the replay."""

    def __init__(self, world: World, name: str = WHOLE, condition: str = "true") -> None:
        """The slot has the name of its publication, whose row filter is `condition`."""
        self.world, self.name, self.condition = world, name, condition
        self.relations: dict[int, tuple[str, list[str]]] = {}
        # The names in the ledger that have arrived. One of them marks the end of each round.
        self.marks: set[str | None] = set()
        make_slot(world, name)
        self.tables = {table: self.expected(table) for table in TABLES}

    def expected(self, table: str) -> dict[tuple[str | None, ...], Row]:
        columns = ", ".join(f"{name}::text" for name in COLUMNS)
        texts = self.world.oracle.execute(f"SELECT {columns} FROM {table} WHERE {self.condition}")
        return {key_of(table, row): row for row in (dict(zip(COLUMNS, values, strict=True)) for values in texts)}

    def check(self) -> None:
        def as_state(tables: dict[str, dict[tuple[str | None, ...], Row]]) -> State:
            return {name: Counter(map(json.dumps, tables[name].values())) for name in tables}

        def has_caught_up() -> bool:
            self.follow()
            return mark in self.marks

        mark = f"mark {time.monotonic()}"
        self.world.ask(f"INSERT INTO books.ledger VALUES ('{mark}', false) ON CONFLICT DO NOTHING")
        until("the stream catches up", has_caught_up, 60)
        expected = {table: self.expected(table) for table in TABLES}
        self.tables |= {table: dict(expected[table]) for table in self.world.replaced}
        expect_equal("stream", as_state(expected), as_state(self.tables))

    def follow(self) -> None:
        messages = peek(self.world, self.name)
        for _, data in messages:
            self.apply(Message(data))
        if messages:
            self.world.ask(f"SELECT pg_replication_slot_advance('{self.name}', '{messages[-1][0]}')")

    def apply(self, message: Message) -> None:
        kind = message.read(1)
        if kind == b"R":
            oid, table, described = message.relation()
            self.relations[oid] = table, [name for name, _ in described]
        elif kind == b"T":
            for oid in message.truncated():
                self.tables.get(self.relations[oid][0], {}).clear()
        elif kind in b"IUD":
            (table, columns), rows = self.relations[message.number(4)], message.rows()
            if table == "ledger" and list(rows) == [b"N"]:
                self.marks.add(rows[b"N"][0])
            for part, values in rows.items() if table in TABLES else ():
                row = dict(zip(columns, values, strict=True))
                if part == b"N":
                    self.tables[table][key_of(table, row)] = {name: row[name] for name in COLUMNS}
                else:
                    self.tables[table].pop(key_of(table, row), None)
