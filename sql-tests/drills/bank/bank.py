"""The clients of drills/drivers for asyncpg and psycopg. Arguments: the driver, the port and the number of rounds."""

import asyncio
import sys

import asyncpg
import psycopg

DEPOSIT = "UPDATE account SET balance = balance + 1 WHERE number = %s RETURNING balance"
MOVE = "UPDATE account SET balance = balance + %s, moves = moves + 1 WHERE number = %s"
ALL = "SELECT id FROM account ORDER BY id"


class Asyncpg:
    async def connect(self, url: str) -> None:
        self.db = await asyncpg.connect(url)

    async def lone(self, number: int) -> None:
        await self.db.fetchval(DEPOSIT % "$1", number)

    async def batch(self, number: int) -> None:
        await self.db.executemany(MOVE % ("$1", "$2"), [(-5, number), (5, number + 1)])

    async def cursor(self, number: int) -> None:
        async with self.db.transaction():
            rows = await self.db.cursor(ALL)
            first = await rows.fetch(3)
            await self.db.execute(MOVE % ("$1", "$2"), 0, number)
            assert len(first + await rows.fetch(20)) == 10


class Psycopg:
    async def connect(self, url: str) -> None:
        self.db = await psycopg.AsyncConnection.connect(url, autocommit=True)

    async def lone(self, number: int) -> None:
        async with self.db.pipeline():
            rows = await self.db.execute(DEPOSIT, [number])
        # A client that reads its row before the Sync has an open transaction, which can fail as a block can.
        await rows.fetchone()

    async def batch(self, number: int) -> None:
        async with self.db.pipeline():
            await self.db.execute(MOVE, [-5, number])
            await self.db.execute(MOVE, [5, number + 1])

    async def cursor(self, number: int) -> None:
        async with self.db.transaction(), self.db.cursor("accounts") as rows:
            await rows.execute(ALL)
            first = await rows.fetchmany(3)
            await self.db.execute(MOVE, [0, number])
            assert len(first + await rows.fetchall()) == 10


def sqlstate(error: BaseException | None) -> str | None:
    """Finds the server's error, which psycopg may cover with one of its own at the end of a pipeline."""
    return None if error is None else getattr(error, "sqlstate", None) or sqlstate(error.__context__)


async def main(driver: str, port: str, rounds: str) -> None:
    client: Asyncpg | Psycopg = Asyncpg() if driver == "asyncpg" else Psycopg()
    url = f"postgresql://root@127.0.0.1:{port}/defaultdb"
    await client.connect(url)
    await client.db.execute("CALL await_others()")
    for turn in range(int(rounds)):
        for work in (client.lone, client.batch, client.cursor):
            try:
                await work(turn % 3)
                print(work.__name__, "ok")
            except (asyncpg.PostgresError, psycopg.Error) as error:
                print(work.__name__, sqlstate(error))
                # After an error, psycopg 3.1 may fail to leave pipeline mode.
                await client.db.close()
                await client.connect(url)


asyncio.run(main(*sys.argv[1:]))
