"""One round: PostgreSQL chooses an interleaving, and Meridian must follow it.

Each step must wait, answer and fail alike, up to the first that the two may rightly treat differently. The sessions
then run on in any order, and only the invariants judge them.
"""

import re
import time
from collections.abc import Callable
from dataclasses import dataclass
from random import Random

import psycopg
import works
from client import DEADLOCK, SERIALIZATION, SUCCESS, Client, Statement
from works import Rows, Work

# A step counts as waiting if it lasts the first time, and as stuck after the second.
GLANCE_SECONDS, PATIENCE_SECONDS = 0.05, 30.0
NO_PARENT, NOT_AVAILABLE = "23503", "55P03"
EXPECTED_STATES = {SUCCESS, SERIALIZATION, DEADLOCK, NO_PARENT, NOT_AVAILABLE}
# Statements that can share a row with a holder, each with the waiting ones that conflict with them.
QUEUES = [
    (re.compile(r"FOR (KEY )?SHARE|^INSERT INTO (invoice|line|note)\b"), re.compile(r"\bUPDATE\b|^DELETE")),
    (re.compile(r"^UPDATE|FOR NO KEY UPDATE"), re.compile(r"FOR UPDATE|^DELETE")),
]


@dataclass
class Step:
    statement: Statement
    # The sessions that wait once all others have their answers.
    waiting: set[int]


def is_queued(expected: Statement, others: list[str]) -> bool:
    """A lock that fits the holders' still queues behind a writer that waits (docs/develop/isolation.md)."""
    return any(lock.search(expected.text) and any(map(rival.search, others)) for lock, rival in QUEUES)


def may_wait_longer(expected: Statement, others: list[str]) -> bool:
    """Meridian asks for a row's lock before it finds the row newer or gone, and for all rows of a batch at once."""
    is_behind = is_queued(expected, others) or any(text.startswith("WITH") for text in others)
    return expected.state in (SERIALIZATION, NO_PARENT) or is_behind


class Side:
    """One server's sessions. They last from round to round."""

    def __init__(self, urls: list[str]) -> None:
        self.observer = psycopg.connect(urls[0], autocommit=True, prepare_threshold=None)
        self.observer.execute(works.SCHEMA)
        self.all_clients = [Client(number, url) for number, url in enumerate(urls)]
        self.clients = self.all_clients
        self.sent: list[Statement] = []

    def begin(self, seed: int, sessions: int, choices: list[Callable[[Random, str], Work]]) -> None:
        self.observer.execute(works.RESET)
        self.clients, self.sent = self.all_clients[:sessions], []
        for client in self.clients:
            client.begin(seed, choices)

    def rows(self, query: str) -> Rows:
        return sorted(self.observer.execute(query).fetchall(), key=str)

    def send(self, client: Client) -> Statement:
        self.sent.append(client.send())
        return self.sent[-1]

    def is_over(self) -> bool:
        return not any(client.is_busy() or client.next for client in self.clients)

    def run_on(self, random: Random) -> None:
        while not self.is_over():
            if free := [client for client in self.clients if client.can_send()]:
                client = random.choice(free)
                self.send(client)
                client.is_busy(GLANCE_SECONDS)
            else:
                time.sleep(0.005)

    def broken_invariants(self) -> list[str]:
        broken = [name for name, query in works.INVARIANTS.items() if self.rows(query) != [(True,)]]
        if self.rows(works.COMMITTED) != sorted((name,) for client in self.clients for name in client.committed):
            broken.append("exactly the acknowledged transactions have committed")
        if any(sent.text == works.SESSION_STATE and sent.rows and sent.rows[0][1] for sent in self.sent):
            broken.append("no advisory lock outlasts its release")
        return broken + [f"no statement fails so: {sent}" for sent in self.sent if sent.state not in EXPECTED_STATES]


class Oracle(Side):
    def waiting(self) -> set[int]:
        """Returns once each session has its answer or is blocked."""
        while True:
            busy = [client for client in self.clients if client.is_busy(0.002)]
            blockers = [self.rows(f"SELECT pg_blocking_pids({client.pid})")[0][0] for client in busy]
            if all(blockers) and all(client.is_busy(0.002) for client in busy):
                return {client.number for client in busy}

    def lead(self, random: Random) -> list[Step]:
        steps: list[Step] = []
        client = self.clients[0]
        while not self.is_over():
            if free := [other for other in self.clients if other.can_send()]:
                client = client if client in free and random.random() < 0.5 else random.choice(free)
                steps.append(Step(self.send(client), self.waiting()))
            else:
                time.sleep(0.005)
        return steps


class Follower(Side):
    def __init__(self, urls: list[str]) -> None:
        super().__init__(urls)
        self.observer.execute("CREATE ROLE bully LOGIN SUPERUSER")
        self.observer.execute("ALTER ROLE bully SET priority = high")
        self.bully = psycopg.connect(urls[0], user="bully", autocommit=True, prepare_threshold=None)
        self.bully.execute("SET lock_timeout = '1s'; SET transparent_retries = off")
        self.has_lost_locks = False

    def take_locks_away(self) -> None:
        """An older SERIALIZABLE transaction of high priority wounds the holders of the rows that it locks."""
        self.has_lost_locks = True
        try:
            for table in "account", "note", "stock", "counter":
                self.bully.execute(f"SELECT FROM {table} FOR UPDATE")
        except psycopg.OperationalError:
            pass
        self.bully.execute("ROLLBACK")

    def follow(self, steps: list[Step], loss: int | None) -> tuple[int, str | None]:
        """Returns the number of steps that were alike, and a difference that nothing excuses."""
        self.has_lost_locks = False
        self.bully.execute("BEGIN ISOLATION LEVEL SERIALIZABLE; SELECT FROM turnstile FOR UPDATE")
        try:
            return self.compare_steps(steps, loss)
        finally:
            self.bully.execute("ROLLBACK")

    def compare_steps(self, steps: list[Step], loss: int | None) -> tuple[int, str | None]:
        running: dict[int, tuple[Statement, Statement]] = {}
        for number, step in enumerate(steps):
            if loss is not None and number >= loss and not running and not self.has_lost_locks:
                self.take_locks_away()
            client = self.clients[step.statement.session]
            running[client.number] = step.statement, self.send(client)
            # The servers choose different victims, and serve their waiters in different orders.
            if step.statement.state == DEADLOCK or len(step.waiting) > 1:
                client.is_busy(GLANCE_SECONDS)
                return number, None
            for session in sorted(running, key=lambda session: session in step.waiting):
                expected, got = running[session]
                must_wait = session in step.waiting
                others = [other.text for other, _ in running.values() if other is not expected]
                is_slower = may_wait_longer(expected, others) or any(other.keeps_locks for other in self.clients)
                is_excused = self.has_lost_locks or (not must_wait and is_slower)
                patience = 10 * GLANCE_SECONDS if is_excused else PATIENCE_SECONDS
                if self.clients[session].is_busy(GLANCE_SECONDS if must_wait else patience) != must_wait:
                    # The servers lock a statement's rows in different orders, so only one of them may have a deadlock.
                    is_excused |= got.text.startswith("WITH") and "yielded a lock" in got.message
                    # PostgreSQL waits despite SKIP LOCKED where FOR KEY SHARE follows a row's updates.
                    is_excused |= must_wait and "KEY SHARE SKIP LOCKED" in got.text
                    verb = "waits" if must_wait else "does not wait"
                    return number, None if is_excused else f"PostgreSQL {verb}, unlike {got}"
                if must_wait:
                    continue
                del running[session]
                if (expected.state, expected.rows) != (got.state, got.rows):
                    return number, None if self.may_differ(expected, got, is_slower) else f"{got}, unlike {expected}"
        return len(steps), None

    def may_differ(self, expected: Statement, got: Statement, is_slower: bool) -> bool:
        if self.has_lost_locks and got.state == SERIALIZATION:
            return True
        # These fail or skip a row where others would wait.
        if any(word in got.text for word in ("NOWAIT", "SKIP")) and (self.has_lost_locks or is_slower):
            return True
        # A foreign key goes by the newest parent.
        return expected.state == SERIALIZATION and got.text.startswith(("INSERT INTO line", "INSERT INTO invoice"))


def play(seed: int, oracle: Oracle, meridian: Follower) -> tuple[int, bool, list[str]]:
    """Returns the number of compared steps, whether those were all, and the faults."""
    random = Random(seed)
    sessions = random.randint(2, 3)
    groups = random.sample(works.GROUPS, random.choice([1, 1, 2]))
    choices = list(dict.fromkeys(work for group in groups for work in group))
    for side in oracle, meridian:
        side.begin(seed, sessions, choices)
    steps = oracle.lead(random)
    assert not (broken := oracle.broken_invariants()), f"seed {seed}: on PostgreSQL, not: {broken}"
    alike, difference = meridian.follow(steps, random.randrange(len(steps)) if random.random() < 0.4 else None)
    meridian.run_on(random)
    faults = [difference] if difference else []
    faults += [f"not true: {invariant}" for invariant in meridian.broken_invariants()]
    if alike == len(steps) and (rows := meridian.rows(works.ROWS)) != (expected := oracle.rows(works.ROWS)):
        faults.append(f"the rows differ in {set(rows) ^ set(expected)}")
    meridian.rows("SELECT meridian.check_table(name) FROM unnest('{line,note,stock}'::text[]) name")
    return alike, alike == len(steps), faults
