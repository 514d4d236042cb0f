"""A session that sends the statements of its transactions one by one, each of which may wait."""

import threading
from collections.abc import Callable
from dataclasses import dataclass, field
from random import Random

import psycopg
import works
from works import Rows, Work

SUCCESS, SERIALIZATION, DEADLOCK = "00000", "40001", "40P01"


@dataclass
class Statement:
    session: int
    text: str
    # Empty while it runs.
    state: str = ""
    rows: Rows = field(default_factory=list)
    message: str = ""

    def __str__(self) -> str:
        text = "(all rows)" if self.text == works.ROWS else " ".join(self.text.split())[:150]
        return f"{self.session}: {text} -> {self.state or 'waits'} {self.message or str(self.rows)[:100]}"


class Refused(Exception):
    """Ends the transaction of a statement that has failed."""


class Client:
    def __init__(self, number: int, url: str) -> None:
        self.number = number
        self.db = psycopg.connect(url, autocommit=True, prepare_threshold=None)
        self.db.execute("SET statement_timeout = '60s'")
        self.pid = self.db.execute("SELECT pg_backend_pid()").fetchall()[0][0]
        self.running: threading.Thread | None = None
        self.next: str | None = None
        self.committed: list[str] = []
        self.has_savepoint = False
        # The transaction has failed under a savepoint. Only PostgreSQL then releases the locks taken since.
        self.keeps_locks = False

    def begin(self, seed: int, choices: list[Callable[[Random, str], Work]]) -> None:
        self.db.execute("SET app.payments = ''")
        self.committed = []
        self.script = self.transactions(seed, choices)
        self.next = next(self.script)

    def transactions(self, seed: int, choices: list[Callable[[Random, str], Work]]) -> Work:
        for turn in range(2):
            name = f"{self.number}.{turn}"
            try:
                yield from works.transaction(Random(f"{seed} {name}"), name, choices)
                self.committed += [name] if self.next == "COMMIT" else []
            except Refused:
                yield "ROLLBACK"
            # A count that a retry has doubled would outlast this single release.
            yield "SELECT pg_advisory_unlock(1)"
            yield works.SESSION_STATE

    def is_busy(self, seconds: float = 0) -> bool:
        if self.running:
            self.running.join(seconds)
        return self.running is not None and self.running.is_alive()

    def can_send(self) -> bool:
        return not self.is_busy() and self.next is not None

    def send(self) -> Statement:
        """Does not wait for the answer."""
        assert self.next is not None
        statement = Statement(self.number, self.next)
        self.running = threading.Thread(target=self.run, args=(statement,))
        self.running.start()
        return statement

    def run(self, statement: Statement) -> None:
        try:
            cursor = self.db.execute(statement.text)
            statement.rows = sorted(cursor.fetchall(), key=str) if cursor.description else []
            statement.state = SUCCESS
        except psycopg.Error as error:
            statement.state, statement.message = error.sqlstate or "08006", " ".join(str(error).split())
        has_ended = statement.text in ("COMMIT", "ROLLBACK")
        self.has_savepoint = statement.text.startswith("SAVEPOINT") or (self.has_savepoint and not has_ended)
        self.keeps_locks = self.has_savepoint and statement.state != SUCCESS
        try:
            self.next = self.script.send(statement.rows) if statement.state == SUCCESS else self.script.throw(Refused())
        except (StopIteration, Refused):
            self.next = None
