"""What operators do. A move begins and ends with a primary that serves, and a standby of it."""

import shutil
import signal
import time
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor

from clusters import Cluster, await_that, holds_within
from world import Fault, World, ids

Move = Callable[[World], None]
MOVES: dict[str, Move] = {}

# Longer than a job's lease, and than the schedule's interval and retention.
PAST_A_LEASE_SECONDS = 15


def move(run: Move) -> Move:
    MOVES[run.__name__] = run
    return run


def keep_a_backup(world: World) -> None:
    world.backups.append(world.back_up(world.primary, world.kept))


def write_what_will_be_lost(world: World) -> None:
    """Lets the subscribers and a backup get hold of new commits."""
    world.write()
    for table in "item", "feed":
        await_that(f"{table} has arrived", world.subscriber(table).is_equal)
    keep_a_backup(world)
    # The primary's subscription confirms its place to the publisher within this time.
    time.sleep(world.random.choice([0, 3, 11]))


def be_at_the_large_site(world: World) -> None:
    if len(world.primary.nodes) < 3:
        switch(world)


@move
def switch(world: World) -> None:
    world.primary.command("standby", "switch")
    world.exchange_roles()
    world.settle()


@move
def restart(world: World) -> None:
    cluster = world.random.choice([world.primary, world.standby, world.outside])
    cluster.end()
    cluster.start()
    cluster.await_clients()
    world.settle()


@move
def rehearse(world: World) -> None:
    """The standby becomes a copy for a drill, and runs for a while without the primary. A new standby replaces it."""
    copy = world.standby
    world.primary.command("standby", "detach")
    copy.command("standby", "promote", "--yes")
    world.primary.end()
    chains = set(world.scheduled.iterdir())
    world.insert(copy, "item")
    world.insert(world.outside, "feed")
    world.backups.append(world.back_up(copy, world.kept))
    if holds_within(2 * PAST_A_LEASE_SECONDS, lambda: chains - set(world.scheduled.iterdir())):
        raise Fault("the detached copy has deleted a chain of the primary's backups")
    copy.end()
    copy.wipe(copy.nodes)
    world.primary.start()
    world.primary.await_clients()
    world.add_standby()
    world.settle()


@move
def fail_over(world: World) -> None:
    """The primary is lost with commits that the standby lacks, and rejoins later."""
    world.standby.end()
    write_what_will_be_lost(world)
    world.primary.end()
    world.standby.start()
    world.standby.await_clients()
    world.standby.command("standby", "promote", "--yes")
    world.exchange_roles()
    world.standby.start()
    world.standby.command("standby", "rejoin", "--lost-into", f"file://{world.lost}")
    world.settle(may_have_forked=True)


@move
def set_back(world: World) -> None:
    """The primary starts from earlier copies of all its folders."""
    primary = world.primary
    folders = [(primary.data(node), primary.folder / f"copy{node}") for node in primary.nodes]
    primary.end(how=signal.SIGTERM)
    for data, copy in folders:
        shutil.copytree(data, copy)
    primary.start()
    write_what_will_be_lost(world)
    await_that("the standby has it", lambda: ids(world.standby, "item") == ids(primary, "item"))
    primary.end()
    primary.wipe(primary.nodes)
    for data, copy in folders:
        copy.rename(data)
    primary.start()
    primary.await_clients()
    world.settle(may_have_forked=True)


@move
def recover(world: World) -> None:
    """Two nodes are lost for good, with commits that the third one lacks. New nodes take their places."""
    be_at_the_large_site(world)
    primary = world.primary
    survivor, *lost = world.random.sample(primary.nodes, 3)
    lost_ids = ",".join(map(primary.node_id, lost))
    primary.end([survivor])
    write_what_will_be_lost(world)
    primary.end(lost)
    primary.wipe(lost)
    primary.start([survivor])
    primary.command("node", "recover", "--lost", lost_ids, "--yes")
    primary.start(lost)
    primary.await_clients()
    short = "SELECT shard FROM meridian.replicas GROUP BY shard HAVING count(*) FILTER (WHERE kind = 'voter') < 3"
    await_that("all shards have three voters", lambda: not primary.sql(short))
    world.settle(may_have_forked=True)


def run_paused(cluster: Cluster, node: int, statement: str, its_job: str) -> None:
    job = f"SELECT 1 FROM meridian.jobs WHERE {its_job}"
    cluster.sql("SET CLUSTER SETTING backups.bytes_per_second = '1MB'")
    with ThreadPoolExecutor() as pool:
        # The client's answer is open: it may be told that its job has been taken over.
        pool.submit(cluster.sql, statement, node=node)
        await_that("the job has begun", lambda: cluster.sql(job))
        cluster.pause(node)
        try:
            time.sleep(PAST_A_LEASE_SECONDS)
            await_that("the job has succeeded", lambda: cluster.sql(f"{job} AND state = 'succeeded'"))
        finally:
            cluster.wake(node)
    cluster.await_clients()


@move
def pause_a_job(world: World) -> None:
    """The node of a backup or a restore sleeps past its lease. It wakes once the work has been done elsewhere."""
    be_at_the_large_site(world)
    primary, node = world.primary, world.random.randrange(3)
    source, target = (f"{name}{next(world.numbers)}" for name in ("source", "target"))
    location = world.kept.with_name(source)
    location.mkdir()
    contents = "SELECT count(*), (SELECT count(*) FROM pg_largeobject_metadata) FROM ballast"
    primary.sql(f"CREATE DATABASE {source}")
    primary.sql("CREATE TABLE ballast AS SELECT g, repeat(md5(g::text), 5) FROM generate_series(1, 20000) g", source)
    primary.sql("SELECT lo_from_bytea(0, 'large')", source)
    statements = {
        "backup": f"BACKUP DATABASE {source} INTO 'file://{location}'",
        "restore": f"RESTORE DATABASE {source} FROM 'file://{location}' INTO {target}",
    }
    paused_kind = world.random.choice(list(statements))
    for kind, statement in statements.items():
        if kind == paused_kind:
            run_paused(primary, node, statement, f"kind = '{kind}' AND description LIKE '%{source}%'")
        else:
            primary.sql(statement)
    if (restored := primary.sql(contents, target)) != primary.sql(contents, source):
        raise Fault(f"the restored database has {restored} rows and large objects")
    primary.sql(f"CHECK BACKUP IN 'file://{location}'")
    for database in source, target:
        primary.sql(f"DROP DATABASE {database}")
    world.settle()
