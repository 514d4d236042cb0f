"""The servers of one seed, and the ways in which changes and events speak to them."""

import time
from collections.abc import Callable
from contextlib import ExitStack
from dataclasses import dataclass
from pathlib import Path
from random import Random
from typing import TYPE_CHECKING, Any, TypeVar

import psycopg
from cluster import DATABASE, OWNER, PATIENCE_SECONDS, Cluster, Database
from faults import IN_DOUBT, PASSING, REFUSALS, UNSUPPORTED, Fault, State, described, sqlstate
from feature import Feature, Sql, features
from pairs.pair import until
from replay import Outcome, Transaction
from servers.meridian import SQL
from shop import TABLES, Shop

if TYPE_CHECKING:
    from plan import Plan
    from stream import Stream

T = TypeVar("T")
# A schedule never ends, and a cleanup may wait for `gc.ttl`.
OPEN_JOBS = "FROM meridian.jobs WHERE finished IS NULL AND kind NOT IN ('schedule', 'clean')"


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
        self.is_cued = False
        # Tables that were dropped. A stream does not tell of that.
        self.replaced: set[str] = set()
        self.has_met_a_job = False
        self.has_changed_roles = False

    def new_folder(self, name: str) -> Path:
        (self.folder / name).mkdir()
        return self.folder / name

    def new_cluster(self, offset: int, nodes: int) -> Cluster:
        cluster = self.stack.enter_context(Cluster(self.port + offset, ["us"] * nodes, self.plan.variants))
        cluster.form()
        return cluster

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
        if not sqlstate(error).startswith(PASSING + self.errors):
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
                if sqlstate(error) not in refusals:
                    raise
                self.note(f"{text}: {error}")
                return []

        return self.patiently(" ".join(text.split()[:2]).split("(")[0].lower(), work, database, cluster)

    def now(self) -> str:
        return str(self.ask("SELECT now()::text")[0][0])

    def await_jobs(self) -> None:
        try:
            until("the jobs end", lambda: not self.ask(f"SELECT {OPEN_JOBS}"))
        except TimeoutError:
            raise Fault("stuck job", self.ask(f"SELECT kind, state, phase, description {OPEN_JOBS}")) from None

    def outwait_changes(self) -> None:
        """Changes of a table take turns. So after one that changes nothing, a change in doubt is over for good."""
        self.await_jobs()
        for table in TABLES:
            self.ask(f"ALTER TABLE IF EXISTS {table} ALTER tenant SET DEFAULT 0")

    def do(self, template: str | Sql, table: str = "") -> bool:
        """Makes a change that PostgreSQL will replay. Returns `True` if it has certainly taken effect."""
        sql = self.shop.spell(template, self.random, table)
        transaction = Transaction(user_of(sql))
        transaction.statements = [(sql.for_postgres, None)] if sql.for_postgres else []
        is_in_doubt = False
        while error := self.send(sql, transaction.user):
            state = sqlstate(error)
            if is_in_doubt and state == sql.if_repeated:
                break
            if state in (UNSUPPORTED, *sql.refusals):
                self.declined += 1
                return False
            if state.startswith(REFUSALS) and sql.for_postgres:
                transaction.outcome, transaction.error = Outcome.REFUSED, described(error)
                break
            self.tolerate(error, "change", since=transaction.began)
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

    def send(self, sql: Sql, user: str) -> psycopg.Error | None:
        texts = sql.text.split("; ") if "$$" not in sql.text else [sql.text]
        self.note(f"node {self.node}: {sql.text}")
        try:
            with self.cluster.connect(user, node=self.node) as db:
                db.execute("SET application_name = 'change'")
                for text in filter(None, [sql.setting, *(["BEGIN", *texts, "COMMIT"] if texts[1:] else texts)]):
                    db.execute(text)
        except psycopg.Error as error:
            self.note(f"  {described(error)}")
            return error
        return None
