"""relay.py SECONDS FROM:TO...: passes connections between loopback ports, and delays each direction by SECONDS."""

import asyncio
import contextlib
import functools
import sys

# Reading at most once in this time keeps the relay's own load from growing with the number of small messages.
GATHER = 0.002


async def carry(delay: float, reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
    def deliver(data: bytes) -> None:
        if not writer.is_closing():
            writer.write(data)

    with contextlib.suppress(OSError):
        while data := await reader.read(1 << 22):
            asyncio.get_running_loop().call_later(delay, deliver, data)
            await writer.drain()
            await asyncio.sleep(GATHER)
    await asyncio.sleep(delay)
    writer.close()


async def accept(delay: float, port: int, reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
    try:
        far_reader, far_writer = await asyncio.open_connection("127.0.0.1", port)
    except OSError:
        writer.close()
        return
    await asyncio.gather(carry(delay, reader, far_writer), carry(delay, far_reader, writer))


async def main(delay: str, *routes: str) -> None:
    servers = []
    for route in routes:
        listen, target = map(int, route.split(":"))
        servers.append(await asyncio.start_server(functools.partial(accept, float(delay), target), "127.0.0.1", listen))
    await asyncio.gather(*(server.serve_forever() for server in servers))


if __name__ == "__main__":
    asyncio.run(main(*sys.argv[1:]))
