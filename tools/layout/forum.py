"""The visitors of a forum: the load from which the layout learns.

It shares no statement with the benchmarks, so that they show what other applications can expect.
"""

import random
import time
import uuid
from decimal import Decimal
from typing import Any

import psycopg
from psycopg import IsolationLevel, errors

MEMBERS, TOPICS = 20_000, 5_000
LEVELS = [None, IsolationLevel.SERIALIZABLE, IsolationLevel.READ_COMMITTED, IsolationLevel.READ_COMMITTED]


class Visitor:
    def __init__(self, db: psycopg.Connection) -> None:
        self.db = db
        self.protocol = "text"
        self.member = self.topic = 0

    def ask(self, sql: str, *values: object) -> list[Any]:
        """Sends a statement in one of the ways that drivers do."""
        if self.protocol == "simple":
            cursor = psycopg.ClientCursor(self.db).execute(sql, values)
        elif self.protocol == "binary":
            cursor = self.db.execute(sql.replace("%s", "%b"), values, prepare=True, binary=True)
        else:
            cursor = self.db.execute(sql, [str(value) for value in values], prepare=self.protocol == "text")
        return cursor.fetchall() if cursor.description else []

    def browse(self) -> None:
        for _ in range(5):
            self.ask("SELECT title, views FROM topics WHERE id = %s", random.randrange(TOPICS))
        self.ask("SELECT * FROM members WHERE id = %s", self.member)

    def read(self) -> None:
        with self.db.transaction():
            self.ask("SELECT id, profile ->> 'theme' FROM members WHERE name = %s", f"member {self.member}")
            self.ask("""SELECT name, left(body, 50), written FROM posts JOIN members ON id = author
                        WHERE topic = %s ORDER BY score, number LIMIT 20""", self.topic)
            self.ask("SELECT topic, body FROM posts WHERE author = %s ORDER BY written DESC LIMIT 3", self.member)
            self.ask("SELECT count(DISTINCT author), max(written) FROM posts WHERE topic = %s", self.topic)

    def count_view(self) -> None:
        with self.db.transaction():
            self.ask("INSERT INTO visits VALUES (%s, %s, current_timestamp)", self.member, self.topic)
            self.ask("UPDATE topics SET views = views + 1 WHERE id = %s", self.topic)

    def post(self) -> None:
        with self.db.transaction():
            self.ask("SELECT is_active, (credit * 2)::int FROM members WHERE id = %s", self.member)
            [(number,)] = self.ask("UPDATE topics SET posts = posts + 1, changed = now() WHERE id = %s RETURNING posts",
                                   self.topic)
            self.ask("INSERT INTO posts VALUES (%s, %s, %s, %s)", self.topic, number, self.member, "text " * 20)
            self.ask("""UPDATE members SET posts = posts + 1, credit = credit + CASE WHEN posts < 5 THEN 2 ELSE 1 END
                        * %s::numeric WHERE id = %s RETURNING name, country, credit""", Decimal("0.25"), self.member)
            self.ask("SELECT title, posts FROM topics WHERE id = %s", self.topic)

    def log_in(self) -> None:
        self.ask("INSERT INTO logins VALUES (%s, %s) ON CONFLICT (token) DO UPDATE SET uses = logins.uses + 1",
                 uuid.UUID(int=self.topic), self.member)
        self.ask("UPDATE members SET is_active = true WHERE id = %s", self.member)
        self.ask("INSERT INTO mails (member, subject) VALUES (%s, %s) RETURNING id", self.member, "a new login")

    def tidy(self) -> None:
        with self.db.transaction():
            for (mail,) in self.ask("SELECT id FROM mails ORDER BY id LIMIT 2 FOR UPDATE SKIP LOCKED"):
                self.ask("DELETE FROM mails WHERE id = %s", mail)
            self.ask("UPDATE posts SET score = score / 2 WHERE topic = %s AND number <= 0", self.topic)

    def report(self) -> None:
        self.ask("""SELECT country, count(*), sum(credit), avg(score) FROM posts JOIN members ON id = author
                    WHERE topic BETWEEN %s AND %s AND body LIKE %s GROUP BY 1 ORDER BY 2 DESC""",
                 self.topic, self.topic + 50, "%word%")


WEIGHTS = {Visitor.browse: 30, Visitor.count_view: 25, Visitor.post: 25, Visitor.read: 8, Visitor.log_in: 6,
           Visitor.tidy: 5, Visitor.report: 1}


def visit(seconds: int, url: str) -> None:
    end = time.monotonic() + seconds
    with psycopg.connect(url, autocommit=True) as db:
        visitor = Visitor(db)
        while time.monotonic() < end:
            db.isolation_level = random.choice(LEVELS)
            [visitor.protocol] = random.choices(["text", "binary", "unnamed", "simple"], [4, 4, 1, 1])
            # A few topics are popular, so that transactions also wait for each other.
            visitor.member, visitor.topic = random.randrange(MEMBERS), random.randrange(random.choice([3, TOPICS]))
            [action] = random.choices(list(WEIGHTS), list(WEIGHTS.values()))
            try:
                action(visitor)
            except (errors.SerializationFailure, errors.DeadlockDetected):
                continue


def check(db: psycopg.Connection) -> None:
    counts = db.execute("""SELECT (SELECT sum(posts) FROM members), (SELECT sum(posts) FROM topics),
                           (SELECT count(*) FROM posts WHERE number > 0)""").fetchall()[0]
    if len(set(counts)) != 1 or not counts[0]:
        raise RuntimeError(f"the counts of new posts are {counts}")
