"""Stops a schema change at one of its steps, changes its neighbours, and then resumes it, cancels it or kills its node.

The errors, the schema and the rows must equal those of PostgreSQL for some serial order of the statements (M-6).
Unrelated changes must not wait. A seed fixes the statements and the step. The status is 1 after a fault.
"""

import argparse
import itertools
import re
import sys
import time
from collections import Counter
from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor, wait
from dataclasses import dataclass
from random import Random

import neighbours
import psycopg
from cluster import Database
from pairs.pair import until
from servers.group import sql
from servers.meridian import Meridian
from servers.postgres import Postgres
from stepping import LOST, SUCCESS, schema_of

OPEN = "FROM meridian.jobs WHERE finished IS NULL AND kind NOT IN ('clean', 'schedule')"
RELATIONS = "SELECT relname FROM pg_class WHERE relnamespace = 'public'::regnamespace AND relkind IN ('r', 'p', 'v')"
# The errors that each ending may give the change, which then has had no effect.
INTERRUPTIONS = {"resumed": [], "cancelled": ["57014"], "killed": ["40001", "58000"]}
METHODS = {"alone": "{}", "in a block": "BEGIN; {}; COMMIT", "deferred": "SET schema_change_mode = 'async'; {}"}
# How long a job rests after each page, and how long its neighbours get before it goes on.
REST_SECONDS = 1
PATIENCE_SECONDS = 90


@dataclass
class Outcome:
    text: str
    state: str
    # The drill has caused the error, so no serial order has the statement.
    is_excused: bool = False


class WrongJob(Exception):
    """A job's record contradicts the outcome of its change."""


def connect(url: str) -> Database:
    options = f"-c statement_timeout={PATIENCE_SECONDS}s"
    return psycopg.connect(url, autocommit=True, prepare_threshold=None, options=options)


def state_after(db: Database, text: str) -> str:
    try:
        db.execute(text)
    except psycopg.Error as error:
        return LOST if db.broken else error.sqlstate or LOST
    return SUCCESS


def send(url: str, texts: str) -> list[Outcome]:
    """Runs the statements one by one, until one fails."""
    outcomes: list[Outcome] = []
    with connect(url) as db:
        for text in texts.split("; "):
            outcomes.append(Outcome(text, state_after(db, text)))
            if outcomes[-1].state != SUCCESS:
                break
    return outcomes


def migrate(url: str, change: str, method: str) -> str:
    """The SQLSTATE of the change, or of its job."""
    with connect(url) as db:
        try:
            answers = [db.execute(text.format(change)) for text in METHODS[method].split("; ")]
            for (job,) in answers[-1].fetchall() if answers[-1].description else []:
                query = f"SELECT error FROM meridian.jobs WHERE job_id = {job} AND finished IS NOT NULL"
                deadline = time.monotonic() + PATIENCE_SECONDS
                while not (ended := db.execute(query).fetchall()):
                    if time.monotonic() > deadline:
                        raise TimeoutError(f"job {job} does not end")
                    time.sleep(0.1)
                return str(re.findall(r" \(([0-9A-Z]{5})\)", ended[0][0])[0]) if ended[0][0] else SUCCESS
        except psycopg.Error as error:
            return LOST if db.broken else error.sqlstate or LOST
    return SUCCESS


def state_of(db: Database) -> set[str]:
    lines = set(schema_of(db))
    for (name,) in db.execute(RELATIONS).fetchall():
        try:
            lines |= {f"{name} {row}" for (row,) in db.execute(f"SELECT to_jsonb(r)::text FROM {name} r")}
        except psycopg.Error as error:
            lines.add(f"{name}: {error.sqlstate}")
    for probe in neighbours.PROBES:
        db.execute("BEGIN")
        lines.add(f"{probe}: {state_after(db, probe)}")
        db.execute("ROLLBACK")
    return lines


def serial_orders(sessions: list[list[Outcome]]) -> Iterator[list[Outcome]]:
    """Every order that keeps those of the sessions. A statement with an unknown outcome may be missing."""
    places = [place for place, session in enumerate(sessions) for _ in session]
    for order in sorted(set(itertools.permutations(places))):
        rests = [iter(session) for session in sessions]
        merged = [outcome for place in order if not (outcome := next(rests[place])).is_excused]
        for fates in itertools.product(*([True, False] if each.state == LOST else [True] for each in merged)):
            yield list(itertools.compress(merged, fates))


def difference(oracle: Database, sessions: list[list[Outcome]], found: set[str]) -> list[str]:
    """Nothing if a serial order explains the outcomes, and else what the nearest one lacks."""
    nearest: list[str] | None = None
    for order in serial_orders(sessions):
        oracle.execute(neighbours.SCHEMA)
        states = [(each, state_after(oracle, each.text)) for each in order]
        wrong = [f"PostgreSQL has {state}: {each.text}" for each, state in states if each.state not in (state, LOST)]
        expected = state_of(oracle)
        wrong += [f"{'missing' if line in expected else 'extra'}: {line}" for line in sorted(expected ^ found)]
        if not wrong:
            return []
        nearest = min(nearest or wrong, wrong, key=len)
    return nearest or []


def stop_at(db: Database, step: int, has_ended: Callable[[], bool]) -> int | None:
    """Follows the job through so many phases, and pauses it if it can pause. Returns its id, unless it has ended."""
    phases: list[str] = []
    deadline = time.monotonic() + 30
    while time.monotonic() < deadline:
        jobs = db.execute(f"SELECT job_id, phase {OPEN} AND kind <> 'statement'").fetchall()
        if not jobs and has_ended() and not db.execute(f"SELECT {OPEN}").fetchall():
            return None
        for job, phase in jobs[:1]:
            phases += [phase] * (phase not in phases[-1:])
            if len(phases) > step:
                state_after(db, f"PAUSE JOB {job}")
                return int(job)
        time.sleep(0.05)
    raise TimeoutError("the job does not begin")


def play(random: Random, meridian: Meridian, change: str, method: str, ending: str) -> list[list[Outcome]]:
    """The job runs on the last node, and its neighbours on the first."""
    first, last = meridian.urls[0], meridian.urls[-1]
    rivals = random.sample(neighbours.JOBS[change], random.choice((1, 2)))
    with connect(first) as db, ThreadPoolExecutor(3) as threads:
        db.execute(neighbours.SCHEMA)
        sql(last, f"SET CLUSTER SETTING schema_changes.rest = '{REST_SECONDS}s'")
        migration = threads.submit(migrate, last, change, method)
        step = random.choice((0, 0, 1, 1, 2))
        job = stop_at(db, step, migration.done)
        db.execute(f"SET lock_timeout = '{REST_SECONDS * 700}ms'")
        # A client's block keeps its tables to itself, as on PostgreSQL.
        is_block = method == "in a block"
        unrelated = random.choice(neighbours.UNRELATED + neighbours.GRANTS * (not is_block))
        passed = Outcome(unrelated, state_after(db, unrelated))
        db.execute("RESET lock_timeout")
        sent = [threads.submit(send, first, texts) for texts in rivals]
        wait(sent, REST_SECONDS)
        db.execute("SET CLUSTER SETTING schema_changes.rest = DEFAULT")
        if job:
            state_after(db, f"{'CANCEL' if ending == 'cancelled' else 'RESUME'} JOB {job}")
        if ending == "killed":
            meridian.end(f"node{meridian.size - 1}")
            meridian.start_node(meridian.size - 1)
        state = migration.result()
        # A block that runs again may meet the job of a neighbour.
        is_excused = state in INTERRUPTIONS[ending] or (is_block and state == "55006")
        sessions = [[Outcome(change, state, is_excused)], *(each.result() for each in sent)]
    meridian.await_nodes(meridian.size)
    until("the jobs end", lambda: sql(first, f"SELECT NOT EXISTS (SELECT {OPEN})"), PATIENCE_SECONDS)
    has_failed = f"SELECT state <> 'succeeded' FROM meridian.jobs WHERE job_id = {job}"
    if job and state not in (SUCCESS, LOST) and not sql(first, has_failed):
        raise WrongJob(f"the change has failed with {state}, but its job has succeeded")
    # No other statement depends on this one, so its place in the order does not matter.
    sessions[0].append(passed)
    return sessions


def try_seed(seed: int, meridian: Meridian, oracle: Database, kill_every: int) -> str:
    """Returns how the change has ended, or "faults"."""
    random = Random(seed)
    change, method = random.choice(list(neighbours.JOBS)), random.choice(("alone", "alone", *METHODS))
    ending = random.choice(("resumed", "resumed", "cancelled"))
    ending = ending if seed % kill_every else "killed"
    sessions: list[list[Outcome]] = []
    try:
        sessions = play(random, meridian, change, method, ending)
        with connect(meridian.urls[0]) as db:
            for (table,) in db.execute(f"{RELATIONS} AND relkind = 'r'").fetchall():
                db.execute("SELECT meridian.check_table(%s)", [table])
            faults = difference(oracle, sessions, state_of(db))
    except (TimeoutError, WrongJob, psycopg.Error) as error:
        faults = [str(error)]
    if not faults:
        return ending
    history = [f"{each.state} {each.text}" for session in sessions for each in session]
    print(f"seed {seed}, {method}, {ending}:", *faults[:8], "history:", *history or [change], sep="\n    ", flush=True)
    return "faults"


def main() -> int:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("seed", type=int, nargs="?", default=1)
    parser.add_argument("seeds", type=int, nargs="?", default=50)
    parser.add_argument("--kill-every", type=int, default=7, help="kill -9 the job's node at each such seed")
    parser.add_argument("--nodes", type=int, default=3)
    parser.add_argument("--port", type=int, default=16500, help="the first of 50 ports")
    options = parser.parse_args()
    with Postgres() as postgres, Meridian(options.port) as meridian:
        meridian.start(options.nodes)
        with connect(postgres.start(options.port + 40, "fsync=off")) as oracle:
            seeds = range(options.seed, options.seed + options.seeds)
            endings = Counter(try_seed(seed, meridian, oracle, options.kill_every) for seed in seeds)
    print("changes:", ", ".join(f"{count} {ending}" for ending, count in sorted(endings.items())))
    return int("faults" in endings)


if __name__ == "__main__":
    sys.exit(main())
