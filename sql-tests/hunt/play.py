"""Plays a plan on new servers, and compares every copy after each round."""

import shutil
from collections import Counter
from collections.abc import Callable, Iterator
from contextlib import ExitStack, contextmanager
from dataclasses import dataclass, field
from functools import partial
from pathlib import Path
from random import Random

import copies
import psycopg
from cluster import DATABASE, OWNER, STANDBY, Cluster, connect
from events import EVENTS, Event, calm
from faults import OVERTAKEN, Fault, State, expect_equal, sqlstate
from feature import Sql, features
from plan import Pair, Plan, pairs_of
from replay import replay
from rounds import Deck, Round
from shop import BOOKS, CREATE, INDEX, ROOT, TABLES
from stream import PUBLICATION, WHOLE, Stream
from upgrades import can_run_the_shop, last_release
from world import Moment, World

ROLES = [OWNER, "clerk"]


@dataclass
class Result:
    # The event and the check that has failed, such as `kill stream`, or `kill+job stream` if the event met a job.
    signature: str = ""
    details: str = ""
    met: set[Pair] = field(default_factory=set)
    kinds_of_jobs: set[str] = field(default_factory=set)
    counts: Counter[str] = field(default_factory=Counter)


@contextmanager
def servers(plan: Plan, port: int, postgres_port: int) -> Iterator[World]:
    has_regions = any(features()[name].needs_regions for name in plan.features)
    regions = ["asia" if has_regions and node >= min(3, plan.nodes - 1) else "us" for node in range(plan.nodes)]
    with ExitStack() as stack:
        cluster, standby = stack.enter_context(Cluster(port, regions, plan.variants)), None
        if "cut" in plan.events:
            cluster.add_relays()
        if "upgrade" in plan.events and can_run_the_shop():
            cluster.binaries = [last_release()] * plan.nodes
        cluster.form()
        if plan.has_standby:
            standby = stack.enter_context(Cluster(port + STANDBY, ["us"], plan.variants))
            standby.form("--standby-of", cluster.peers, "--name", "standby")
        with connect(postgres_port, database="postgres") as theirs, cluster.connect(database="defaultdb") as ours:
            for database in DATABASE, "dumped":
                theirs.execute(f"DROP DATABASE IF EXISTS {database}")
            theirs.execute(f"DROP ROLE IF EXISTS {', '.join(ROLES)}, intern")
            for db in theirs, ours:
                for role in ROLES:
                    db.execute(f"CREATE ROLE {role} LOGIN")
                db.execute(f"CREATE DATABASE {DATABASE} OWNER {OWNER}")
        world = World(plan, cluster, standby, stack.enter_context(connect(postgres_port)))
        with world.stack:
            yield world


class Play:
    def __init__(self, world: World, result: Result) -> None:
        self.world, self.result = world, result
        self.decks = {
            name: Deck(each.changes, Random(f"{world.plan.seed} {name}"), not world.plan.is_scripted)
            for name, each in world.features.items()
        }
        # The copies that were compared although `gc.ttl` was short.
        self.in_time: set[str] = set()

    def open_shop(self) -> None:
        world = self.world
        layout = " ".join(feature.layout for feature in world.features.values())
        tables = [(text, table) for table in TABLES for text in (f"{CREATE} {layout * (table == 'items')}", INDEX)]
        setup: list[str | Sql] = [*BOOKS, *(sql for feature in world.features.values() for sql in feature.setup)]
        setup += [Sql(PUBLICATION, as_root=True)] * world.plan.has_stream
        for sql, table in [*tables, *((sql, "") for sql in setup)]:
            if not world.do(sql, table):
                raise Fault("setup", world.log[-3:])
        if world.ttl:
            world.ask(f"SET CLUSTER SETTING gc.ttl = '{world.ttl}s'")
        self.refill()
        self.compare()
        world.prepare(world.oracle)

    def refill(self) -> None:
        """A table needs enough rows to be changed by jobs. A feature's constraint may refuse them."""
        world = self.world
        for table in TABLES:
            if not world.moments or world.moments[-1].state[table].total() < (6 if table == ROOT else 150):
                world.do(world.shop.fill(table))

    def present(self) -> State:
        world = self.world
        world.cluster.await_clients()
        world.await_jobs()
        state = world.patiently("present", lambda db: copies.snapshot(world, db))
        self.result.kinds_of_jobs |= {kind for (kind,) in world.ask("SELECT DISTINCT kind FROM meridian.jobs")}
        if world.moments:
            expect_equal("transfers", {"money": world.moments[0].state["money"]}, {"money": state["money"]})
        return state

    def is_in_time(self, copy: str, check: Callable[[], None]) -> bool:
        """Runs the check. Returns `False` if a short `gc.ttl` has overtaken the copy."""
        try:
            check()
        except Fault as fault:
            if self.world.ttl and fault.check.endswith(OVERTAKEN[copy]):
                return False
            raise
        if self.world.ttl:
            self.in_time.add(copy)
        return True

    def check_coverage(self) -> None:
        plan = self.world.plan
        if plan.ttl and (missed := {"past", *["stream"] * plan.has_stream} - self.in_time):
            raise Fault("overtaken", f"gc.ttl has passed before each comparison of {missed}: raise the plan's ttl")
        if plan.is_strict and self.world.declined:
            raise Fault("unsupported", f"{self.world.declined} changes were refused")

    def compare(self, given_up: set[str] | None = None) -> None:
        world, state = self.world, self.present()

        def kept(state: State) -> State:
            return state if given_up is None else {name: state[name] for name in {*TABLES, "ledger"} - given_up}

        # This comes first, so that a known difference in the rows does not hide a broken index.
        world.patiently("indexes", copies.check_indexes)
        replay(world.oracle, world.history, kept(state), lambda: kept(copies.read(world, world.oracle, True)))
        self.result.counts.update(each.outcome.value for each in world.history)
        if given_up is not None:
            return
        for moment in world.moments[-3:]:
            self.is_in_time("past", partial(copies.check_past, world, moment))
        # A full backup covers no earlier time, and a change of roles begins a new chain.
        if not world.moments or world.has_changed_roles:
            copies.back_up(world)
        world.moments.append(Moment(world.now(), state))
        copies.back_up(world)
        is_following = WHOLE in world.streams and self.is_in_time("stream", world.streams[WHOLE].check)
        if world.plan.has_stream and not is_following:
            world.streams[WHOLE] = Stream(world)
        copies.check_standby(world)
        for feature in world.features.values():
            for check in feature.checks:
                check(world)

    def play_round(self, number: int, feature: str, event: Event) -> None:
        world = self.world
        world.note(f"round {number}: {feature}, {event.play.__name__}")
        # A round draws from its own generator, so that it stays the same when shrinking drops others.
        turns = sum(name == feature for name, _ in world.plan.rounds[:number])
        world.random = Random(f"{world.plan.seed} {feature} {turns}")
        world.begin_round(event.errors)
        self.refill()
        turn = Round(world, feature, self.decks[feature])
        event.play(turn, world)
        if turn.has_lost_the_past:
            world.moments, world.streams = [], {}
        self.compare(turn.given_up)

    def run(self) -> None:
        world, event = self.world, Event(calm)
        try:
            self.open_shop()
            for number, (feature, name) in enumerate(world.plan.rounds):
                event = EVENTS.get(name, Event(calm))
                self.play_round(number, feature, event)
            if not event.is_last:
                event = Event(calm)
                world.begin_round(event.errors)
                copies.check_restored_database(world, world.random.choice(world.moments))
                copies.check_dump(world)
                for last_check in (each for feature in world.features.values() for each in feature.last_checks):
                    last_check(world)
            self.check_coverage()
            self.result.counts["unsupported"] = world.declined
            self.result.met = pairs_of(world.plan.features, world.plan.events)
        except (Fault, TimeoutError, psycopg.Error) as error:
            check = error.check if isinstance(error, Fault) else "timeout"
            check = f"error {sqlstate(error)}" if isinstance(error, psycopg.Error) else check
            occasion = event.play.__name__ + "+job" * world.has_met_a_job
            self.result.signature, self.result.details = f"{occasion} {check.replace(' ', '-')}", str(error)


def play(plan: Plan, port: int, postgres_port: int, folder: Path) -> Result:
    """After a fault, `folder` has the plan, the history and the nodes' logs."""
    result = Result()
    with servers(plan, port, postgres_port) as world:
        Play(world, result).run()
        if result.signature:
            folder.mkdir(parents=True, exist_ok=True)
            plan.save(folder / "plan.json")
            (folder / "history").write_text("\n".join([*world.log, result.details, ""]))
            for prefix, site in ("", world.cluster), ("standby-", world.standby):
                for log in site.folder.glob("node*.log") if site else ():
                    shutil.copy(log, folder / f"{prefix}{log.name}")
    return result
