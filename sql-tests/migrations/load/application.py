"""An application that has no retry loop, and notes its errors and its longest wait."""

import itertools
import random
import threading
import time
from collections import Counter
from typing import Any

import psycopg

SHOPS = 50
CLIENTS = 3


def fill(url: str, rows: int) -> None:
    """Every tenth order has a line."""
    with psycopg.connect(url, autocommit=True) as db:
        db.execute("INSERT INTO shops (id) SELECT generate_series(1, %s::int)", [SHOPS])
        for first in range(1, rows + 1, 100_000):
            numbers = f"generate_series({first}, {min(first + 99_999, rows)}) n"
            db.execute(
                f"INSERT INTO orders (id, shop_id, code, total) SELECT n, n % {SHOPS} + 1, 'c' || n, 0 FROM {numbers}"
            )
            db.execute(f"INSERT INTO lines (id, order_id) SELECT n, n FROM {numbers} WHERE n % 10 = 0")
        db.execute("ANALYZE")


class Application:
    """Its clients are dealt out to the URLs. Each request is a transaction that adds 1 to the sum of all totals."""

    def __init__(self, urls: list[str], rows: int) -> None:
        self.url, self.rows = urls[0], rows
        self.keys = itertools.count(rows + 1)
        self.ended = threading.Event()
        self.lock = threading.Lock()
        self.longest = 0.0
        self.answered = 0
        self.errors: Counter[str] = Counter()
        self.clients = [threading.Thread(target=self.serve, args=(urls[n % len(urls)],)) for n in range(CLIENTS)]

    def __enter__(self) -> "Application":
        for client in self.clients:
            client.start()
        return self

    def __exit__(self, *_: object) -> None:
        self.ended.set()
        for client in self.clients:
            client.join()

    def serve(self, url: str) -> None:
        # A prepared statement whose result changes its type fails in PostgreSQL too.
        with psycopg.connect(url, prepare_threshold=None) as db:
            db.isolation_level = psycopg.IsolationLevel.READ_COMMITTED
            while not self.ended.wait(0.02):
                began, failure = time.monotonic(), None
                try:
                    with db.transaction():
                        self.request(db)
                except psycopg.Error as error:
                    failure = f"{error.sqlstate} {error}"
                with self.lock:
                    self.longest = max(self.longest, time.monotonic() - began)
                    if failure:
                        self.errors[failure] += 1
                    else:
                        self.answered += 1

    def request(self, db: psycopg.Connection[Any]) -> None:
        old, new = random.randint(1, self.rows), next(self.keys)
        db.execute("UPDATE orders SET total = total + 1 WHERE id = %s", [old])
        db.execute("SELECT * FROM orders WHERE id = %s", [old])
        db.execute("INSERT INTO orders (id, shop_id, code, total) VALUES (%s, 1, %s, 0)", [new, f"c{new}"])
        db.execute("INSERT INTO lines (id, order_id) VALUES (%s, %s)", [new, new])

    def take_report(self) -> tuple[float, Counter[str]]:
        """The longest request and the errors since the last report."""
        with self.lock:
            report = self.longest, self.errors
            self.longest, self.errors = 0.0, Counter()
        return report

    def has_lost_writes(self) -> bool:
        """Call this once the clients have ended."""
        with psycopg.connect(self.url) as db:
            found = db.execute("SELECT count(*), sum(total) FROM orders").fetchone()
        return bool(found != (self.rows + self.answered, self.answered))
