"""A rolling upgrade, and what it must carry: transactions, a subscriber, a chain of backups, and unfinished jobs.

These lie in two databases of their own, since the replay cannot follow a job that stays open for a whole round.
"""

import itertools
import os
import re
import subprocess
import time
from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager, suppress
from functools import cache, partial
from pathlib import Path
from threading import Event
from typing import Any

import psycopg
from cluster import PATIENCE_SECONDS, RESTORED, Cluster, Database, connect
from faults import Fault
from pairs.pair import run, until
from rounds import Round
from world import OPEN_JOBS, World

BANK, JOBS, ROWS = "carried", "jobs", 5000
BOOKS = [
    "CREATE TABLE account (id int PRIMARY KEY, balance int); CREATE TABLE journal (id int PRIMARY KEY)",
    "INSERT INTO account SELECT generate_series(0, 9), 0",
    "SELECT meridian.split_at('account', 5)",
]
TRANSFER = """BEGIN; UPDATE account SET balance = balance - 1 WHERE id = {0} % 10;
              UPDATE account SET balance = balance + 1 WHERE id = {0} * 7 % 9;
              INSERT INTO journal VALUES ({0}); COMMIT"""
# Each with the state in which its job must end.
CHANGES = {
    f"ALTER TABLE checked ADD CHECK (n < {ROWS})": "failed",
    "CREATE UNIQUE INDEX by_n ON indexed (n)": "succeeded",
    "ALTER TABLE converted ALTER n TYPE text USING 'n' || n": "succeeded",
}
SLOW_UPDATE = "UPDATE counted SET n = n + 1 + length(pg_sleep(0.001)::text)"
# A restore rests after each table, and cannot be paused. So many make it outlast the restarts.
SAVED = [f"saved{n}" for n in range(24)]
TABLES = ["checked", "indexed", "converted", "counted"]


@cache
def last_release() -> str:
    return os.environ.get("MERIDIAN_BEFORE") or run(str(Path(__file__).parents[1] / "release-before")).strip()


def can_run_the_shop() -> bool:
    return not re.search(r"\b0\.[1-4]\.", run(last_release(), "--version"))


class Upgrade:
    def __init__(self, world: World, cluster: Cluster) -> None:
        self.world, self.cluster, self.numbers = world, cluster, itertools.count()
        self.chain, self.saved = (f"'file://{world.new_folder(name)}'" for name in (BANK, JOBS))
        self.written: list[int] = []
        self.moments: list[str] = []
        # The state in which each job must end.
        self.jobs: dict[int, str] = {}
        for database in BANK, JOBS:
            self.ask(f"CREATE DATABASE {database}", "defaultdb")
        for text in BOOKS:
            self.ask(text)

    def ask(self, text: str, database: str = BANK) -> list[tuple[Any, ...]]:
        return self.world.ask(text, database=database, cluster=self.cluster)

    def expect(self, query: str, value: object, database: str = BANK) -> None:
        if (found := self.ask(query, database)) != [(value,)]:
            raise Fault("carried", f"{query} gives {found}, and not {value}")

    def transfer(self, db: Database) -> None:
        db.execute(TRANSFER.format(number := next(self.numbers)))
        self.written.append(number)

    @contextmanager
    def repeating(self, work: Callable[[], None]) -> Iterator[None]:
        """Transfers must succeed before the body, and after it."""

        def repeat() -> None:
            while not stopped.wait(0.02):
                work()

        def go_on() -> None:
            goal = len(self.written) + 20
            until("the transfers go on", lambda: running.done() or len(self.written) >= goal)

        with ThreadPoolExecutor() as pool:
            stopped = Event()
            running = pool.submit(repeat)
            try:
                go_on()
                yield
                go_on()
            finally:
                stopped.set()
            running.result()

    @contextmanager
    def without_a_failure(self, node: int) -> Iterator[None]:
        with self.cluster.connect(database=BANK, node=node) as db, self.repeating(partial(self.transfer, db)):
            yield

    def replace(self, binary: str, *nodes: int) -> None:
        self.cluster.stop(*nodes)
        for node in nodes:
            self.cluster.binaries[node] = binary
        self.cluster.boot(nodes)

    def renew(self, node: int, binary: str) -> None:
        """A balancer would lead the clients to another node."""
        self.world.note(f"node {node} gets {binary}")
        with self.without_a_failure((node + 1) % len(self.cluster.nodes)):
            self.cluster.command("upgrade", "check")
            # A drain tries each shard once, and names what is left.
            if self.cluster.attempt("node", "drain", node=node).returncode:
                time.sleep(2)
                if (second := self.cluster.attempt("node", "drain", node=node)).returncode:
                    raise Fault("drain", second.stdout)
            self.replace(binary, node)
            self.cluster.await_clients()
            # A node that came back votes for nobody for a lease length.
            time.sleep(4)

    def renew_at_once(self) -> None:
        """From 0.1 all nodes must stop. One is renewed too early, and the others go on without it."""

        def dial() -> None:
            with suppress(psycopg.Error), self.cluster.connect(database=BANK) as db:
                self.transfer(db)

        if not self.cluster.attempt("upgrade", "check").returncode:
            raise Fault("upgrade", "the check allows a rolling upgrade")
        for nodes in [0], [1, 2]:
            with self.repeating(dial):
                self.replace(self.cluster.binary, *nodes)
        self.cluster.await_clients()
        self.expect(f"SELECT count(*) FROM journal WHERE id = ANY (ARRAY{self.written})", len(self.written))
        self.ask("DELETE FROM journal")
        self.written.clear()

    def back_up(self, node: int) -> None:
        """Both releases continue one chain, each time with a new catalog."""
        with self.cluster.connect(database=BANK, node=node) as db:
            self.moments += db.execute("SELECT now()::text").fetchall()[0]
            db.execute(f"CREATE TABLE later{len(self.moments)} AS SELECT 1 AS id")
            answer = db.execute(f"BACKUP DATABASE {BANK} INTO {self.chain}").fetchall()[0]
        if ("incremental" if self.moments[1:] else "full") not in answer:
            raise Fault("chain", answer)

    def begin(self, node: int, *texts: str, progress: str = "true", then: str = "succeeded") -> int:
        """Returns the job of the last statement. Its client waits until the job or the node ends."""

        def send() -> None:
            with self.cluster.connect(database=JOBS, node=node) as db:
                for text in "SET statement_timeout = 0", *texts:
                    db.execute(text)

        def new_jobs() -> set[int]:
            running = f"SELECT job_id {OPEN_JOBS} AND state = 'running' AND kind <> 'statement' AND {progress}"
            return {job for (job,) in self.ask(running, JOBS)} - set(self.jobs)

        client = ThreadPoolExecutor().submit(send)
        until(f"a job begins: {texts[-1]}", lambda: new_jobs() or (client.done() and client.exception()), 40)
        if client.done():
            client.result()
        self.jobs[job := new_jobs().pop()] = then
        return job

    def state(self, job: int) -> str:
        return str(self.ask(f"SELECT state FROM meridian.jobs WHERE job_id = {job}", JOBS)[0][0])

    def pause(self, job: int) -> None:
        self.ask(f"PAUSE JOB {job}", JOBS)
        until("the job pauses", lambda: self.state(job) == "paused")

    def rest(self, value: str) -> None:
        self.ask(f"SET CLUSTER SETTING schema_changes.rest = {value}")
        # Nodes learn of a setting within a second.
        time.sleep(1.5)

    def begin_changes(self) -> None:
        for table in *TABLES, *SAVED:
            rows = f"SELECT g, g FROM generate_series(1, {ROWS if table in TABLES else 10}) g"
            self.ask(f"CREATE TABLE {table} (id int PRIMARY KEY, n int); INSERT INTO {table} {rows}", JOBS)
        self.ask("GRANT ALL ON counted TO clerk", JOBS)
        self.ask(f"BACKUP TABLE {', '.join(SAVED)} INTO {self.saved}", JOBS)
        self.ask(f"DROP TABLE {', '.join(SAVED)}", JOBS)
        self.rest("'5s'")
        for change, state in CHANGES.items():
            job = self.begin(0, "SET schema_change_mode = 'async'", change, then=state)
            # The job gets through its first page.
            time.sleep(1)
            self.pause(job)
        self.rest("DEFAULT")

    def begin_jobs_of_clients(self) -> int:
        """0.5 cancels these jobs when it ends their sessions, so their node is killed. Returns that of the restore."""
        in_batches = "SET ROLE clerk", "SET autocommit_dml_mode = 'partitioned_non_atomic'"
        self.pause(self.begin(0, *in_batches, SLOW_UPDATE, progress="rows_done > 0"))
        self.expect("SELECT count(DISTINCT n - id) FROM counted", 2, JOBS)
        self.rest("'10s'")
        restore = self.begin(0, f"RESTORE TABLE {', '.join(SAVED)} FROM {self.saved}", progress="rows_done > 0")
        self.cluster.kill([0])
        self.cluster.boot([0])
        self.cluster.await_clients()
        return restore

    def end_jobs(self) -> None:
        def refuses(text: str, error: type[psycopg.Error]) -> None:
            with suppress(error), self.cluster.connect(database=JOBS) as db:
                db.execute("SET lock_timeout = '1s'")
                db.execute(text)
                raise Fault("carried", f"{text} succeeds")

        # A record of 0.5 has no holds, and its job holds its table all the same.
        refuses("CREATE VIEW doubled AS SELECT 2 * n FROM converted", psycopg.errors.LockNotAvailable)
        self.ask("GRANT SELECT ON converted TO clerk", JOBS)
        self.ask("INSERT INTO indexed VALUES (0, 0); INSERT INTO converted VALUES (0, 0)", JOBS)
        for job in (job for job in self.jobs if self.state(job) == "paused"):
            self.ask(f"RESUME JOB {job}", JOBS)
        self.world.await_jobs()
        if (states := {job: self.state(job) for job in self.jobs}) != self.jobs:
            raise Fault("carried", f"the jobs should end as {self.jobs}: {states}")
        for table in TABLES:
            # A job's record is visible a little before its change is in force. Changes of a table take turns.
            self.ask(f"ALTER TABLE {table} ALTER id SET DEFAULT 0", JOBS)
        self.ask(f"INSERT INTO checked VALUES (0, {ROWS})", JOBS)
        refuses(f"INSERT INTO indexed VALUES (-1, {ROWS})", psycopg.errors.UniqueViolation)
        self.expect("SELECT count(*) FROM converted WHERE n = 'n' || id", ROWS + 1, JOBS)
        self.expect("SELECT has_table_privilege('clerk', 'converted', 'SELECT')", True, JOBS)
        self.expect("SELECT count(*) FROM counted WHERE n = id + 1", ROWS, JOBS)
        for table in SAVED:
            self.expect(f"SELECT count(*) FROM {table} WHERE n = id", 10, JOBS)
        for table in *TABLES, *SAVED:
            self.ask(f"SELECT meridian.check_table('{table}')", JOBS)

    def roll(self, old: str) -> None:
        """Two nodes are renewed, and go back. Then all are renewed."""
        new, has_jobs = self.cluster.binary, can_run_the_shop()
        # The type of `ctid` differs between the releases.
        self.ask("CREATE MATERIALIZED VIEW place AS SELECT ctid AS at FROM account")
        self.back_up(0)
        if has_jobs:
            self.begin_changes()
        for binary in new, old:
            self.renew(0, binary)
            self.back_up(0)
            self.renew(1, binary)
        self.rest("'10s'")
        restore = self.begin_jobs_of_clients() if has_jobs else None
        for node in self.cluster.nodes:
            self.renew(node, new)
        if restore and self.state(restore) not in ("running", "queued"):
            raise Fault("no job", f"the restore has not outlasted the last node of 0.5: {self.state(restore)}")
        self.ask("REFRESH MATERIALIZED VIEW place")
        self.expect("SELECT count(*) FROM account a JOIN place ON at = a.ctid", 10)

    def raise_version(self) -> None:
        with self.without_a_failure(1):
            advice = re.search("SET CLUSTER SETTING version = [0-9]+", self.cluster.command("upgrade", "check"))
            if not advice:
                raise Fault("upgrade", "the check advises no new version")
            self.ask(advice[0])
            with self.cluster.connect(database=BANK) as db:
                until("the log begins", partial(db.execute, "SELECT pg_logical_emit_message(true, 'a', 'b')"))

    def check_copies(self, subscriber: Database) -> None:
        journal = "SELECT array_agg(id ORDER BY id) FROM journal"
        self.expect(journal, self.written)
        self.expect("SELECT sum(balance) FROM account", 0)
        until("the subscriber has each row once", lambda: subscriber.execute(journal).fetchall() == [(self.written,)])
        self.back_up(1)
        self.back_up(2)
        for number, moment in enumerate(self.moments[1:]):
            past = f"AS OF SYSTEM TIME '{moment}'"
            self.ask(f"RESTORE TABLE journal FROM {self.chain} {past} INTO journal{number}")
            self.expect(f"{journal}{number}", self.ask(f"{journal} {past}")[0][0])
        self.cluster.command("upgrade", "check")


def upgrade(turn: Round, world: World) -> None:
    """The seed has begun on the last release. One that is too old for the shop gets a cluster beside it."""
    old = last_release()
    carried = Upgrade(world, world.cluster if can_run_the_shop() else world.new_cluster(RESTORED, 3, old))
    if subprocess.run([old, "upgrade", "--help"], capture_output=True, timeout=PATIENCE_SECONDS).returncode:
        carried.renew_at_once()
        old = world.cluster.binary
    with world.second_postgres() as port, connect(port, database="postgres") as subscriber:
        carried.ask("CREATE PUBLICATION journal FOR TABLE journal")
        subscriber.execute("CREATE TABLE journal (id int)")
        source = f"CONNECTION '{carried.cluster.address(BANK)}' PUBLICATION journal"
        subscriber.execute(f"CREATE SUBSCRIPTION journal {source} WITH (copy_data = false)")
        # The manual forbids new schema changes while nodes of both releases run.
        with turn.beside_clients():
            carried.roll(old)
        with turn.midway():
            carried.raise_version()
            turn.brake(False)
            if carried.jobs:
                carried.end_jobs()
        carried.check_copies(subscriber)
