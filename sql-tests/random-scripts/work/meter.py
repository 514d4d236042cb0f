"""Runs statements on one server, and measures their work."""

import re
import socket
import struct
import time
from collections.abc import Callable
from contextlib import closing
from dataclasses import dataclass
from functools import partial
from http.client import HTTPConnection
from typing import NamedTuple

from client import SUCCESS, Answer, Session

TIMED_OUT = "57014"
NO_PARAMETERS = b"\0\0"


def message(kind: bytes, body: bytes) -> bytes:
    return kind + struct.pack("!i", len(body) + 4) + body


class Request(NamedTuple):
    sql: str
    # For the extended protocol: what follows the names in a Bind message, and the text in a Parse message.
    values: bytes | None = None
    types: bytes = NO_PARAMETERS

    def encode(self) -> bytes:
        text = self.sql.encode() + b"\0"
        if self.values is None:
            return message(b"Q", text)
        parse, bind = message(b"P", b"\0" + text + self.types), message(b"B", b"\0\0" + self.values)
        return parse + bind + message(b"E", bytes(5)) + message(b"S", b"")


class Counts(NamedTuple):
    # Rows of scans and entries of indexes.
    rows: int
    # Rows that are read from a table for the entries of an index.
    fetches: int
    # Calls of the store.
    calls: int


@dataclass
class Work:
    answer: Answer
    ms: float
    rows: int = 0
    fetches: int = 0
    calls: int = 0

    def __str__(self) -> str:
        others = "".join(f"{count} {name}, " for name in ("fetches", "calls") if (count := getattr(self, name)))
        return f"{self.rows} rows, {others}{self.ms:.1f} ms {self.answer.error}".strip()


def processor_clock(pid: int) -> Callable[[], float]:
    """Seconds that all threads of a process have run. Linux derives the id of this clock from the pid."""
    return partial(time.clock_gettime, ~pid << 3 | 2)


def is_ordered(sql: str) -> bool:
    count = 1
    while count:
        sql, count = re.subn(r"\([^()]*\)", "", sql)
    return "ORDER BY" in sql and "WITH TIES" not in sql


class Meter:
    def __init__(self, port: int, database: str) -> None:
        self.session = Session(port, database, "root")
        self.session.socket.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
        self.clock: Callable[[], float] = time.perf_counter
        # The counters after the last request, if they were read. Reading them costs more than most statements.
        self.latest: Counts | None = None

    def counters(self) -> Counts:
        raise NotImplementedError

    def send(self, request: Request) -> Answer:
        self.latest = None
        self.session.socket.sendall(request.encode())
        return self.session.answer()

    def run(self, requests: list[Request], undo: bool = True) -> tuple[Answer, float]:
        """The answers up to the first error, and their milliseconds."""
        whole, seconds = Answer(), 0.0
        for request in requests:
            began = self.clock()
            answer = self.send(request)
            seconds += self.clock() - began
            if answer.state != SUCCESS:
                whole = Answer(answer.state, [], answer.error)
                break
            whole.lines += answer.lines if is_ordered(request.sql) else sorted(answer.lines)
        if undo and self.session.in_block:
            self.session.require("ROLLBACK")
        return whole, seconds * 1000

    def measure(self, requests: list[Request], undo: bool = True) -> Work:
        before = self.latest or self.counters()
        answer, ms = self.run(requests, undo)
        # A failed block answers no query.
        is_failed = answer.state != SUCCESS and self.session.in_block
        self.latest = None if is_failed else self.counters()
        return Work(answer, ms, *(b - a for a, b in zip(before, self.latest or before)))

    def column(self, sql: str) -> list[str]:
        return column(self.session, sql)

    def plan(self, request: Request) -> list[str]:
        """Empty for a statement that has no plan."""
        return self.send(request._replace(sql=f"EXPLAIN (COSTS OFF) {request.sql}")).lines[:-1]


def column(session: Session, sql: str) -> list[str]:
    answer = session.run(sql)
    if answer.state != SUCCESS:
        raise OSError(f"{sql}: {answer}")
    return answer.lines[:-1]


class Postgres(Meter):
    # Each count has a part that the session has published, and one that it still holds. A search that an index answers
    # alone counts as a fetch, and so does a row of a sequential scan, which takes the place of fetches.
    COUNTS = """SELECT coalesce(sum(returned), 0), coalesce(sum(sought) + sum(returned) FILTER (WHERE is_table), 0)
                FROM (SELECT pg_stat_get_tuples_returned(oid) + pg_stat_get_xact_tuples_returned(oid) AS returned,
                             pg_stat_get_tuples_fetched(oid) + pg_stat_get_xact_tuples_fetched(oid)
                             + pg_stat_get_numscans(oid) + pg_stat_get_xact_numscans(oid) AS sought,
                             relkind = 'r' AS is_table
                      FROM pg_class WHERE oid >= 16384) AS relations"""

    def __init__(self, port: int, database: str) -> None:
        super().__init__(port, database)
        # Parallel workers publish their counts late.
        self.session.require("SET max_parallel_workers_per_gather = 0; SET jit = off; SET stats_fetch_consistency = none")

    def counters(self) -> Counts:
        rows, fetches = map(int, self.column(self.COUNTS)[0].split("|"))
        return Counts(rows, fetches, 0)


class Meridian(Meter):
    """The cluster has one node and no other client, because calls are counted by node."""

    ROWS = "SELECT coalesce(sum(seq_tup_read + coalesce(idx_tup_fetch, 0)), 0) FROM pg_stat_user_tables"
    # An Index Join without a filter returns each row that it fetches. For others, the entries of the next operator are
    # an upper bound: below a LIMIT they come in a page, whose length depends on the page cache. An Index Only
    # Intersection leaves nothing to fetch.
    JOINS = re.compile(r"Index Join on (.*)\n((?:(?! *->).*\n)*) *->  (?!Index Only Inter)(.*)")
    ACTUAL = re.compile(r"rows=(\d+) loops=(\d+)")
    CALLS = re.compile(rb"^meridian_local_calls_total (\d+)", re.MULTILINE)

    def __init__(self, port: int, database: str, http_port: int) -> None:
        super().__init__(port, database)
        # A statement is measured several times, and must run each time.
        self.session.require("SET result_cache = off")
        self.observer = Session(port, database, "root")
        self.http_port = http_port

    def counters(self) -> Counts:
        with closing(HTTPConnection("127.0.0.1", self.http_port)) as http:
            http.request("GET", "/metrics")
            (calls,) = self.CALLS.findall(http.getresponse().read())
        return Counts(int(column(self.observer, self.ROWS)[0]), 0, int(calls))

    def fetches(self, requests: list[Request]) -> int:
        """The statistics do not count fetches, so this runs the requests again, the last one under EXPLAIN.

        The result is 0 if that one has no plan.
        """
        *earlier, last = requests
        self.run(earlier, undo=False)
        plan = self.send(last._replace(sql=f"EXPLAIN (ANALYZE, COSTS OFF, TIMING OFF, NATIVE) {last.sql}"))
        if self.session.in_block:
            self.session.require("ROLLBACK")
        joins = self.JOINS.findall("\n".join(plan.lines))
        counted = " ".join(entries if details else own for own, details, entries in joins)
        return sum(int(rows) * int(loops) for rows, loops in self.ACTUAL.findall(counted))
