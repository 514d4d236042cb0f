"""Runs the SQL tests and random scripts again in other surroundings, on PostgreSQL and on Meridian.

usage: surrounded.py POSTGRESQL_PORT MERIDIAN_PORT [SEED [SCRIPTS [NAME...]]]

The seed shuffles the files of sql-tests/sql and one script of each grammar, and the first SCRIPTS of them run. A NAME
chooses a file, a grammar or a function of surroundings.py. sql-tests/differential starts the two servers.

A script first runs as it is. A statement that both servers answer alike there must be answered alike in each
surrounding, unless a server says 0A000. The status is 1 where there is a fault that surrounded.known does not list.
"""

import hashlib
import random
import re
import sys
import time
from collections import Counter
from collections.abc import Iterator
from contextlib import ExitStack, closing, contextmanager
from pathlib import Path
from typing import NamedTuple

from client import DATABASE, FAIL, SUCCESS, Answer, Server, Session
from compare import run_without_effect
from grammar import VERSION, script
from surroundings import OWN, QUERY, SURROUNDINGS, Side, Statement, Surrounding

HERE = Path(__file__).resolve().parent
CORPUS = HERE.parent / "sql"
GRAMMARS = ["queries", "routines", "families"]
RECORD = re.compile(r"^(?:statement|query)\b.*\n((?:(?!----$).+\n?)+)", re.M)
# These statements would change the server for the scripts after them, or mean nothing to PostgreSQL.
LEFT_OUT = re.compile(
    r"meridian|cluster setting|prepare transaction|replication_slot|subscription|^\s*explain|alter (role|user) root",
    re.I,
)
# The answers of these depend on the objects and sessions that surroundings add, or on the numbers that they use up.
UNJUDGED = re.compile(r"pg_stat|pg_locks|pg_depend|pg_cursors|pg_prepared|\bctid\b|\b(next|curr|last)val\b", re.I)


class Step(NamedTuple):
    statement: Statement
    # False if the servers differ even without a surrounding.
    is_judged: bool
    is_ordered: bool


def scripts(seed: int) -> dict[str, list[str]]:
    found = {grammar + ".grammar": script(grammar, seed) for grammar in GRAMMARS}
    for path in sorted(CORPUS.glob("*.slt")):
        if VERSION < 18 and path.name.endswith(".pg18.slt"):
            continue
        found[path.name] = [record[1].strip().rstrip(";") for record in RECORD.finditer(path.read_text())]
    return {name: [sql for sql in all_sql if not LEFT_OUT.search(sql)] for name, all_sql in found.items()}


def names(admin: Session, query: str) -> set[str]:
    return set(admin.run(query).lines[:-1])


@contextmanager
def scratch(server: Server, options: str) -> Iterator[Side]:
    """A new database. The databases and roles that the script makes end with it."""
    databases, roles = "SELECT quote_ident(datname) FROM pg_database", "SELECT quote_ident(rolname) FROM pg_roles"
    with closing(Session(server.port, server.database, "root")) as admin:
        old_databases, old_roles = names(admin, databases), names(admin, roles)
        admin.require(f"CREATE DATABASE {DATABASE} TEMPLATE template0 {options}")
        side = Side(server.port, Session(server.port, DATABASE, "root"))
        side.session.require(f"CREATE SCHEMA {OWN}; GRANT ALL ON SCHEMA {OWN} TO PUBLIC")
        try:
            yield side
        finally:
            for session in [side.session, *side.sessions]:
                session.close()
            for database in names(admin, databases) - old_databases:
                admin.run(f"ALTER DATABASE {database} IS_TEMPLATE false")
                admin.require(f"DROP DATABASE {database} WITH (FORCE)")
            for role in names(admin, roles) - old_roles:
                admin.run(f"DROP OWNED BY {role}")
                admin.require(f"DROP ROLE {role}")


@contextmanager
def both(servers: tuple[Server, Server], options: str = "") -> Iterator[tuple[Side, Side]]:
    with ExitStack() as stack:
        oracle, subject = (stack.enter_context(scratch(server, options)) for server in servers)
        yield oracle, subject


def are_alike(theirs: Answer, ours: Answer, is_ordered: bool) -> bool:
    if ours.state != SUCCESS or theirs.state != SUCCESS:
        return SUCCESS not in (ours.state, theirs.state) and ours.state != "XX000"
    return ours.lines == theirs.lines if is_ordered else sorted(ours.lines) == sorted(theirs.lines)


def common_steps(servers: tuple[Server, Server], statements: list[str]) -> list[Step]:
    """Runs a script as it is, up to the first statement that may leave the two databases different."""
    steps = []
    with both(servers) as (oracle, subject):
        for sql in statements:
            was_in_block = subject.session.in_block
            ours = subject.session.run(sql)
            is_refused = ours.state != SUCCESS and not was_in_block and ";" not in sql
            theirs = run_without_effect(oracle.session, sql) if is_refused else oracle.session.run(sql)
            if (ours.state == SUCCESS) != (theirs.state == SUCCESS):
                if is_refused or (QUERY.match(sql) and not was_in_block):
                    continue
                break
            is_judged = are_alike(theirs, ours, is_ordered=False) and not UNJUDGED.search(sql)
            is_ordered = ours.lines == theirs.lines and bool(re.search(r"order by[^()]*$", sql, re.I))
            steps.append(Step(Statement(sql, ours.columns if ours.state == SUCCESS else 0), is_judged, is_ordered))
    return steps


def differences(
    servers: tuple[Server, Server], steps: list[Step], surrounding: Surrounding, counts: Counter[str]
) -> Iterator[tuple[str, Answer, Answer]]:
    with both(servers, surrounding.database) as (oracle, subject):
        for statement, is_judged, is_ordered in steps:
            oracle.statements += 1
            subject.statements += 1
            # An error of a surrounding would end the script's own block.
            ours = surrounding.run(subject, statement) if is_judged and not subject.session.in_block else None
            theirs = surrounding.run(oracle, statement) if ours and ours.state != "0A000" else None
            if ours and theirs:
                counts["compared"] += 1
                # PostgreSQL has no views with columns of pseudo-types, such as the anyarray of pg_stats,
                # nor with columns whose collations conflict.
                if theirs.state in ("0A000", "42P16", "42P22") and statement.is_query and ours.state != "XX000":
                    continue
                if not are_alike(theirs, ours, is_ordered and surrounding.keeps_order):
                    yield statement.sql, theirs, ours
                    if not statement.is_query:
                        return
                if ours.state == SUCCESS or statement.is_query:
                    continue
            elif ours:
                counts["not supported"] += 1
            # The rest of the script needs the statement's effect.
            states = [side.session.run(statement.sql).state == SUCCESS for side in (oracle, subject)]
            if states[0] != states[1] and subject.session.in_block:
                oracle.session.run(FAIL)
                subject.session.run(FAIL)
            elif states[0] != states[1] and not statement.is_query:
                counts["scripts cut short"] += 1
                return


def main(oracle_port: str, subject_port: str, seed: str = "1", count: str = "1000", *chosen: str) -> int:
    servers = Server(int(oracle_port), "postgres"), Server(int(subject_port), "defaultdb")
    found = scripts(int(seed))
    if unknown := set(chosen) - set(found) - set(SURROUNDINGS):
        sys.exit(f"no such file, grammar or surrounding: {', '.join(unknown)}")
    order = [name for name in chosen if name in found] or random.Random(int(seed)).sample(sorted(found), len(found))
    surroundings = [name for name in SURROUNDINGS if name in chosen] or list(SURROUNDINGS)
    known = {tuple(line.split()[:2]) for line in (HERE / "surrounded.known").read_text().splitlines()}
    counts = Counter({"compared": 0, "known differences": 0, "faults": 0})
    for name in order[: int(count)]:
        print(time.strftime("%T"), name, file=sys.stderr, flush=True)
        steps = common_steps(servers, found[name])
        counts["statements left out"] += len(found[name]) - len(steps)
        for place in surroundings:
            for sql, theirs, ours in differences(servers, steps, SURROUNDINGS[place], counts):
                digest = hashlib.sha256(sql.encode()).hexdigest()[:8]
                is_known = (place, digest) in known and ours.state != "XX000"
                counts["known differences" if is_known else "faults"] += 1
                if not is_known:
                    print(f"{place} {digest} {name}: {sql}\n  PostgreSQL: {theirs}\n  Meridian:   {ours}", flush=True)
    print(", ".join(f"{number} {what}" for what, number in counts.items()))
    return int(counts["faults"] > 0 or counts["compared"] == 0)


if __name__ == "__main__":
    sys.exit(main(*sys.argv[1:]))
