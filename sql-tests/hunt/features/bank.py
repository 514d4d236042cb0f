"""The tables of the workload `bank` change under it, and its history must stay strictly serializable."""

import copies
from feature import Feature
from shop import expand
from workloads import running
from world import World

BANK, SECONDS = "bank", 8
CHANGES = [
    "CREATE {|UNIQUE }INDEX ON # (id, {balance|writer|(balance / 2)}){| WHERE balance > 50}",
    "ALTER TABLE # ADD CHECK ({balance > -100000|writer >= 0}){| NOT VALID}",
    "ALTER TABLE # ADD IF NOT EXISTS x bigint{| NOT NULL DEFAULT 7| DEFAULT (random() * 1000)::bigint}",
    "ALTER TABLE # DROP IF EXISTS x",
]


def change_under_load(world: World) -> None:
    world.ask(f"CREATE DATABASE {BANK}", "42P04")
    with running(world, BANK, ["bank"], SECONDS):
        for number, change in enumerate(world.random.choices(CHANGES, k=8)):
            world.is_cued |= number == 2
            world.ask(expand(world.random, change).replace("#", f"bank_{number % 2}"), database=BANK)
    world.patiently(BANK, lambda db: copies.check_indexes(db, ["bank_0", "bank_1"]), BANK)


FEATURE = Feature(
    # These take the workload's nodes away.
    excludes=["upgrade", "switch", "subscribers", "regions", "power", "cut"],
    changes=[change_under_load],
    gives_cue=True,
)
