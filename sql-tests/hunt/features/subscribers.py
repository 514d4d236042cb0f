"""A subscriber, a publisher and a schedule of backups, which must outlast what operators do to the sites."""

from feature import Feature
from partners import partners_of
from world import World


def check_followers(world: World) -> None:
    partners = partners_of(world)
    partners.settle()
    partners.keep_a_backup(world.cluster)
    partners.check_backup(partners.back_up(world.cluster, partners.scheduled))


def check_kept_backups(world: World) -> None:
    partners = partners_of(world)
    for backup in partners.backups:
        partners.check_backup(backup)


FEATURE = Feature(
    # A standby has one region, `recover` needs a cluster of three nodes, and the others end the slots' history.
    excludes=["regions", "move", "collect", "give_up", "upgrade"],
    changes=[lambda world: partners_of(world).write()],
    checks=[check_followers],
    last_checks=[check_kept_backups],
)
