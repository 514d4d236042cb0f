"""A pair of sites with backups and a subscriber, and what must hold after each move.

    outside --feed--> primary --item--> outside        two subscriptions
                      primary --------> standby
                      primary --------> kept, scheduled    two backup locations
"""

import itertools
import random
import time
from collections.abc import Callable
from dataclasses import dataclass
from pathlib import Path

from clusters import PATIENCE_SECONDS, Cluster, Refused, await_that, holds_within

# A follower tries again every five seconds. A reason that lasts this long is no passing loss of its connection.
LASTING_SECONDS = 12


class Fault(Exception):
    """Something was lost or differs, and no follower or command has said so."""


def ids(cluster: Cluster, table: str, database: str = "defaultdb") -> list[str]:
    return cluster.sql(f"SELECT id FROM {table} ORDER BY id", database)


@dataclass(frozen=True)
class Backup:
    moment: str
    # The rows of `item` that its cluster had.
    items: list[str]


@dataclass(frozen=True)
class Follower:
    name: str
    is_equal: Callable[[], bool]
    # Its reason for having stopped, if it gives one.
    reasons: Callable[[], list[str]]
    begin_anew: Callable[[], None]


class World:
    def __init__(self, folder: Path, seed: int, primary: Cluster, standby: Cluster, outside: Cluster) -> None:
        self.primary, self.standby, self.outside = primary, standby, outside
        self.random = random.Random(seed)
        self.numbers = itertools.count(1)
        self.backups: list[Backup] = []
        self.kept, self.scheduled, self.lost = (folder / name for name in ("kept", "scheduled", "lost"))

    def begin(self) -> None:
        for location in self.kept, self.scheduled, self.lost:
            location.mkdir()
        for cluster in self.primary, self.outside:
            cluster.start()
            cluster.command("init")
            cluster.await_clients()
            cluster.sql("CREATE TABLE item (id int PRIMARY KEY); CREATE TABLE feed (id int PRIMARY KEY)")
        self.primary.sql("CREATE PUBLICATION item FOR TABLE item")
        self.outside.sql("CREATE PUBLICATION feed FOR TABLE feed")
        self.subscribe("item")
        self.subscribe("feed")
        every = "EVERY '10 seconds' KEEP '10 seconds'"
        self.primary.sql(f"CREATE SCHEDULE often FOR BACKUP TABLE item INTO 'file://{self.scheduled}' {every}")
        self.add_standby()

    def add_standby(self) -> None:
        self.standby.start()
        names = ["--name", f"{self.standby.name}{next(self.numbers)}"]
        self.standby.command("init", "--standby-of", self.primary.addresses, *names)
        self.standby.await_clients()

    def exchange_roles(self) -> None:
        self.primary, self.standby = self.standby, self.primary
        is_writable = "SELECT 1 WHERE NOT pg_is_in_recovery()"
        await_that("the new primary takes writes", lambda: self.primary.sql(is_writable))

    def ends_of(self, table: str) -> tuple[Cluster, Cluster]:
        """The publisher and the subscriber."""
        return (self.primary, self.outside) if table == "item" else (self.outside, self.primary)

    def subscribe(self, table: str) -> None:
        publisher, subscriber = self.ends_of(table)
        ports = publisher.sql_ports + (self.standby.sql_ports if publisher is self.primary else [])
        hosts = f"host={','.join('127.0.0.1' for _ in ports)} port={','.join(map(str, ports))}"
        connection = f"{hosts} user=root dbname=defaultdb target_session_attrs=read-write connect_timeout=3"
        subscriber.sql(f"DROP SUBSCRIPTION IF EXISTS {table}")
        subscriber.sql(f"DELETE FROM {table}")
        slot = f"slot_name = {table}{next(self.numbers)}"
        subscriber.sql(f"CREATE SUBSCRIPTION {table} CONNECTION '{connection}' PUBLICATION {table} WITH ({slot})")

    def insert(self, cluster: Cluster, table: str) -> None:
        rows = ", ".join(f"({next(self.numbers)})" for _ in range(self.random.randint(1, 5)))
        statement = f"INSERT INTO {table} VALUES {rows} ON CONFLICT DO NOTHING"
        await_that("a write", lambda: cluster.sql(statement) == [])

    def write(self) -> None:
        self.insert(self.primary, "item")
        self.insert(self.outside, "feed")

    def back_up(self, cluster: Cluster, location: Path) -> Backup:
        items = ids(cluster, "item")
        cluster.sql(f"BACKUP TABLE item INTO 'file://{location}'")
        return Backup(cluster.sql("SELECT now()")[0], items)

    def check_backup(self, backup: Backup, location: Path) -> None:
        name = f"restored{next(self.numbers)}"
        try:
            source = f"'file://{location}' AS OF SYSTEM TIME '{backup.moment}'"
            self.outside.sql(f"RESTORE TABLE item FROM {source} INTO {name}")
        except Refused as refusal:
            raise Fault(f"a backup has succeeded, and cannot be restored: {refusal}") from refusal
        if (restored := ids(self.outside, name)) != backup.items:
            raise Fault(f"the backup of {backup.moment} restores {restored}, but its cluster had {backup.items}")
        self.outside.sql(f"DROP TABLE {name}")

    def subscriber(self, table: str) -> Follower:
        publisher, subscriber = self.ends_of(table)
        return Follower(
            f"the subscriber of {table}",
            lambda: ids(subscriber, table) == ids(publisher, table),
            lambda: subscriber.sql("SELECT error FROM meridian.subscriptions WHERE error IS NOT NULL"),
            lambda: self.subscribe(table),
        )

    def followers(self) -> list[Follower]:
        standby = Follower(
            "the standby",
            lambda: all(ids(self.standby, table) == ids(self.primary, table) for table in ("item", "feed")),
            lambda: self.standby.sql("SELECT state FROM meridian.standby WHERE state IN ('forked', 'lost')"),
            lambda: self.standby.command("standby", "rejoin", "--lost-into", f"file://{self.lost}"),
        )
        return [self.subscriber("feed"), self.subscriber("item"), standby]

    def settle(self, may_have_forked: bool = False) -> None:
        """After new writes each follower equals its source. After a fork it may say why not, and then begins anew."""
        self.write()
        for follower in self.followers():
            if reason := self.outcome(follower, may_have_forked):
                print(f"  {follower.name} has stopped: {reason}", flush=True)
                follower.begin_anew()
                self.outcome(follower, may_stop=False)

    @staticmethod
    def outcome(follower: Follower, may_stop: bool) -> str | None:
        """None once the follower equals its source, or else its lasting reason."""
        end, reasons, since = time.monotonic() + PATIENCE_SECONDS, list[str](), 0.0
        while time.monotonic() < end:
            if holds_within(1, follower.is_equal):
                return None
            try:
                now = follower.reasons()
            except (OSError, Refused):
                now = []
            if now != reasons:
                reasons, since = now, time.monotonic()
            if may_stop and reasons and time.monotonic() - since > LASTING_SECONDS:
                return reasons[0]
        raise Fault(f"{follower.name} differs from its source, and says {reasons or 'nothing'}")
