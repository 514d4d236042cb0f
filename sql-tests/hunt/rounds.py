"""One round: a feature changes the tables beside the clients, and an event meets that change."""

import time
from collections.abc import Callable, Iterator, Sequence
from concurrent.futures import ThreadPoolExecutor, wait
from contextlib import contextmanager, suppress
from dataclasses import replace
from functools import partial
from random import Random

from clients import Clients
from faults import Fault
from feature import Change, Sql
from replay import Transaction, refusal
from shop import TABLE_WEIGHTS, TABLES
from world import OPEN_JOBS, World, user_of

# How far a job must have come before the event, and the seconds that it may then go on.
STAGES = [("state = 'running'", 0), ("state = 'running'", 1), ("rows_done > 0", 0), ("rows_done > 0", 2)]
# These make each job slow enough to be met.
BRAKES = {"schema_changes.rest": "'1500ms'", "backups.bytes_per_second": "'1MB'"}
# Under `small` a job rests after every few rows, also while it counts them, and would miss each deadline.
SMALL_BRAKES = BRAKES | {"schema_changes.rest": "'100ms'"}
# PostgreSQL's errors for a change that does not suit the present schema.
UNSUITED = ("0A", "2B", "42", "55")


class Deck:
    """Changes are drawn without replacement, so that a short run has many kinds."""

    def __init__(self, changes: Sequence[Change], random: Random, is_shuffled: bool = True) -> None:
        self.changes, self.random, self.is_shuffled = changes, random, is_shuffled
        self.left: list[Change] = []

    def draw(self, world: World) -> Callable[[], object]:
        """A change that suits the schema, or else one that does nothing. No client may be running."""
        for _ in range(4 * len(self.changes)):
            if not self.left:
                self.left = list(reversed(self.changes))
                if self.is_shuffled:
                    self.left = self.random.sample(self.changes, len(self.changes))
            change = self.left.pop()
            if callable(change):
                return partial(change, world)
            # A change that suits few tables would lose its turn if only one were tried.
            for table in self.random.sample(TABLES, len(TABLES), counts=TABLE_WEIGHTS):
                sql = world.shop.spell(change, self.random, table)
                trial = Transaction(user_of(sql), [(text, None) for text in sql.for_postgres.split(" / ") if text])
                if not refusal(world.oracle, trial).startswith(UNSUITED):
                    return partial(all, map(world.do, steps(sql)))
        return lambda: None


def steps(sql: Sql) -> Iterator[Sql]:
    for ours, theirs in zip(sql.text.split(" / "), sql.for_postgres.split(" / "), strict=True):
        yield replace(sql, text=ours, postgres=theirs)


class Round:
    def __init__(self, world: World, feature: str, deck: Deck) -> None:
        self.world, self.feature, self.change = world, feature, deck.draw(world)
        # The event's own generator, since the change draws from the world's in another thread.
        self.random = Random(world.random.random())
        self.stage, self.delay = STAGES[0] if world.plan.is_scripted else self.random.choice(STAGES)
        # Set by an event after which the tables that it names are allowed to lack rows.
        self.given_up: set[str] | None = None
        # Set by an event that ends the history which a slot and the moments rely on.
        self.has_lost_the_past = False

    @contextmanager
    def beside_clients(self, is_calm: bool = False) -> Iterator[Clients]:
        clients = Clients(self.world, is_calm)
        try:
            clients.await_progress(2)
            yield clients
            if not clients.stopped.is_set():
                clients.await_progress(3)
        finally:
            clients.stop()

    def play_calmly(self) -> None:
        with self.beside_clients(is_calm=True):
            self.change()

    @contextmanager
    def midway(self) -> Iterator[Clients]:
        """The body runs once a job of the change has reached the round's stage, at the change's cue, or at its end."""
        world = self.world
        world.is_watched = True
        gives_cue = world.features[self.feature].gives_cue
        # Whole jobs run before a cue. Under `small` a page may be one row, so with brakes they would take minutes.
        self.brake(not (gives_cue and world.plan.variants))
        # Nodes learn of a setting within a second.
        time.sleep(1)
        with self.beside_clients() as clients, ThreadPoolExecutor() as pool:
            change, jobs = pool.submit(self.change), list[tuple[str, ...]]()
            while not (world.is_cued if gives_cue else jobs) and not wait([change], 0.1).done:
                jobs = world.ask(f"SELECT kind, phase, rows_done {OPEN_JOBS} AND {self.stage}")
            wait([change], 0 if gives_cue else self.delay)
            world.note(f"the event meets {jobs or 'no job'}")
            world.has_met_a_job = bool(jobs)
            try:
                yield clients
            finally:
                with suppress(Fault):
                    self.brake(False)
            change.result()

    def brake(self, is_on: bool) -> None:
        for setting, value in (SMALL_BRAKES if self.world.plan.variants else BRAKES).items():
            self.world.ask(f"SET CLUSTER SETTING {setting} = {value if is_on else 'DEFAULT'}")


# How an event plays a round.
Play = Callable[[Round, World], None]
