"""Compares the errors, the effects and the locked rows of random statements with PostgreSQL's.

usage: evaluation.py POSTGRESQL_PORT MERIDIAN_PORT [SEED [SEEDS]]; sql-tests/differential starts the two servers.

Each statement runs in a transaction that is rolled back. Before that, its session reads the trace of its calls, and a
second session finds the locked rows. The status is 1 if the servers differ.
"""

import sys
from collections import Counter
from typing import NamedTuple

from client import SUCCESS, Server, Sessions, scratch_database
from grammar import script

KINDS = ["errors", "effects", "counts", "locks"]
WRITER, WATCHER = "root", "root -c application_name=watcher"
BEGIN = "BEGIN ISOLATION LEVEL READ COMMITTED"
DATA_EXCEPTION = "22"


class Outcome(NamedTuple):
    state: str
    rows: list[str]
    calls: list[str]
    locked: list[str]


def locked_rows(sessions: Sessions) -> list[str]:
    watcher = sessions[WATCHER]
    watcher.require(BEGIN)
    rows = watcher.run("SELECT id FROM item").lines[:-1]
    free = watcher.run("SELECT id FROM item FOR UPDATE SKIP LOCKED").lines[:-1]
    watcher.require("ROLLBACK")
    return sorted(set(rows) - set(free), key=int)


def outcome(sessions: Sessions, kind: str, sql: str) -> Outcome:
    writer = sessions[WRITER]
    writer.require(BEGIN)
    answer = writer.run(sql)
    calls = writer.run("SELECT calls FROM trace").lines[:-1]
    if kind == "counts":
        calls = [f"{count} of {name}" for name, count in sorted(Counter("".join(calls)).items())]
    locked = locked_rows(sessions) if kind == "locks" else []
    writer.require("ROLLBACK")
    return Outcome(answer.state, sorted(answer.lines), calls, locked)


def play(server: Server, seed: int, is_oracle: bool) -> dict[tuple[str, str], Outcome]:
    with scratch_database(server) as sessions:
        for sql in script("evaluation", seed, "tables"):
            sessions[WRITER].require(sql)
        if is_oracle:
            # PostgreSQL would use the entries of another time zone.
            sessions[WRITER].require("DROP INDEX by_day")
        return {(kind, sql): outcome(sessions, kind, sql) for kind in KINDS for sql in script("evaluation", seed, kind)}


def main(oracle: int, subject: int, first: int = 1, seeds: int = 4) -> int:
    compared, differing = Counter[str](), Counter[str]()
    for seed in range(first, first + seeds):
        found = play(Server(subject, "defaultdb"), seed, is_oracle=False)
        for (kind, sql), expected in play(Server(oracle, "postgres"), seed, is_oracle=True).items():
            # PostgreSQL promises no order of conditions, so Meridian may avoid an error that it has.
            if expected.state.startswith(DATA_EXCEPTION):
                continue
            if expected.state != SUCCESS:
                raise ValueError(f"the grammar is wrong: {expected.state} for {sql}")
            compared[kind] += 1
            for part, theirs, ours in zip(Outcome._fields, expected, found[kind, sql], strict=True):
                if theirs != ours:
                    differing[kind] += 1
                    print(f"seed {seed}: {sql}\n  {part} in PostgreSQL: {theirs!s:.200}\n  in Meridian: {ours!s:.200}")
                    break
    print(", ".join(f"{kind}: {differing[kind]} of {compared[kind]} differ" for kind in KINDS))
    return int(differing.total() > 0)


if __name__ == "__main__":
    sys.exit(main(*map(int, sys.argv[1:])))
