"""The same database on both servers."""

import hashlib
import re
import struct
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing
from pathlib import Path
from typing import NamedTuple

from client import Session

from .meter import Meridian, Meter, Postgres, Request, Work, column, processor_clock

SCHEMA = "".join(Path(__file__).with_name(name).read_text() for name in ("tracker.sql", "shops.sql"))
VALUE = re.compile(r"`(.*?)`")


class Ports(NamedTuple):
    postgres: int
    meridian: int
    http: int


def recreate(port: int, database: str) -> None:
    with closing(Session(port, "postgres", "root")) as admin:
        admin.require(f"DROP DATABASE IF EXISTS {database} WITH (FORCE)")
        admin.require(f"CREATE DATABASE {database} TEMPLATE template0")


def load(port: int, database: str, rows: int, is_postgres: bool) -> None:
    """Keeps a database that an earlier run has filled from the same schema."""
    digest = hashlib.sha256(SCHEMA.encode()).hexdigest()
    with closing(Session(port, database, "root")) as session:
        if digest in session.run("TABLE loaded").lines:
            return
    recreate(port, database)
    with closing(Session(port, database, "root")) as session:
        for sql in SCHEMA.replace("$ROWS", str(rows)).split(";\n"):
            session.require(sql)
        if is_postgres:
            # A sample of all rows, and no autovacuum, give the same plans in every run. The largest target sizes the sample.
            tables = """SELECT relname, attname, relkind FROM pg_class c JOIN pg_attribute ON attrelid = c.oid AND attnum = 1
                        WHERE relnamespace = 'public'::regnamespace AND relkind IN ('r', 'p')"""
            for table, key, kind in (line.split("|") for line in column(session, tables)):
                session.require(f"ALTER TABLE {table} ALTER {key} SET STATISTICS {max(100, rows // 300 + 1)}")
                if kind == "r":
                    session.require(f"ALTER TABLE {table} SET (autovacuum_enabled = off)")
        session.require("ANALYZE")
        session.require(f"CREATE VIEW loaded AS SELECT '{digest}'")


def request(sql: str, bind: bool) -> Request:
    values = [value.strip("'").encode() for value in VALUE.findall(sql)]
    if not bind or not values:
        return Request(sql.replace("`", ""))
    numbers = iter(range(1, len(values) + 1))
    fields = b"".join(struct.pack("!i", len(value)) + value for value in values)
    return Request(VALUE.sub(lambda _: f"${next(numbers)}", sql), struct.pack("!hh", 0, len(values)) + fields + b"\0\0")


class Pair:
    def __init__(self, ports: Ports, rows: int, timeout: float, is_timed: bool) -> None:
        self.rows, database = rows, f"work_{rows}"
        self.is_timed, self.pool = is_timed, ThreadPoolExecutor(2)
        list(self.pool.map(lambda port: load(port, database, rows, port == ports.postgres), ports[:2]))
        self.postgres = Postgres(ports.postgres, database)
        self.meridian = Meridian(ports.meridian, database, ports.http)
        self.meters: tuple[Meter, Meter] = (self.postgres, self.meridian)
        # These sessions have no timeout, and keep their switches.
        self.janitors = {meter: Session(meter.session.port, database, "root") for meter in self.meters}
        for meter in self.meters:
            meter.session.require(f"SET app.person = 77; SET statement_timeout = {int(timeout * 1000)}")
        self.vacuum()

    def vacuum(self) -> None:
        """Undone writes leave dead entries in PostgreSQL's indexes, which would count as its work."""
        self.janitors[self.postgres].require("VACUUM (INDEX_CLEANUP ON)")
        self.exclude_janitor(self.postgres)

    def exclude_janitor(self, meter: Meter) -> None:
        """Keeps the janitor's work out of the next measurement. PostgreSQL would publish its counts later."""
        if meter is self.postgres:
            self.janitors[meter].require("SELECT pg_stat_force_next_flush()")
        meter.latest = None

    def use_processor_time(self, meridian_pid: int) -> None:
        self.postgres.clock = processor_clock(int(self.postgres.column("SELECT pg_backend_pid()")[0]))
        self.meridian.clock = processor_clock(meridian_pid)

    def requests(self, text: str) -> list[Request]:
        """The measured part of a statement."""
        messages = text.rpartition("MEASURE")[2].removeprefix("BIND").replace("$BATCH", str(self.rows // 100))
        return [request(sql.strip(), text.startswith("BIND")) for sql in messages.split(";;")]

    def prepare(self, meter: Meter, text: str) -> list[Request]:
        """Commits the part of a statement that is not measured, and returns the rest."""
        if preparation := text.rpartition("MEASURE")[0]:
            for step in self.requests(preparation):
                self.janitors[meter].require(step.sql)
            self.exclude_janitor(meter)
        return self.requests(text)

    def on_both(self, work: Callable[[Meter], Work]) -> tuple[Work, Work]:
        """The servers take turns only if their times are judged."""
        theirs, ours = map(work, self.meters) if self.is_timed else self.pool.map(work, self.meters)
        return theirs, ours

    def measure(self, text: str) -> tuple[Work, Work]:
        return self.on_both(lambda meter: meter.measure(self.prepare(meter, text)))

    def retime(self, text: str, works: tuple[Work, Work]) -> None:
        """Keeps the shorter time, since other processes and cold caches only add to it."""
        for meter, work in zip(self.meters, works):
            work.ms = min(work.ms, meter.run(self.prepare(meter, text))[1])
