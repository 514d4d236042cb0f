"""Sessions whose statements may wait, and the record of what they were answered."""

import itertools
import threading
from dataclasses import dataclass, field

import psycopg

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
    def __init__(self, url: str) -> None:
        self.db = psycopg.connect(url, autocommit=True, prepare_threshold=None)
        self.notices: list[str] = []
        self.db.add_notice_handler(lambda notice: self.notices.append(notice.message_primary or ""))
        self.db.execute("SET statement_timeout = '90s'")
        self.transactions: list[Transaction] = []
        self.running: threading.Thread | None = None

    def is_busy(self, seconds: float = 0) -> bool:
        if self.running:
            self.running.join(seconds)
        return self.running is not None and self.running.is_alive()

    def status(self) -> str:
        return str(self.db.info.transaction_status.name)

    def is_in_block(self) -> bool:
        return self.status() in ("INTRANS", "INERROR")

    def has_failed(self) -> bool:
        return self.status() == "INERROR"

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
