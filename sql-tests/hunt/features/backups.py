"""Restores and backups as changes, so that events meet their jobs. Every seed has a chain of backups anyway."""

import copies
from feature import Feature, Sql
from world import World


def restore_the_database(world: World) -> None:
    copies.check_restored_database(world, world.random.choice(world.moments))


def restore_a_table(world: World) -> None:
    source = world.random.choice([world.backups, "SYSTEM"])
    # A restored foreign key would tie the copy to the writers' parents.
    if not world.ask("SELECT FROM pg_constraint WHERE conrelid = 'orders'::regclass AND contype = 'f'"):
        copies.check_restored_table(world, world.moments[-1], "orders", source)


def back_up_in_full(world: World) -> None:
    folder = world.cluster.folder / f"full{len(world.log)}"
    folder.mkdir()
    if world.do(Sql(f"BACKUP INTO 'file://{folder}'", "", as_root=True, needs_its_moment=True)):
        world.ask(f"CHECK BACKUP IN 'file://{folder}'")


FEATURE = Feature(
    covers=["backup", "restore"],
    changes=[restore_the_database, restore_a_table, restore_a_table, back_up_in_full],
)
