"""Runs random DDL and sqlsmith's statements as an ordinary role that owns the tables.

usage: fuzz.py POSTGRESQL_PORT MERIDIAN_PORT LOG [SECONDS [SEED [SEEDS]]]; sql-tests/differential starts the two servers.

Each seed has a database of its own. Internal errors are listed by the place of their panic, which LOG has, or else by
their message. The status is 1 if there is one, or if the node ends, drops a connection or stays silent.
"""

import re
import subprocess
import sys
import time
from collections import Counter, defaultdict
from typing import TextIO

from client import DATABASE, FAIL, SUCCESS, Server, Session, Sessions, scratch_database
from grammar import script

OWNER = "rs_ann"
SQLSMITH_STATEMENTS = 500
PANIC = re.compile(r"panicked at (\S+):\n(.*)")
# PostgreSQL answers XX000 to these mistakes of a client, too.
EXPECTED = re.compile("unrecognized weight")


class Findings:
    def __init__(self, log: TextIO) -> None:
        self.log = log
        self.seed = 0
        self.last = ""
        self.states = Counter[str]()
        self.by_place = defaultdict[str, list[str]](list)

    def run(self, session: Session, sql: str) -> bool:
        self.last = sql
        answer = session.run(sql)
        self.states[answer.state] += 1
        if not self.read_panics() and answer.state == "XX000" and not EXPECTED.search(answer.error):
            self.note(re.sub(r"\d+", "N", answer.error), answer.error)
        return answer.state == SUCCESS

    def read_panics(self) -> bool:
        panics = PANIC.findall(self.log.read())
        for place, message in panics:
            self.note(place, message)
        return bool(panics)

    def note(self, place: str, message: str) -> None:
        self.by_place[place].append(f"seed {self.seed}: {message}\n  {' '.join(self.last.split())}")


def sqlsmith(twin: Sessions, subject: Session, seed: int) -> list[str]:
    """sqlsmith only writes the statements, since it would not tell the SQLSTATEs of their errors.

    It learns the schema from a twin in PostgreSQL: it sends a query for each function, which takes minutes on Meridian.
    A stand-in for pg_proc hides the functions that Meridian lacks.
    """
    names = subject.run("SELECT array_agg(DISTINCT proname) FROM pg_proc").lines[0]
    twin["root"].require(
        f"CREATE MATERIALIZED VIEW public.pg_proc AS SELECT * FROM pg_proc WHERE proname = ANY ('{names}');"
        "CREATE INDEX ON public.pg_proc (oid)"
    )
    target = f"--target=host=127.0.0.1 port={twin.port} dbname={DATABASE} user=root"
    target += " options=-csearch_path=public,pg_catalog"
    command = ["sqlsmith", target, "--dry-run", f"--seed={seed}", f"--max-queries={SQLSMITH_STATEMENTS}"]
    done = subprocess.run(command + ["--exclude-catalog"] * (seed % 4 > 0), capture_output=True, text=True)
    if done.returncode or not done.stdout:
        raise OSError(f"sqlsmith has failed: {done.stderr[-500:]}")
    return done.stdout.split(";\n")[:-1]


def run_seed(twin: Sessions, sessions: Sessions, findings: Findings, end: float) -> None:
    login = "root"
    for sql in script("ddl", findings.seed):
        if sql.startswith("as "):
            login = sql.removeprefix("as ")
        else:
            # A failure ends the twin's transaction, too.
            twin[login].run(sql if findings.run(sessions[login], sql) else FAIL)
    owner = sessions[OWNER]
    for sql in sqlsmith(twin, owner, findings.seed):
        if time.monotonic() > end:
            return
        owner.run("BEGIN; SET LOCAL statement_timeout = '1s'")
        findings.run(owner, sql)
        owner.run("ROLLBACK")


def main(twin_port: str, port: str, log_path: str, seconds: str = "60", first: str = "", count: str = "999999") -> int:
    postgres, meridian = Server(int(twin_port), "postgres"), Server(int(port), "defaultdb")
    end, start = time.monotonic() + int(seconds), int(first or time.time() % 1e9)
    with open(log_path, errors="replace") as log:
        findings = Findings(log)
        try:
            for seed in range(start, start + int(count)):
                findings.seed = seed
                with scratch_database(postgres) as twin, scratch_database(meridian) as sessions:
                    run_seed(twin, sessions, findings, end)
                if time.monotonic() > end:
                    break
        except OSError as error:
            findings.note("the run has stopped", str(error))
        findings.read_panics()
    for place, cases in sorted(findings.by_place.items()):
        print(f"{place}: {len(cases)} times, the shortest with {min(cases, key=len)}")
    states = findings.states
    print(
        f"seeds {start} to {findings.seed}: {states.total()} statements, {states[SUCCESS]} succeeded, "
        f"{states['57014']} timed out: {len(findings.by_place)} faults"
    )
    return int(bool(findings.by_place))


if __name__ == "__main__":
    sys.exit(main(*sys.argv[1:]))
