"""Messages of PostgreSQL's protocol, and a session at a node."""

import socket
import struct
from dataclasses import dataclass
from typing import NamedTuple

INTERNAL_ERROR = "XX000"
PROTOCOL_3 = struct.pack("!i", 3 << 16)
# A node that is silent for so long hangs. The unoptimised build needs minutes for some records.
ANSWER_SECONDS = 600


class Message(NamedTuple):
    # Empty for the first message of a client.
    kind: bytes
    body: bytes


class Error(NamedTuple):
    state: str
    message: str

    def __str__(self) -> str:
        return f"{self.state}: {self.message}"

    @staticmethod
    def of(body: bytes) -> "Error":
        fields = {part[0]: part[1:] for part in body.decode(errors="replace").split("\0") if part}
        return Error(fields["C"], fields["M"])


class Fault(Exception):
    """A statement of a variant's own has failed, or has shown something wrong."""


@dataclass
class Reply:
    """The messages before ReadyForQuery."""

    messages: list[Message]

    @staticmethod
    def failure(state: str, message: str) -> "Reply":
        return Reply([Message(b"E", f"SERROR\0C{state}\0M{message}\0\0".encode())])

    def of_kind(self, kind: bytes) -> list[Message]:
        return [message for message in self.messages if message.kind == kind]

    @property
    def error(self) -> Error | None:
        return next((Error.of(message.body) for message in self.of_kind(b"E")), None)

    @property
    def rows(self) -> list[list[str]]:
        """NULL reads as an empty text."""
        rows = []
        for _, body in self.of_kind(b"D"):
            row, at = [], 2
            while at < len(body):
                length = max(struct.unpack_from("!i", body, at)[0], 0)
                row.append(body[at + 4 : at + 4 + length].decode(errors="replace"))
                at += 4 + length
            rows.append(row)
        return rows

    @property
    def types(self) -> list[int]:
        """The oids of the columns' types."""
        oids = []
        for _, body in self.of_kind(b"T")[:1]:
            at = 2
            while at < len(body):
                at = body.index(b"\0", at) + 1
                oids.append(struct.unpack_from("!I", body, at + 6)[0])
                at += 18
        return oids


class Wire:
    """Methods raise OSError if the connection is lost."""

    def __init__(self, connection: socket.socket) -> None:
        connection.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
        self.socket, self.unread = connection, bytearray()

    def take(self, length: int) -> bytes:
        while len(self.unread) < length:
            if not (more := self.socket.recv(1 << 16)):
                raise ConnectionError("the connection is lost")
            self.unread += more
        taken = bytes(self.unread[:length])
        del self.unread[:length]
        return taken

    def read(self, is_first: bool = False) -> Message:
        kind = b"" if is_first else self.take(1)
        return Message(kind, self.take(int.from_bytes(self.take(4), "big") - 4))

    def write(self, *messages: Message) -> None:
        self.socket.sendall(b"".join(kind + struct.pack("!i", len(body) + 4) + body for kind, body in messages))

    def close(self) -> None:
        self.socket.close()


class Session(Wire):
    def __init__(self, port: int) -> None:
        super().__init__(socket.create_connection(("127.0.0.1", port), ANSWER_SECONDS))
        self.port = port
        # As in ReadyForQuery.
        self.status = b"I"

    @staticmethod
    def of_root(port: int, database: str = "defaultdb") -> "Session":
        session = Session(port)
        session.log_in(Message(b"", PROTOCOL_3 + f"user\0root\0database\0{database}\0\0".encode()))
        return session

    def log_in(self, startup: Message) -> None:
        self.write(startup)
        self.reply()

    def reply(self) -> Reply:
        messages = []
        while (message := self.read()).kind != b"Z":
            messages.append(message)
        self.status = message.body
        return Reply(messages)

    def ask(self, sql: str) -> Reply:
        self.write(Message(b"Q", sql.encode(errors="surrogateescape") + b"\0"))
        return self.reply()

    def describe(self, sql: str) -> Reply:
        parse = Message(b"P", b"\0" + sql.encode(errors="surrogateescape") + b"\0\0\0")
        self.write(parse, Message(b"D", b"S\0"), Message(b"S", b""))
        return self.reply()

    def require(self, sql: str) -> list[list[str]]:
        reply = self.ask(sql)
        if reply.error:
            raise Fault(f"{reply.error}\n[variant] {sql}")
        return reply.rows

    def attempt(self, sql: str) -> bool:
        """Runs a statement that the server may refuse, though not with an internal error."""
        error = self.ask(sql).error
        if error and error.state.startswith("XX"):
            raise Fault(f"{error}\n[variant] {sql}")
        return not error
