"""The application: writers that own their keys, and transfers that contend for a few accounts."""

import itertools
from collections.abc import Callable, Iterator
from concurrent.futures import Future, ThreadPoolExecutor
from contextlib import closing, suppress
from random import Random
from threading import Event

import psycopg
from cluster import OWNER, Database
from faults import IN_DOUBT, REFUSALS, Fault, described, sqlstate
from pairs.pair import until
from replay import Outcome, Transaction, answer_of
from shop import ACCOUNTS, LEVELS, WRITES
from world import World

NAMES = itertools.count()
TRANSFERRERS = 3
DEFAULT_LEVEL = "default_transaction_isolation"
BALANCE = "SELECT balance FROM books.accounts WHERE id = #"
# The ways in which applications read a balance that they will write back, with the levels at which each is safe.
LOCKINGS = [
    ([f"{BALANCE} FOR UPDATE"], LEVELS),
    (["SELECT FROM books.accounts WHERE id = # FOR UPDATE", BALANCE], LEVELS),
    (["SELECT FROM books.accounts WHERE id = # FOR NO KEY UPDATE", BALANCE], LEVELS),
    (["UPDATE books.accounts SET balance = balance WHERE id = #", BALANCE], LEVELS),
    (["LOCK books.accounts IN EXCLUSIVE MODE", BALANCE], LEVELS),
    ([f"{BALANCE} FOR SHARE"], LEVELS),
    ([BALANCE], LEVELS[1:]),
]
# This way is safe only if all clients take it.
ADVISORY = [(["SELECT pg_advisory_xact_lock(#)", BALANCE], LEVELS[:1])]


class Clients:
    """They run from their creation until `stop`."""

    def __init__(self, world: World, is_calm: bool) -> None:
        self.world, self.is_calm, self.stopped = world, is_calm, Event()
        # A standby refuses advisory locks, and a round that explains 25006 may leave its clients at one.
        self.lockings = ADVISORY if world.random.random() < 0.1 and "25006" not in world.errors else LOCKINGS
        if set(world.cluster.binaries) != {world.cluster.binary}:
            # Release 0.5 can lose an update that rests on a second read under a lock.
            self.lockings = [LOCKINGS[0], LOCKINGS[-1]]
        self.writes = [*WRITES, *(write for each in world.features.values() for write in each.writes)]
        works = [*(self.writer(*each) for each in enumerate(world.plan.levels)), *[self.transfer] * TRANSFERRERS]
        self.done = [0] * len(works)
        self.pool = ThreadPoolExecutor(len(works))
        self.running: list[Future[None]] = [
            self.pool.submit(self.repeat, number, work, Random(world.random.random()))
            for number, work in enumerate(works)
        ]

    def await_progress(self, transactions: int) -> None:
        goals = [done + transactions for done in self.done]

        def has_gone_on() -> bool:
            has_failed = any(each.done() for each in self.running)
            return has_failed or all(done >= goal for done, goal in zip(self.done, goals, strict=True))

        until("the clients go on", has_gone_on)

    def stop(self) -> None:
        self.stopped.set()
        self.pool.shutdown()
        for each in self.running:
            each.result()

    def repeat(self, number: int, work: Callable[[Database, Random], None], random: Random) -> None:
        while not self.stopped.wait(0.05):
            try:
                with closing(self.world.cluster.connect(OWNER)) as db:
                    self.world.prepare(db)
                    # The pauses grow, so that a long round has not many more transactions than a short one.
                    while not self.stopped.wait(random.random() * min(1, 0.002 * self.done[number] ** 2)):
                        work(db, random)
                        self.done[number] += 1
            except psycopg.Error as error:
                self.world.tolerate(error, "client")

    def transfer(self, db: Database, random: Random) -> None:
        accounts, amount = random.sample(range(1, ACCOUNTS + 1), 2), random.randint(1, 99)
        locking, levels = random.choice(self.lockings)
        # Most applications keep PostgreSQL's default level, which is the weakest.
        db.execute(f"BEGIN ISOLATION LEVEL {random.choice([levels[0], *levels])}")
        balances = [[db.execute(text.replace("#", str(n))) for text in locking][-1].fetchall() for n in accounts]
        for account, [(balance,)], change in zip(accounts, balances, [-amount, amount], strict=True):
            db.execute(f"UPDATE books.accounts SET balance = {balance + change} WHERE id = {account}")
        db.execute("COMMIT")

    def writer(self, owner: int, level: str) -> Callable[[Database, Random], None]:
        def statements(random: Random) -> Iterator[str]:
            for template in random.choices(self.writes, k=random.randint(1, 3)):
                yield from self.world.shop.spell(template, random, owner=owner).text.split("; ")

        return lambda db, random: self.write(db, level, list(statements(random)))

    def write(self, db: Database, level: str, texts: list[str]) -> None:
        name, transaction = f"write {next(NAMES)}", Transaction(OWNER)
        # A lone statement takes other paths than a block. It has no ledger row, so it avoids rounds with an event.
        is_block = len(texts) > 1 or not self.is_calm
        texts += [f"INSERT INTO books.ledger VALUES ('{name}', true)"] * is_block
        has_ended = False
        try:
            db.execute(f"BEGIN ISOLATION LEVEL {level}" if is_block else f"SET {DEFAULT_LEVEL} = '{level}'")
            for text in texts:
                transaction.statements.append((text, None))
                transaction.statements[-1] = text, answer_of(db.execute(text))
            if is_block:
                db.execute("COMMIT")
            has_ended = True
            if not (transaction.statements[-1][1] or "").endswith(" 0"):
                transaction.timestamp = str(db.execute("SHOW commit_timestamp").fetchall()[0][0])
        except psycopg.Error as error:
            with suppress(psycopg.Error):
                db.execute("ROLLBACK")
            if sqlstate(error).startswith(REFUSALS):
                transaction.outcome, transaction.error = Outcome.REFUSED, described(error)
            elif not has_ended:
                self.world.tolerate(error, "write")
                if not sqlstate(error).startswith(IN_DOUBT) or (is_block and not self.has_committed(name)):
                    raise
                if not is_block:
                    transaction.outcome = Outcome.UNKNOWN
                elif len(transaction.statements) < len(texts):
                    raise Fault("ledger", f"{name} has a row that it never wrote") from error
        self.world.record(transaction)

    def has_committed(self, name: str) -> bool:
        """Takes the transaction's place in the ledger if that is free, so that it cannot commit later."""
        claim = f"INSERT INTO books.ledger AS old VALUES ('{name}', false) ON CONFLICT (name) DO UPDATE"
        return bool(self.world.ask(f"{claim} SET has_committed = old.has_committed RETURNING has_committed")[0][0])
