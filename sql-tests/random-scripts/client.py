"""A client of PostgreSQL's simple query protocol. Unlike psql, it tells rows, tags and errors apart."""

import socket
import struct
from collections.abc import Iterator
from contextlib import closing, contextmanager
from dataclasses import dataclass, field
from typing import NamedTuple

SUCCESS = "00000"
FAIL = "SELECT 1 / 0"
ANSWER_SECONDS = 120
PROTOCOL_3 = 3 << 16
DATABASE = "random_script"
ROLES = ["rs_ann", "rs_bob", "rs_cat", "rs_staff"]


class Server(NamedTuple):
    port: int
    database: str


@dataclass
class Answer:
    state: str = SUCCESS
    # Rows and tags, behind the warnings of RAISE.
    lines: list[str] = field(default_factory=list)
    error: str = ""
    columns: int = field(default=0, compare=False)
    # The SQLSTATEs of warnings.
    warnings: list[str] = field(default_factory=list, compare=False)

    def __str__(self) -> str:
        return f"{self.state} {self.error} {self.lines}"


def row(body: bytes) -> Iterator[str]:
    at = 2
    while at < len(body):
        (length,) = struct.unpack_from("!i", body, at)
        yield "NULL" if length < 0 else body[at + 4 : at + 4 + length].decode(errors="replace")
        at += 4 + max(length, 0)


class Session:
    """Methods raise OSError if the connection is lost, or the server stays silent."""

    def __init__(self, port: int, database: str, user: str, options: str = "") -> None:
        self.socket = socket.create_connection(("127.0.0.1", port), ANSWER_SECONDS)
        self.port = port
        self.input = self.socket.makefile("rb")
        self.in_block = False
        startup = f"user\0{user}\0database\0{database}\0timezone\0UTC\0options\0{options}\0\0".encode()
        self.socket.sendall(struct.pack("!ii", len(startup) + 8, PROTOCOL_3) + startup)
        self.login = self.answer(is_login=True)

    def close(self) -> None:
        self.input.close()
        self.socket.close()

    def run(self, sql: str) -> Answer:
        if self.login.state != SUCCESS:
            return self.login
        text = sql.encode() + b"\0"
        self.socket.sendall(b"Q" + struct.pack("!i", len(text) + 4) + text)
        try:
            return self.answer()
        except OSError as error:
            error.add_note(f"port {self.port}: {sql}")
            raise

    def require(self, sql: str) -> None:
        answer = self.run(sql)
        if answer.state != SUCCESS:
            raise OSError(f"{sql}: {answer}")

    def run_and_roll_back(self, sql: str) -> Answer:
        self.require("BEGIN")
        answer = self.run(sql)
        self.require("ROLLBACK")
        return answer

    def answer(self, is_login: bool = False) -> Answer:
        answer = Answer()
        while len(head := self.input.read(5)) == 5:
            kind, body = head[:1], self.input.read(int.from_bytes(head[1:], "big") - 4)
            if kind == b"Z":
                self.in_block = body != b"I"
                return answer
            if kind == b"D":
                answer.lines.append("|".join(row(body)))
            elif kind == b"T":
                answer.columns = int.from_bytes(body[:2], "big")
            elif kind == b"G":
                # COPY FROM STDIN gets no rows.
                self.socket.sendall(b"c" + struct.pack("!i", 4))
            elif kind in b"Cd":
                answer.lines.append(body[:-1].decode(errors="replace"))
            elif kind in b"EN":
                fields = {part[0]: part[1:] for part in body.decode(errors="replace").split("\0") if part}
                if kind == b"E":
                    answer.state, answer.error = fields["C"], " ".join(fields[f] for f in "MDH" if f in fields)
                    if is_login:
                        return answer
                elif fields["M"].startswith("told "):
                    answer.lines.insert(0, fields["M"])
                elif fields["S"] == "WARNING":
                    answer.warnings.append(fields["C"])
        raise ConnectionError(f"the connection is lost {answer.error}")


class Sessions(dict[str, Session]):
    """The sessions of a script, by a user's name and the options of its connection."""

    def __init__(self, port: int) -> None:
        self.port = port

    def __missing__(self, login: str) -> Session:
        self[login] = Session(self.port, DATABASE, *login.split(" ", 1))
        return self[login]


@contextmanager
def scratch_database(server: Server) -> Iterator[Sessions]:
    with closing(Session(server.port, server.database, "root")) as admin:
        admin.require(f"CREATE DATABASE {DATABASE} TEMPLATE template0")
        for role in ROLES:
            admin.require(f"CREATE USER {role}")
        sessions = Sessions(server.port)
        yield sessions
        for session in sessions.values():
            session.close()
        admin.require(f"DROP DATABASE {DATABASE} WITH (FORCE)")
        admin.require(f"DROP ROLE {', '.join(ROLES)}")
