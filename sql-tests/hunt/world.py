"""The servers of one seed, and the ways in which changes and events speak to them."""

import itertools
import os
import re
import time
from collections import Counter
from collections.abc import Callable, Iterator
from contextlib import ExitStack, contextmanager, suppress
from dataclasses import dataclass, replace
from datetime import UTC, datetime, timedelta
from pathlib import Path
from random import Random
from typing import TYPE_CHECKING, Any, TypeVar

import psycopg
from cluster import DATABASE, OWNER, PATIENCE_SECONDS, SECOND_POSTGRES, Cluster, Database
from faults import (
    IN_DOUBT,
    LOST_LOCKS,
    OF_OUTAGES,
    PASSING,
    REFUSALS,
    TOO_OLD,
    UNSUPPORTED,
    Fault,
    State,
    described,
    expect_equal,
    sqlstate,
)
from feature import Feature, Sql, features
from pairs.pair import run, until
from replay import Outcome, Transaction
from servers.meridian import SQL
from servers.postgres import PROGRAMS, Postgres
from shop import SCHEMA, TABLES, Shop

if TYPE_CHECKING:
    from plan import Plan
    from stream import Stream

T = TypeVar("T")
POSTGRES_BIN = os.environ.get("POSTGRES_BIN", PROGRAMS)
# The version of the second PostgreSQL. The replay's is always 15.
VERSION = 18 if "POSTGRES_BIN" in os.environ and ") 18" in run(f"{POSTGRES_BIN}/postgres", "--version") else 15
# A schedule never ends, and a cleanup may wait for `gc.ttl`.
OPEN_JOBS = "FROM meridian.jobs WHERE finished IS NULL AND kind NOT IN ('schedule', 'clean')"
JOB_WAITS_MAX = 5
LONE_CHANGE = re.compile(r"(ALTER TABLE|CREATE (UNIQUE )?INDEX|DROP INDEX) [^;]*")
MARKS = itertools.count()
ASYNCHRONOUSLY = "SET schema_change_mode = 'async'"


@dataclass(frozen=True)
class Moment:
    """A time at which no client wrote, and the state that the replay has confirmed for it."""

    time: str
    state: State


def user_of(sql: Sql) -> str:
    return "root" if sql.as_root else OWNER


class World:
    def __init__(self, plan: "Plan", cluster: Cluster, standby: Cluster | None, oracle: Database) -> None:
        # These stay with the first primary when the sites exchange their roles.
        self.port, self.folder = cluster.port, cluster.folder
        # It ends the clusters that features start.
        self.stack = ExitStack()
        self.plan, self.cluster, self.standby, self.oracle = plan, cluster, standby, oracle
        self.shop, self.random = Shop(plan.key_type, plan.ids), Random(plan.seed)
        self.features: dict[str, Feature] = {name: features()[name] for name in plan.features}
        self.backups = f"'file://{self.new_folder('backups')}'"
        # The chain of backups covers them all.
        self.moments: list[Moment] = []
        # By the names of their slots.
        self.streams: dict[str, Stream] = {}
        self.log: list[str] = []
        # Changes that Meridian has refused as unsupported.
        self.declined = 0
        # A short `gc.ttl` that is in force, in seconds.
        self.ttl = plan.ttl
        self.begin_round(())

    def begin_round(self, errors: tuple[str, ...]) -> None:
        # The SQLSTATEs that the round's event explains.
        self.errors = errors
        self.history: list[Transaction] = []
        # The node to which changes are sent.
        self.node = self.random.choice(sorted(self.cluster.awake))
        # The node that the event strikes, if it strikes one.
        self.victim = self.node
        # An event waits for the change, which may give it a cue.
        self.is_watched = self.is_cued = False
        # Tables that were dropped. A stream does not tell of that.
        self.replaced: set[str] = set()
        self.has_met_a_job = False
        self.has_changed_roles = False
        # The event has begun to replace lost shards by ones without a past.
        self.has_replaced_shards = False

    def new_folder(self, name: str) -> Path:
        (self.folder / name).mkdir()
        return self.folder / name

    def new_cluster(self, offset: int, nodes: int, binary: str = "") -> Cluster:
        cluster = self.stack.enter_context(Cluster(self.port + offset, ["us"] * nodes, self.plan.variants))
        cluster.binaries = [binary or cluster.binary] * nodes
        cluster.form()
        return cluster

    @contextmanager
    def second_postgres(self) -> Iterator[int]:
        """Yields the port of a new server, for what the replay cannot follow."""
        settings = "fsync=off", "shared_buffers=64MB", "wal_level=logical", "wal_retrieve_retry_interval=200ms"
        with Postgres(POSTGRES_BIN) as postgres:
            postgres.start(self.port + SECOND_POSTGRES, *settings)
            yield self.port + SECOND_POSTGRES

    def exchange_roles(self) -> None:
        assert self.standby
        self.cluster, self.standby, self.node = self.standby, self.cluster, 0
        self.has_changed_roles = True
        until("the new primary takes writes", lambda: self.ask("SELECT WHERE NOT pg_is_in_recovery()"))

    def switch_over(self) -> None:
        self.cluster.command("standby", "switch")
        self.exchange_roles()

    def node_id(self, node: int) -> str:
        query = f"SELECT max(node_id) FROM meridian.nodes WHERE sql_address = '{self.cluster.at(SQL, node)}'"
        return str(self.ask(query)[0][0])

    def note(self, line: str) -> None:
        self.log.append(f"{time.monotonic():.3f} {line}")

    def record(self, transaction: Transaction) -> None:
        transaction.ended = time.monotonic()
        self.history.append(transaction)
        self.note(f"  {transaction}")

    def tolerate(self, error: psycopg.Error, check: str, since: float | None = None) -> None:
        """Raises a fault for an unlisted error, or for one that has lasted too long."""
        is_outage = set(OF_OUTAGES) <= set(self.errors)
        has_lost_locks = is_outage and described(error).startswith(LOST_LOCKS)
        if not (has_lost_locks or sqlstate(error).startswith(PASSING + self.errors)):
            raise Fault(f"{check} {sqlstate(error)}", error) from error
        if since and time.monotonic() > since + PATIENCE_SECONDS:
            raise Fault(f"{check} outage", error) from error

    def patiently(
        self, check: str, work: Callable[[Database], T], database: str = DATABASE, cluster: Cluster | None = None
    ) -> T:
        """Repeats idempotent work of a superuser, at any node, while it fails for a listed reason."""
        began = time.monotonic()
        while True:
            try:
                with (cluster or self.cluster).connect(database=database) as db:
                    return work(db)
            except psycopg.Error as error:
                self.tolerate(error, check, since=began)
                time.sleep(0.2)

    def ask(
        self, text: str, *refusals: str, database: str = DATABASE, cluster: Cluster | None = None
    ) -> list[tuple[Any, ...]]:
        """The rows of a statement that PostgreSQL does not replay, or none after one of `refusals`."""

        def work(db: Database) -> list[tuple[Any, ...]]:
            try:
                cursor = db.execute(text)
                return [] if cursor.description is None else cursor.fetchall()
            except psycopg.Error as error:
                self.note(f"{text}: {described(error)}")
                if sqlstate(error) not in refusals:
                    raise
                return []

        return self.patiently(" ".join(text.split()[:2]).split("(")[0].lower(), work, database, cluster)

    def prepare(self, db: Database) -> None:
        for text in (text for feature in self.features.values() for text in feature.prepared):
            db.execute(text)

    def now(self) -> str:
        return str(self.ask("SELECT now()::text")[0][0])

    def await_jobs(self) -> None:
        """On a busy machine a job may be slow, so it has more time while it gets further."""
        query = f"SELECT kind, state, phase, rows_done, description {OPEN_JOBS} ORDER BY job_id"
        jobs = self.ask(query)
        for _ in range(JOB_WAITS_MAX):
            with suppress(TimeoutError):
                until("the jobs end", lambda: not self.ask(query))
                return
            earlier, jobs = jobs, self.ask(query)
            if jobs == earlier:
                break
            self.note(f"the jobs have gone from {earlier} to {jobs}")
        if jobs:
            raise Fault("stuck job", jobs)

    def outwait_changes(self) -> None:
        """Changes of a table take turns. So after one that changes nothing, a change in doubt is over for good."""
        self.await_jobs()
        for table in TABLES:
            self.ask(f"ALTER TABLE IF EXISTS {table} ALTER tenant SET DEFAULT 0")

    def do(self, template: str | Sql, table: str = "") -> bool:
        """Makes a change that PostgreSQL will replay. Returns `True` if it has certainly taken effect."""
        sql = self.shop.spell(template, self.random, table)
        transaction = Transaction(user_of(sql), is_exact=sql.is_exact)
        transaction.statements = [(sql.for_postgres, None)] if sql.for_postgres else []
        is_in_doubt = False
        is_lone = LONE_CHANGE.fullmatch(sql.text) and not (sql.setting or sql.insists)
        is_followed = self.plan.follows_jobs and self.moments and is_lone
        while error := (self.follow if is_followed else self.send)(sql, transaction.user):
            state = sqlstate(error)
            if is_in_doubt and state == sql.if_repeated:
                break
            if state in (UNSUPPORTED, *sql.refusals):
                self.declined += 1
                return False
            if state == TOO_OLD and sql.needs_its_moment and self.has_replaced_shards:
                return False
            if state.startswith(REFUSALS) and sql.for_postgres:
                transaction.outcome, transaction.error = Outcome.REFUSED, described(error)
                break
            # A change of the sites' roles cancels the index builds and rewrites that are under way.
            if not ("25006" in self.errors and "the other site became the primary" in str(error)):
                self.tolerate(error, "change", since=transaction.began)
            if is_followed and state in ("57014", "58000"):
                return False
            if state.startswith(IN_DOUBT):
                is_in_doubt = True
                self.outwait_changes()
                if not sql.insists:
                    transaction.outcome = Outcome.UNKNOWN
                    break
            elif state not in PASSING and not sql.insists:
                return False
            self.node = self.cluster.any_node()
        if sql.setting:
            # The setting may leave the work to a job, whose failure or cancellation no client hears of.
            self.await_jobs()
            if self.errors and transaction.outcome is Outcome.COMMITTED and not sql.insists:
                transaction.outcome = Outcome.UNKNOWN
        self.record(transaction)
        return transaction.outcome is Outcome.COMMITTED

    def follow(self, sql: Sql, user: str) -> psycopg.Error | None:
        """Sends a lone change by any method. If its client hears no outcome, that of its job counts."""
        mark, then = f"/* {next(MARKS)} */", datetime.now(UTC) + timedelta(seconds=self.random.uniform(0.2, 1.5))
        waited = replace(sql, text=sql.text.replace(" ", f" {mark} ", 1))
        scheduled = replace(waited, text=f"{waited.text} AT TIMESTAMP '{then}'")
        deferred = [replace(waited, setting=ASYNCHRONOUSLY), scheduled]
        sent = self.random.choice([waited] * 3 + deferred)
        error = self.send(sent, user)
        if "is no time to come" in str(error):
            return self.follow(sql, user)
        if sqlstate(error).startswith(("08", "40003", "57P")) if error else sent in deferred:
            self.outwait_changes()
            # A deferred statement has a job of its own. A scaffold's job tells only of one of its attempts.
            aides = "'clean', 'scaffold'" if sent in deferred else "'clean'"
            jobs = f"FROM meridian.jobs WHERE kind NOT IN ({aides}) AND strpos(description, '{mark}') > 0"
            for state, message in self.ask(f"SELECT state, error {jobs} ORDER BY job_id DESC LIMIT 1"):
                self.note(f"  its job has {state}: {message}")
                code = re.findall(r" \(([0-9A-Z]{5})\)", message)[0] if state == "failed" else "57014"
                return None if state == "succeeded" else psycopg.errors.lookup(code)(message)
        return error

    def check_other_nodes(self, db: Database) -> None:
        """A change that was answered is in force everywhere."""
        with self.cluster.connect(node=(self.node + 1) % len(self.cluster.nodes)) as other:
            found, expected = (Counter(line for (line,) in each.execute(SCHEMA)) for each in (other, db))
        expect_equal("other node", {"schema": expected}, {"schema": found})

    def send(self, sql: Sql, user: str) -> psycopg.Error | None:
        texts = sql.text.split("; ") if "$$" not in sql.text else [sql.text]
        self.note(f"node {self.node}: {sql.text}")
        try:
            with self.cluster.connect(user, node=self.node) as db:
                db.execute("SET application_name = 'change'")
                for text in filter(None, [sql.setting, *(["BEGIN", *texts, "COMMIT"] if texts[1:] else texts)]):
                    db.execute(text)
                is_answered = not sql.setting and "AT TIMESTAMP" not in sql.text
                if self.plan.follows_jobs and self.moments and is_answered and not self.errors:
                    self.check_other_nodes(db)
        except psycopg.Error as error:
            self.note(f"  {described(error)}")
            return error
        return None
