"""Events that operators cause with whole sites. Each needs a standby, and the feature `subscribers`."""

import shutil
import time
from concurrent.futures import ThreadPoolExecutor
from functools import partial, wraps

import copies
from faults import Fault, expect_equal
from pairs.pair import until
from partners import ids, partners_of, tell
from rounds import Play, Round
from shop import CONTENTS, ballast
from world import World

# Longer than a job's lease.
PAUSE_SECONDS = 15
# Longer than a job's lease, and than the schedule's interval and retention, together.
REHEARSAL_SECONDS = 30
SHORT_OF_VOTERS = "SELECT shard FROM meridian.replicas GROUP BY shard HAVING count(*) FILTER (WHERE kind = 'voter') < 3"


def at_either_site(move: Play) -> Play:
    """The move may begin at the site of one node. Other events need the large site, so the round ends there."""

    @wraps(move)
    def play(turn: Round, world: World) -> None:
        if not world.plan.is_scripted and turn.random.random() < 0.4:
            world.switch_over()
        partners_of(world).settle()
        move(turn, world)
        partners_of(world).await_slot()
        if len(world.cluster.nodes) == 1:
            # The large site may be a new copy, which has no past.
            turn.has_lost_the_past = True
            world.switch_over()

    return play


def write_what_will_be_lost(turn: Round, world: World) -> None:
    """Plays the round's change, and lets the subscribers and a backup get hold of new commits.

    PostgreSQL does not replay these transactions, so no trace of them may stay in the shop.
    """
    partners, kept = partners_of(world), len(world.history)
    world.node = world.cluster.any_node()
    turn.play_calmly()
    del world.history[kept:]
    turn.has_lost_the_past = True
    partners.write()
    partners.await_subscribers()
    partners.keep_a_backup(world.cluster)
    # The primary's subscription confirms its place to the publisher within this time.
    time.sleep(turn.random.choice([0, 3, 11]))


@at_either_site
def restart(turn: Round, world: World) -> None:
    """All nodes of the primary, of the standby or of the outside cluster are killed, and start again."""
    assert world.standby
    cluster = turn.random.choice([world.cluster, world.standby, partners_of(world).outside])
    with turn.midway():
        cluster.kill(cluster.nodes)
        cluster.bring_up()


@at_either_site
def rehearse(turn: Round, world: World) -> None:
    """The standby becomes a copy for a drill, and runs for a while without the primary. A new standby replaces it."""
    assert world.standby
    primary, copy, partners = world.cluster, world.standby, partners_of(world)
    turn.play_calmly()
    primary.command("standby", "detach")
    copy.command("standby", "promote", "--yes")
    primary.kill(primary.nodes)
    chains = set(partners.scheduled.iterdir())
    partners.insert(copy, "item")
    partners.insert(partners.outside, "feed")
    partners.keep_a_backup(copy)
    time.sleep(REHEARSAL_SECONDS)
    if deleted := chains - set(partners.scheduled.iterdir()):
        raise Fault("chains", f"the detached copy has deleted the primary's backups {deleted}")
    copy.destroy(copy.nodes)
    primary.bring_up()
    copy.initialise("--standby-of", primary.peers, "--name", f"standby{next(partners.numbers)}")


@at_either_site
def fail_over(turn: Round, world: World) -> None:
    """The primary is lost with commits that the standby lacks, and rejoins later."""
    assert world.standby
    old, new = world.cluster, world.standby
    new.kill(new.nodes)
    write_what_will_be_lost(turn, world)
    old.kill(old.nodes)
    new.bring_up()
    new.command("standby", "promote", "--yes")
    world.exchange_roles()
    old.boot(old.nodes)
    partners_of(world).rejoin()
    partners_of(world).settle(may_have_forked=True)


@at_either_site
def set_back(turn: Round, world: World) -> None:
    """The primary starts from earlier copies of all its data directories."""
    primary, standby = world.cluster, world.standby
    assert standby
    folders = [(primary.data(node), primary.folder / f"copy{node}") for node in primary.nodes]
    primary.stop(*primary.nodes)
    for data, copy in folders:
        shutil.copytree(data, copy)
    primary.bring_up()
    write_what_will_be_lost(turn, world)
    until("the standby has it", lambda: ids(standby, "item") == ids(primary, "item"))
    primary.destroy(primary.nodes)
    for data, copy in folders:
        copy.rename(data)
    primary.bring_up()
    partners_of(world).settle(may_have_forked=True)


def recover(turn: Round, world: World) -> None:
    """Two nodes are lost for good, with commits that the third one lacks. New nodes take their places."""
    primary = world.cluster
    survivor, *lost = turn.random.sample(primary.nodes, 3)
    lost_ids = ",".join(map(world.node_id, lost))
    partners_of(world).settle()
    # The survivor must have the shop's earlier commits, for which a majority without it may have sufficed.
    time.sleep(2)
    primary.kill([survivor])
    write_what_will_be_lost(turn, world)
    primary.destroy(lost)
    primary.boot([survivor])
    primary.command("node", "recover", "--lost", lost_ids, "--yes")
    primary.boot(lost)
    primary.await_clients()
    until("all shards have three voters", lambda: not world.ask(SHORT_OF_VOTERS))
    partners_of(world).settle(may_have_forked=True)
    partners_of(world).await_slot()


def pause_a_job(turn: Round, world: World) -> None:
    """After the change, the node of a large backup or restore sleeps until another one has done its work."""
    turn.play_calmly()
    primary, node = world.cluster, turn.random.choice(world.cluster.nodes)
    source, target = (f"{name}{next(partners_of(world).numbers)}" for name in ("source", "target"))
    location = f"'file://{world.new_folder(source)}'"
    tell(primary, f"CREATE DATABASE {source}")
    for text in ballast(world.plan.variants):
        tell(primary, text, source)
    texts = {"backup": f"BACKUP DATABASE {source} INTO {location}"}
    texts["restore"] = f"RESTORE DATABASE {source} FROM {location} INTO {target}"
    paused_kind = turn.random.choice(list(texts))
    for kind, text in texts.items():
        if kind != paused_kind:
            tell(primary, text)
            continue
        job = f"SELECT FROM meridian.jobs WHERE kind = '{kind}' AND description LIKE '%{source}%'"
        turn.brake(True)
        with ThreadPoolExecutor() as pool:
            # The client's answer is open: it may be told that its job has been taken over.
            pool.submit(tell, primary, text, node=node)
            until("the job begins", partial(world.ask, job))
            with primary.paused(node):
                time.sleep(PAUSE_SECONDS)
                # Under `small` a restore rests after every other row, so with brakes it would take minutes.
                turn.brake(False)
                until("the job succeeds", partial(world.ask, f"{job} AND state = 'succeeded'"))
        primary.await_clients()
    with primary.connect(database=source) as old, primary.connect(database=target) as new:
        expect_equal("restored database", {source: copies.lines(old, CONTENTS)}, {source: copies.lines(new, CONTENTS)})
    for text in f"CHECK BACKUP IN {location}", f"DROP DATABASE {source}", f"DROP DATABASE {target}":
        tell(primary, text)
