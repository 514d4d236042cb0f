"""Relays PostgreSQL's protocol, and prints each error with the newest statement of its connection.

usage: relay.py LOOPBACK_PORT SERVER_HOST SERVER_PORT [RECORD]

RECORD gets a line of JSON for each transaction when it ends, for `differential work --replay`.
"""
import asyncio
import json
import sys

# SSLRequest and GSSENCRequest, which the relay declines because it has to read the messages.
ENCRYPTION_REQUESTS = (80877103, 80877104)
RECORD = open(sys.argv[4], "a", buffering=1) if sys.argv[4:] else None


def number(data):
    return int.from_bytes(data, "big")


class Conversation:
    def __init__(self, startup: bytes):
        words = startup[8:].decode(errors="replace").split("\0")
        self.database = dict(zip(words[::2], words[1::2])).get("database")
        self.transaction: list[tuple[str, str | None, str]] = []
        self.prepared = {}
        self.statement = b""

    def from_client(self, kind, body):
        fields = body.split(b"\0", 2)
        if kind == "Q":
            self.statement = fields[0]
            self.note(None, "")
        elif kind == "P":
            self.statement, _ = self.prepared[fields[0]] = fields[1:]
        elif kind == "B":
            self.statement, types = self.prepared.get(fields[1], (b"", b""))
            self.note(fields[2].hex(), types.hex())

    def note(self, values: str | None, types: str) -> None:
        if RECORD:
            self.transaction.append((self.statement.decode(errors="replace"), values, types))

    def from_server(self, kind, body):
        if (kind, body) == ("Z", b"I") and self.transaction:
            print(json.dumps([self.database, self.transaction]), file=RECORD)
            self.transaction.clear()
        elif kind == "E":
            fields = {field[:1]: field[1:] for field in body.split(b"\0")}
            columns = (fields[b"C"] + b" " + fields[b"M"], self.statement)
            print(*(" ".join(text.decode(errors="replace").split()) for text in columns), sep="\t", flush=True)


async def forward(reader, writer, observe):
    pending = bytearray()
    while data := await reader.read(1 << 16):
        pending += data
        while len(pending) >= 5 and len(pending) >= (end := 1 + number(pending[1:5])):
            observe(chr(pending[0]), bytes(pending[5:end]))
            del pending[:end]
        writer.write(data)
        await writer.drain()


async def startup_message(reader, writer):
    while True:
        length = await reader.readexactly(4)
        body = await reader.readexactly(number(length) - 4)
        if number(body[:4]) not in ENCRYPTION_REQUESTS:
            return length + body
        writer.write(b"N")


async def relay(from_client, to_client):
    try:
        startup = await startup_message(from_client, to_client)
        from_server, to_server = await asyncio.open_connection(sys.argv[2], sys.argv[3])
    except (OSError, asyncio.IncompleteReadError):
        return to_client.close()
    to_server.write(startup)
    conversation = Conversation(startup)
    directions = [
        asyncio.create_task(forward(from_client, to_server, conversation.from_client)),
        asyncio.create_task(forward(from_server, to_client, conversation.from_server)),
    ]
    await asyncio.wait(directions, return_when=asyncio.FIRST_COMPLETED)
    to_client.close()
    to_server.close()
    await asyncio.gather(*directions, return_exceptions=True)


async def main():
    server = await asyncio.start_server(relay, "127.0.0.1", sys.argv[1])
    await server.serve_forever()


asyncio.run(main())
