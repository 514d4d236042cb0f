"""The simple query protocol without TLS, so that the fixtures force no driver on an application."""

import io
import socket
import struct

HOST, USER = "127.0.0.1", "root"
PROTOCOL_3 = 3 << 16
TIMEOUT_SECONDS = 120

Row = tuple[str | None, ...]


class SqlError(Exception):
    """An error that the server has sent."""

    def __init__(self, sqlstate: str, message: str) -> None:
        super().__init__(f"{sqlstate}: {message}")
        self.sqlstate = sqlstate


def frame(kind: bytes, body: bytes) -> bytes:
    return kind + struct.pack("!i", len(body) + 4) + body


def read(stream: io.BufferedIOBase, length: int) -> bytes:
    data = stream.read(length)
    if len(data) < length:
        raise ConnectionError("the node has closed the connection")
    return data


def decode_row(body: bytes) -> Row:
    fields, values = io.BytesIO(body), []
    for _ in range(*struct.unpack("!h", fields.read(2))):
        (length,) = struct.unpack("!i", fields.read(4))
        values.append(None if length < 0 else fields.read(length).decode())
    return tuple(values)


def read_answer(connection: socket.socket, stream: io.BufferedIOBase) -> list[Row]:
    rows: list[Row] = []
    while True:
        kind, length = struct.unpack("!ci", read(stream, 5))
        body = read(stream, length - 4)
        match kind:
            case b"T":  # RowDescription
                rows = []
            case b"D":  # DataRow
                rows.append(decode_row(body))
            case b"G":  # CopyInResponse
                connection.sendall(frame(b"f", b"it needs a driver\0"))
            case b"E":  # ErrorResponse
                fields = {field[:1]: field[1:] for field in body.decode(errors="replace").split("\0")}
                raise SqlError(fields["C"], fields["M"])
            case b"Z":  # ReadyForQuery
                return rows


def query(port: int, database: str, text: str) -> list[Row]:
    """Runs statements in a new session, and returns the rows of the last query."""
    login = f"user\0{USER}\0database\0{database}\0client_encoding\0UTF8\0\0"
    with socket.create_connection((HOST, port), TIMEOUT_SECONDS) as connection, connection.makefile("rb") as stream:
        connection.sendall(frame(b"", struct.pack("!i", PROTOCOL_3) + login.encode()))
        read_answer(connection, stream)
        connection.sendall(frame(b"Q", text.encode() + b"\0"))
        rows = read_answer(connection, stream)
        connection.sendall(frame(b"X", b""))
        return rows
