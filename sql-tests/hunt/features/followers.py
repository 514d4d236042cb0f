"""Followers beside the seed's stream: slots that share the tenants, the text plugins, and a subscription.

Each begins in the first round, or anew after one that has lost the past, and is compared after every later one.
"""

from collections import Counter

import copies
from cluster import DATABASE
from faults import expect_equal
from feature import Feature, Sql
from pairs.pair import until
from shop import BOOKS, TABLES
from stream import Stream, make_slot
from world import World

HALVES = {"even": "tenant % 2 = 0", "odd": "tenant % 2 = 1"}
PLUGINS = ["wal2json", "test_decoding"]


def publish(world: World, name: str) -> None:
    """A table that was dropped has left the publication."""
    tables = ", ".join(f"{table} WHERE ({HALVES[name]})" for table in TABLES)
    world.ask(f"ALTER PUBLICATION {name} SET TABLE books.ledger, {tables}")


def check_halves(world: World) -> None:
    for name, condition in HALVES.items():
        if name in world.streams:
            world.streams[name].check()
        publish(world, name)
        if name not in world.streams:
            world.streams[name] = Stream(world, name, condition)


def check_plugins(world: World) -> None:
    """Each plugin must show the name of each commit in the ledger once."""
    for plugin in PLUGINS:
        if len(world.moments) == 1:
            make_slot(world, plugin, plugin)
            continue
        names = world.moments[-1].state["ledger"] - world.moments[-2].state["ledger"]
        changes = world.ask(f"SELECT data FROM pg_logical_slot_get_changes('{plugin}', NULL, NULL)")
        text = "".join(data for (data,) in changes)
        shown = {name: text.count(f"'{name}'") + text.count(f'"{name}"') for name in names}
        expect_equal(plugin, {"ledger": names}, {"ledger": Counter(shown)})


def check_subscription(world: World) -> None:
    if len(world.moments) == 1:
        if world.ask("SELECT FROM pg_database WHERE datname = 'mirror'"):
            world.ask("DROP SUBSCRIPTION mirror", database="mirror")
            world.ask("DROP DATABASE mirror WITH (FORCE)")
        world.ask("CREATE DATABASE mirror")
        for statement in (text for text in BOOKS if text.startswith("CREATE")):
            world.ask(statement, database="mirror")
        source = world.cluster.address(DATABASE)
        world.ask(f"CREATE SUBSCRIPTION mirror CONNECTION '{source}' PUBLICATION books", database="mirror")

    def books(database: str) -> dict[str, object]:
        tables = ["books.ledger", "books.accounts"]
        return world.patiently("subscription", lambda db: {name: copies.rows(db, name) for name in tables}, database)

    until("the subscription catches up", lambda: books("mirror") == books(DATABASE))


FEATURE = Feature(
    # These events end the history that a slot relies on, or leave the slots at the other site.
    excludes=["collect", "give_up", "switch", "upgrade", "fail_over", "set_back", "recover"],
    setup=[
        *(Sql(f"CREATE PUBLICATION {name} WITH (publish_via_partition_root)", "", as_root=True) for name in HALVES),
        Sql("CREATE PUBLICATION books FOR TABLE books.ledger, books.accounts", "", as_root=True),
    ],
    changes=["UPDATE @t SET v = v + 1 WHERE tenant = @tenant", "DELETE FROM @t WHERE tenant = @tenant AND v % 2 = 0"],
    checks=[check_halves, check_plugins, check_subscription],
)
