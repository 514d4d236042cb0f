"""Whole databases that Meridian fills: from a template, from its own dump, and from PostgreSQL by an import."""

import subprocess

import copies
from cluster import DATABASE
from faults import Fault, expect_equal
from feature import Feature, Sql
from world import World

CLONE = f"CREATE DATABASE clone TEMPLATE {DATABASE}"


def drop(world: World) -> None:
    world.ask("DROP DATABASE IF EXISTS clone WITH (FORCE)")


def clone_beside_writers(world: World) -> None:
    """Its moment is unknown, but any moment has the same sum and whole indexes."""
    if world.do(Sql(CLONE, "", as_root=True, refusals=("42P04",))):
        money = world.patiently("clone", lambda db: copies.lines(db, copies.MONEY), "clone")
        expect_equal("clone", {"money": world.moments[0].state["money"]}, {"money": money})
        world.patiently("cloned indexes", copies.check_indexes, "clone")


def check_template(world: World) -> None:
    world.ask(CLONE)
    found = world.patiently("template", lambda db: copies.snapshot(world, db), "clone")
    expect_equal("template", world.moments[-1].state, found)


def check_own_dump(world: World) -> None:
    world.ask("CREATE DATABASE clone")
    with world.cluster.connect(database="clone") as target:
        copies.load_dump(world, target)
        copies.check_by_definitions(world, "own dump", target)


def check_import(world: World) -> None:
    with world.cluster.connect() as db:
        sides = ["--from", world.oracle.info.dsn, "--to", f"{db.info.dsn} dbname=clone"]
    for step in "start", "finish":
        done = subprocess.run([world.cluster.binary, "import", step, *sides], capture_output=True, text=True)
        if done.returncode:
            raise Fault(f"import {step}", done.stdout + done.stderr)
    with world.cluster.connect(database="clone") as target:
        copies.check_by_definitions(world, "import", target)


def check_one(world: World) -> None:
    drop(world)
    if world.random.random() < 0.5:
        world.random.choice([check_template, check_own_dump, check_import])(world)
        drop(world)


# A database with regions has a hidden column, which no dump gives to another.
FEATURE = Feature(excludes=["regions", "upgrade"], changes=[clone_beside_writers], checks=[check_one])
