"""What happens to a cluster. An event plays one round, and leaves a cluster that serves."""

import re
import time
from collections.abc import Sequence
from concurrent.futures import ThreadPoolExecutor, wait
from dataclasses import dataclass
from functools import cache
from pathlib import Path

import psutil
from cluster import DATABASE
from copies import await_frontier
from disk import Disk
from faults import OF_OUTAGES, TOO_OLD, Fault
from operators import fail_over, pause_a_job, recover, rehearse, restart, set_back
from pairs.pair import run, until
from rounds import Deck, Play, Round
from shop import ROOT, TABLES
from upgrades import upgrade
from world import OPEN_JOBS, World

TESTS = Path(__file__).parents[1]
# Longer than the lease of a job, and so than that of a leader.
PAST_A_LEASE_SECONDS = 12


@dataclass(frozen=True)
class Event:
    play: Play
    # The SQLSTATEs that it explains.
    errors: tuple[str, ...] = ()
    # Features.
    needs: Sequence[str] = ()
    nodes: int = 3
    needs_standby: bool = False
    # It costs little, so it meets several changes of a seed.
    recurs: bool = False
    # No round can follow it.
    is_last: bool = False


def victim(turn: Round) -> int:
    """Mostly the node of the change, which is also that of its job."""
    world = turn.world
    is_own = world.plan.is_scripted or turn.random.random() < 0.5
    world.victim = world.node if is_own else turn.random.choice(world.cluster.nodes)
    return world.victim


def calm(turn: Round, _: World) -> None:
    turn.play_calmly()


def kill(turn: Round, world: World) -> None:
    node = victim(turn)
    with turn.midway():
        world.cluster.kill([node])
        time.sleep(0 if world.plan.is_scripted else turn.random.choice([0, 0, PAST_A_LEASE_SECONDS]))
        world.cluster.boot([node])


def pause(turn: Round, world: World) -> None:
    """A node sleeps past its leases, and wakes once others have taken its work over."""
    cluster, node = world.cluster, victim(turn)
    with turn.midway():
        if world.plan.is_scripted and not world.has_met_a_job:
            raise Fault("no job", "the change has ended before the pause")
        with cluster.paused(node):
            time.sleep(PAST_A_LEASE_SECONDS)
            # The rows of a region may be out of reach while its node sleeps.
            if len(set(cluster.regions)) == 1:
                copying = f"SELECT {OPEN_JOBS} AND kind IN ('backup', 'restore')"
                until("other nodes end the backups and restores", lambda: not world.ask(copying))


def cut(turn: Round, world: World) -> None:
    """A node loses all other nodes, and keeps its clients."""
    node, relays = victim(turn), world.cluster.relays
    process = psutil.Process(world.cluster.processes[f"node{node}"].pid)

    @cache
    def is_its_own(port: int) -> bool:
        return any(each.laddr.port == port for each in process.connections())

    with turn.midway():
        for relay in relays:
            relay.cut((lambda _: True) if relay is relays[node] else is_its_own)
        time.sleep(PAST_A_LEASE_SECONDS)
        for relay in relays:
            relay.heal()


def power(turn: Round, world: World) -> None:
    """All nodes lose what they have not synced."""
    cluster, library = world.cluster, str(world.cluster.folder / "unsynced.so")
    run("cc", "-O1", "-shared", "-fPIC", str(TESTS / "power/unsynced.c"), "-o", library)
    cluster.kill(cluster.nodes)
    disks = [Disk(cluster.folder.resolve() / f"node{node}") for node in cluster.nodes]
    for node, disk in enumerate(disks):
        cluster.boot([node], LD_PRELOAD=library, **disk.variables())
    with turn.midway():
        cluster.kill(cluster.nodes)
        for disk in disks:
            disk.lose_power()
        cluster.boot(cluster.nodes)


def cancel(turn: Round, world: World) -> None:
    backend = "SELECT pg_{cancel|terminate}_backend(pid) FROM pg_stat_activity WHERE application_name = 'change'"
    with turn.midway():
        if turn.random.random() < 0.5:
            world.ask(world.shop.spell(backend, turn.random).text)
        else:
            tell_jobs(world, "CANCEL")


def hold(turn: Round, world: World) -> None:
    with turn.midway() as clients:
        tell_jobs(world, "PAUSE")
        time.sleep(turn.random.choice([1, PAST_A_LEASE_SECONDS]))
        tell_jobs(world, "RESUME")
        clients.await_progress(1)


def tell_jobs(world: World, verb: str) -> None:
    for (job,) in world.ask(f"SELECT job_id {OPEN_JOBS}"):
        # The job may have ended, or be of a kind that takes no such order.
        world.ask(f"{verb} JOB {job}", "55000", "0A000")


def rival(turn: Round, world: World) -> None:
    """Other sessions make two changes of each other feature meanwhile."""
    others = [feature for name, feature in world.features.items() if name != turn.feature]
    decks = [Deck([change for change in each.changes if not callable(change)], turn.random) for each in others]
    changes = [deck.draw(world) for deck in decks * 2]
    with ThreadPoolExecutor(len(changes) + 1) as pool:
        with turn.midway():
            rivals = [pool.submit(change) for change in changes]
            # A rival may have to wait for the job.
            wait(rivals, 2)
        for each in rivals:
            each.result()


def split(turn: Round, world: World) -> None:
    """Shards get and lose borders: at a tenant, within its rows, or within its index entries."""
    with turn.midway():
        for table in TABLES:
            places = ["'@t', @tenant", "'@t_by_v', @tenant, 500", *["'@t', @tenant, @id"] * (table != ROOT)]
            place = world.shop.spell(turn.random.choice(places), turn.random, table, turn.random.randrange(3)).text
            for function in ["split_at", "merge_at"][: turn.random.choice([1, 1, 2])]:
                # The relation may be dropped or partitioned, or have a region at the head of its key.
                world.ask(f"SELECT meridian.{function}({place})", "42P01", "42809", "0A000", "22023", "22P02")


def move(turn: Round, world: World) -> None:
    """Replicas move to the node that has none, and leaders to other voters."""
    with turn.midway():
        nodes = {node for (node,) in world.ask("SELECT node_id FROM meridian.nodes")}
        for shard, replicas in world.ask("SELECT shard, replicas FROM meridian.shards ORDER BY random() LIMIT 3"):
            source, leader = turn.random.sample(replicas, 2)
            moves = [f"move_replica({shard}, {source}, {target})" for target in sorted(nodes - set(replicas))[:1]]
            for call in f"transfer_leader({shard}, {leader})", *moves:
                # The placer may be moving the same shard.
                world.ask(f"SELECT meridian.{call}", "55000", "55006", "22023")


def collect(turn: Round, world: World) -> None:
    """A short `gc.ttl` passes after the change, and the vacuum takes all that the rounds so far have left."""
    turn.play_calmly()
    # A standby that lags by more than `gc.ttl` has to rejoin.
    await_frontier(world)
    past = f"SELECT count(*) FROM {ROOT} AS OF SYSTEM TIME '{world.now()}'"
    settings = ["gc.ttl", "backups.pin_max"]
    for setting in settings:
        world.ask(f"SET CLUSTER SETTING {setting} = '10s'")
    until("gc.ttl passes", lambda: not world.ask(past, TOO_OLD))
    world.ask("VACUUM")
    for setting in settings:
        world.ask(f"SET CLUSTER SETTING {setting} = DEFAULT")
    world.ttl, turn.has_lost_the_past = 0, True


def switch(turn: Round, world: World) -> None:
    """The sites exchange their roles twice."""
    with turn.midway() as clients:
        world.switch_over()
        clients.await_progress(1)
        world.switch_over()


def give_up(turn: Round, world: World) -> None:
    """A region is lost for good. Only the tables that the command names may lose rows."""
    cluster = world.cluster
    asia = [node for node in cluster.nodes if cluster.regions[node] == "asia"]
    recover = ["node", "recover", "--lost", ",".join(map(world.node_id, asia)), "--give-up", "--yes"]
    world.node = 0
    with turn.midway() as clients:
        # The clients end first, because a write that does not fit a paused index would wait for ever.
        clients.stop()
        tell_jobs(world, "PAUSE")
        cluster.kill(asia)
        world.has_replaced_shards = True
        if "cancel that job" in (answer := cluster.attempt(*recover).stdout):
            tell_jobs(world, "CANCEL")
        answer += cluster.command(*recover)
        world.note(answer)
        named = re.findall(rf"table {DATABASE}\.public\.(\w+): its rows", answer)
        # The command names partitions, and theirs are called after their table.
        turn.given_up = {name.split("_")[0] for name in named}
        tell_jobs(world, "RESUME")


EVENTS = {
    event.play.__name__: event
    for event in [
        Event(kill, OF_OUTAGES),
        Event(pause, OF_OUTAGES),
        Event(cut, OF_OUTAGES),
        Event(power, OF_OUTAGES),
        Event(cancel, ("57014", "57P01", "08"), recurs=True),
        Event(hold),
        Event(rival, ("55006",), recurs=True),
        Event(split, recurs=True),
        Event(move, nodes=4),
        Event(collect),
        Event(upgrade, OF_OUTAGES),
        Event(switch, (*OF_OUTAGES, "25006"), needs_standby=True),
        *(
            Event(operation, (*OF_OUTAGES, "25006"), needs=["subscribers"], needs_standby=True)
            for operation in (restart, rehearse, fail_over, set_back, recover, pause_a_job)
        ),
        Event(give_up, (*OF_OUTAGES, "57014"), needs=["regions"], nodes=6, is_last=True),
    ]
}
