"""What follows a primary across a loss of commits: two subscriptions, the standby, and two locations of backups.

    outside --feed--> primary --item--> outside
                      primary --------> standby
                      primary --------> kept, scheduled

The tables `item` and `feed` lie apart from the shop, and PostgreSQL does not replay them.
"""

import itertools
import time
from collections import Counter
from collections.abc import Callable
from contextlib import suppress
from dataclasses import dataclass
from functools import lru_cache
from pathlib import Path

import copies
import psycopg
from cluster import OUTSIDE, PATIENCE_SECONDS, Cluster
from faults import Fault, described, difference, expect_equal, sqlstate
from pairs.pair import until
from servers.meridian import SQL
from world import World

HOME, TABLES = "defaultdb", ["item", "feed"]
# A follower tries again every five seconds. A reason that lasts this long is no passing loss of its connection.
LASTING_SECONDS = 12


def tell(cluster: Cluster, text: str, database: str = HOME, node: int | None = None) -> None:
    """An operator's statement must succeed at the first attempt, whatever the round's event explains."""
    try:
        with cluster.connect(database=database, node=node) as db:
            db.execute(text)
    except psycopg.Error as error:
        raise Fault(f"error {sqlstate(error)}", f"{text} (in {database}): {described(error)}") from error


def lines(cluster: Cluster, query: str) -> Counter[str]:
    with cluster.connect(database=HOME) as db:
        return copies.lines(db, query)


def ids(cluster: Cluster, table: str) -> Counter[str]:
    return lines(cluster, f"SELECT id FROM {table}")


@dataclass(frozen=True)
class Backup:
    location: Path
    time: str
    # The rows of `item` that its cluster had.
    items: Counter[str]


@dataclass(frozen=True)
class Follower:
    name: str
    cluster: Cluster
    source: Cluster
    tables: list[str]
    # A query for the reason why it has stopped.
    reasons: str
    begin_anew: Callable[[], object]

    def difference(self) -> str:
        expected, found = ({table: ids(site, table) for table in self.tables} for site in (self.source, self.cluster))
        return difference(expected, found)

    def is_equal(self) -> bool:
        return not self.difference()

    def outcome(self, may_stop: bool) -> str | None:
        """None once it equals its source, or else its lasting reason."""
        end, reasons, since = time.monotonic() + PATIENCE_SECONDS, list[str](), 0.0
        differences = ""
        while time.monotonic() < end:
            try:
                if not (differences := self.difference()):
                    return None
            except psycopg.Error as error:
                differences = f" {described(error)}"
            now = []
            with suppress(psycopg.Error):
                now = list(lines(self.cluster, self.reasons))
            if now != reasons:
                reasons, since = now, time.monotonic()
            if may_stop and reasons and time.monotonic() - since > LASTING_SECONDS:
                return reasons[0]
            time.sleep(0.5)
        raise Fault(self.name, f"it differs from its source, and says {reasons or 'nothing'}:{differences}")


class Partners:
    def __init__(self, world: World) -> None:
        self.world, self.numbers, self.backups = world, itertools.count(1), list[Backup]()
        self.kept, self.scheduled, self.lost = map(world.new_folder, ["kept", "scheduled", "lost"])
        self.outside = world.new_cluster(OUTSIDE, 1)
        for cluster, published in (world.cluster, "item"), (self.outside, "feed"):
            for table in TABLES:
                tell(cluster, f"CREATE TABLE {table} (id int PRIMARY KEY)")
            tell(cluster, f"CREATE PUBLICATION {published} FOR TABLE {published}")
        for table in TABLES:
            self.subscribe(table)
        every = "EVERY '10 seconds' KEEP '10 seconds'"
        tell(world.cluster, f"CREATE SCHEDULE often FOR BACKUP TABLE item INTO 'file://{self.scheduled}' {every}")

    def ends_of(self, table: str) -> tuple[Cluster, Cluster]:
        """The publisher and the subscriber."""
        return (self.world.cluster, self.outside) if table == "item" else (self.outside, self.world.cluster)

    def subscribe(self, table: str) -> None:
        publisher, subscriber = self.ends_of(table)
        sites = [publisher, self.world.standby if table == "item" else None]
        ports = [str(site.port + SQL + node) for site in sites if site for node in site.nodes]
        hosts = f"host={','.join('127.0.0.1' for _ in ports)} port={','.join(ports)}"
        connection = f"{hosts} user=root dbname={HOME} target_session_attrs=read-write connect_timeout=3"
        slot = f"WITH (slot_name = {table}{next(self.numbers)})"
        tell(subscriber, f"DROP SUBSCRIPTION IF EXISTS {table}")
        tell(subscriber, f"DELETE FROM {table}")
        tell(subscriber, f"CREATE SUBSCRIPTION {table} CONNECTION '{connection}' PUBLICATION {table} {slot}")

    def insert(self, cluster: Cluster, table: str) -> None:
        rows = ", ".join(f"({next(self.numbers)})" for _ in range(self.world.random.randint(1, 5)))
        self.world.ask(f"INSERT INTO {table} VALUES {rows} ON CONFLICT DO NOTHING", database=HOME, cluster=cluster)

    def write(self) -> None:
        for table in TABLES:
            self.insert(self.ends_of(table)[0], table)

    def back_up(self, cluster: Cluster, location: Path) -> Backup:
        items = ids(cluster, "item")
        tell(cluster, f"BACKUP TABLE item INTO 'file://{location}'")
        [now] = lines(cluster, "SELECT now()::text")
        return Backup(location, now, items)

    def keep_a_backup(self, cluster: Cluster) -> None:
        self.backups.append(self.back_up(cluster, self.kept))

    def check_backup(self, backup: Backup) -> None:
        source = f"'file://{backup.location}' AS OF SYSTEM TIME '{backup.time}'"
        tell(self.outside, f"RESTORE TABLE item FROM {source} INTO restored")
        expect_equal(f"{backup.location.name} backup", {"item": backup.items}, {"item": ids(self.outside, "restored")})
        tell(self.outside, "DROP TABLE restored")

    def subscriber(self, table: str) -> Follower:
        source, cluster = self.ends_of(table)
        reasons = "SELECT error FROM meridian.subscriptions WHERE error IS NOT NULL"
        return Follower(f"subscriber of {table}", cluster, source, [table], reasons, lambda: self.subscribe(table))

    def rejoin(self) -> None:
        assert self.world.standby
        self.world.standby.command("standby", "rejoin", "--lost-into", f"file://{self.lost}")

    def await_subscribers(self) -> None:
        for table in TABLES:
            until(f"{table} has arrived", self.subscriber(table).is_equal)

    def await_slot(self) -> None:
        """A change of roles loses a slot that stands before the standby's copy, so the slot must first pass it."""
        self.settle()
        [now] = lines(self.world.cluster, "SELECT pg_current_wal_lsn()::text")
        self.write()
        passed = f"SELECT 1 FROM pg_replication_slots WHERE slot_name LIKE 'item%' AND confirmed_flush_lsn > '{now}'"
        until("the subscriber confirms its place", lambda: lines(self.world.cluster, passed))

    def settle(self, may_have_forked: bool = False) -> None:
        """After new writes each follower equals its source. After a fork it may say why not, and then begins anew."""
        world, followers = self.world, [self.subscriber("feed"), self.subscriber("item")]
        if world.standby:
            reasons = "SELECT state FROM meridian.standby WHERE state IN ('forked', 'lost')"
            followers.append(Follower("standby", world.standby, world.cluster, TABLES, reasons, self.rejoin))
        self.write()
        copies.await_frontier(world)
        for follower in followers:
            if reason := follower.outcome(may_have_forked):
                world.note(f"the {follower.name} has stopped: {reason}")
                follower.begin_anew()
                follower.outcome(may_stop=False)


@lru_cache(1)
def partners_of(world: World) -> Partners:
    return Partners(world)
