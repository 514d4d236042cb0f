"""Sessions that go through a migration statement by statement, in a database of their own.

The replay of the shop orders whole transactions by their timestamps. Here a writer is open across a change, and its
statements may or must come before a change that has committed earlier. So each feature lists the orders that it allows.
"""

import itertools
import threading
from collections import Counter
from collections.abc import Iterable, Iterator
from contextlib import contextmanager
from dataclasses import dataclass, field

import copies
import psycopg
from cluster import Database, connect
from faults import State, difference
from replay import ORDERS_MAX
from shop import OURS, SCHEMA
from world import VERSION, World

STEPS = "steps"
# They spare no node or no job, hold back the newest SQL, or move the sessions to another site.
EXCLUDES = ["power", "cancel", "upgrade", "switch", "subscribers", "regions"]
TABLES = f"SELECT relname FROM pg_class WHERE {OURS} AND relkind = 'r'"
# Orders all sending and answering, which is all that is known of the order within a transaction.
CLOCK = itertools.count()
SUCCESS, LOST = "00000", "08006"


@dataclass
class Statement:
    text: str
    sent: int = field(default_factory=lambda: next(CLOCK))
    answered: int | None = None
    state: str = ""
    # The command tag, or the error's message.
    answer: str = ""
    constraint: str | None = None


@dataclass
class Transaction:
    name: str
    statements: list[Statement] = field(default_factory=list)
    is_committed: bool = False
    # Unknown if the answer to COMMIT was lost.
    timestamp: str | None = None


class Session:
    def __init__(self, world: World, node: int) -> None:
        self.db = world.cluster.connect(database=STEPS, node=node)
        self.notices: list[str] = []
        self.db.add_notice_handler(lambda notice: self.notices.append(notice.message_primary or ""))
        self.transactions: list[Transaction] = []
        self.running: threading.Thread | None = None

    def is_busy(self, seconds: float = 0) -> bool:
        if self.running:
            self.running.join(seconds)
        return self.running is not None and self.running.is_alive()

    def is_in_block(self) -> bool:
        return self.db.info.transaction_status.name in ("INTRANS", "INERROR")

    def has_failed(self) -> bool:
        return bool(self.db.info.transaction_status.name == "INERROR")

    def send(self, text: str) -> None:
        """Adds the statement to the last transaction, and does not wait for the answer."""
        statement = Statement(text)
        self.transactions[-1].statements.append(statement)
        self.running = threading.Thread(target=self.run, args=(self.transactions[-1], statement))
        self.running.start()

    def run(self, transaction: Transaction, statement: Statement) -> None:
        try:
            statement.answer, statement.state = self.db.execute(statement.text).statusmessage or "", SUCCESS
            statement.answered = next(CLOCK)
            has_no_effect = statement.answer.startswith(("ROLLBACK", "SELECT")) or statement.answer.endswith(" 0")
            if not self.is_in_block() and not has_no_effect:
                transaction.is_committed = True
                transaction.timestamp = str(self.db.execute("SHOW commit_timestamp").fetchall()[0][0])
        except psycopg.Error as error:
            if statement.answered is None:
                statement.state, statement.answer = error.sqlstate or LOST, " ".join(str(error).split())
                statement.constraint, statement.answered = error.diag.constraint_name, next(CLOCK)


@contextmanager
def new_databases(world: World) -> Iterator[Database]:
    """Makes the database STEPS, and yields PostgreSQL's counterpart."""
    world.ask(f"DROP DATABASE IF EXISTS {STEPS} WITH (FORCE)")
    world.ask(f"CREATE DATABASE {STEPS}", "42P04")
    world.ask(f"ALTER DATABASE {STEPS} SET meridian.postgres_version = {VERSION}")
    with world.second_postgres() as port, connect(port, database="postgres") as oracle:
        yield oracle


def reset(db: Database, schema: str) -> None:
    db.execute(f"DROP SCHEMA public CASCADE; CREATE SCHEMA public; {schema}")


def schema_of(db: Database) -> Counter[str]:
    return copies.lines(db, SCHEMA)


def state_of(db: Database) -> State:
    state = {"schema": schema_of(db)}
    for table in copies.lines(db, TABLES):
        state[table] = copies.rows(db, table)
        state[f"numbers in {table}"] = copies.lines(db, f"SELECT count(DISTINCT to_jsonb(r) -> 'drawn') FROM {table} r")
    return state


def effective(transaction: Transaction) -> list[Statement]:
    """The writes and changes that no ROLLBACK TO has undone, without those of families, which PostgreSQL lacks."""
    kept: list[Statement] = []
    savepoint = 0
    for each in transaction.statements:
        if each.text.startswith("SAVEPOINT"):
            savepoint = len(kept)
        elif each.text.startswith("ROLLBACK TO"):
            del kept[savepoint:]
        elif each.state == SUCCESS and not each.text.startswith(("BEGIN", "COMMIT", "SELECT")):
            kept += [each] * ("INTERLEAVE" not in each.text)
    return kept


# Transactions, each with its statements.
Order = list[list[Statement]]


def misfit(world: World, oracle: Database, schema: str, orders: Iterable[Order]) -> str:
    """Empty if PostgreSQL answers and ends like Meridian in one of the orders. Otherwise, why the first fails."""

    def present(db: Database) -> State:
        copies.check_indexes(db, list(copies.lines(db, TABLES)))
        return state_of(db)

    def attempt(order: Order) -> str:
        reset(oracle, schema)
        try:
            for statements in filter(None, order):
                with oracle.transaction():
                    for each in statements:
                        if (tag := oracle.execute(each.text).statusmessage) != each.answer:
                            return f"{each.text} answers {each.answer}, but {tag} on PostgreSQL"
        except psycopg.Error as error:
            return f"PostgreSQL says {error}"
        return difference(state_of(oracle), ours)

    ours, first = world.patiently(STEPS, present, STEPS), ""
    for found in map(attempt, itertools.islice(orders, ORDERS_MAX)):
        if not found:
            return ""
        first = first or found
    return first or "real time allows no order"


def note_history(world: World, sessions: Iterable[Session]) -> None:
    sent = [(each, owner) for session in sessions for owner in session.transactions for each in owner.statements]
    for each, owner in sorted(sent, key=lambda pair: pair[0].sent):
        world.note(f"  {each.sent}..{each.answered} {owner.name} at {owner.timestamp}: {each.text} -> {each.answer}")
