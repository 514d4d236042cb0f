"""Runs statements on one server, and measures their work."""

import re
import socket
import struct
import time
from contextlib import closing
from dataclasses import dataclass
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


@dataclass
class Work:
    answer: Answer
    rows: int
    calls: int
    ms: float

    def __str__(self) -> str:
        calls = f", {self.calls} calls" if self.calls else ""
        return f"{self.rows} rows{calls}, {self.ms:.1f} ms {self.answer.error}".strip()


def is_ordered(sql: str) -> bool:
    count = 1
    while count:
        sql, count = re.subn(r"\([^()]*\)", "", sql)
    return "ORDER BY" in sql and "WITH TIES" not in sql


class Meter:
    def __init__(self, port: int, database: str) -> None:
        self.session = Session(port, database, "root")
        self.session.socket.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)

    def counters(self) -> tuple[int, int]:
        """The rows read and the calls of the store so far."""
        raise NotImplementedError

    def send(self, request: Request) -> Answer:
        self.session.socket.sendall(request.encode())
        return self.session.answer()

    def run(self, requests: list[Request], undo: bool = True) -> tuple[Answer, float]:
        """The answers up to the first error, and their milliseconds."""
        whole, seconds = Answer(), 0.0
        for request in requests:
            began = time.perf_counter()
            answer = self.send(request)
            seconds += time.perf_counter() - began
            if answer.state != SUCCESS:
                whole = Answer(answer.state, [], answer.error)
                break
            whole.lines += answer.lines if is_ordered(request.sql) else sorted(answer.lines)
        if undo and self.session.in_block:
            self.session.require("ROLLBACK")
        return whole, seconds * 1000

    def measure(self, requests: list[Request], undo: bool = True) -> Work:
        rows, calls = self.counters()
        answer, ms = self.run(requests, undo)
        # A failed block answers no query.
        is_failed = answer.state != SUCCESS and self.session.in_block
        rows_after, calls_after = (rows, calls) if is_failed else self.counters()
        return Work(answer, rows_after - rows, calls_after - calls, ms)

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
    # Rows of sequential scans and entries of indexes: those that the session has published, and those that it still holds.
    ROWS = """SELECT coalesce(sum(pg_stat_get_tuples_returned(oid) + pg_stat_get_xact_tuples_returned(oid)), 0)
              FROM pg_class WHERE oid >= 16384"""

    def __init__(self, port: int, database: str) -> None:
        super().__init__(port, database)
        # Parallel workers publish their counts late.
        self.session.require("SET max_parallel_workers_per_gather = 0; SET jit = off; SET stats_fetch_consistency = none")

    def counters(self) -> tuple[int, int]:
        return int(self.column(self.ROWS)[0]), 0


class Meridian(Meter):
    """The cluster has one node and no other client, because calls are counted by node."""

    ROWS = "SELECT coalesce(sum(seq_tup_read + coalesce(idx_tup_fetch, 0)), 0) FROM pg_stat_user_tables"
    CALLS = re.compile(rb"^meridian_local_calls_total (\d+)", re.MULTILINE)

    def __init__(self, port: int, database: str, http_port: int) -> None:
        super().__init__(port, database)
        # A statement is measured several times, and must run each time.
        self.session.require("SET result_cache = off")
        self.observer = Session(port, database, "root")
        self.http_port = http_port

    def counters(self) -> tuple[int, int]:
        with closing(HTTPConnection("127.0.0.1", self.http_port)) as http:
            http.request("GET", "/metrics")
            (calls,) = self.CALLS.findall(http.getresponse().read())
        return int(column(self.observer, self.ROWS)[0]), int(calls)
