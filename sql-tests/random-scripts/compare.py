"""Runs random scripts on PostgreSQL and on Meridian, message by message. sql-tests/differential starts the two servers.

usage: compare.py POSTGRESQL_PORT MERIDIAN_PORT [SEED [SEEDS [GRAMMAR...]]]

The answers must be the same, unless Meridian says 0A000. In `rights` Meridian may refuse more, but must not allow or
show more. XX000 and a lost connection are always faults. The status is 1 where there is a fault.
`settings` in the place of a grammar walks all settings, by the rule of `rights`.
With MERIDIAN_LOG, the file of its standard error, each 42501 of these two must have its line in the audit log.
With TRACE=1 every message is printed with Meridian's answer.

A message `as USER [OPTIONS]` chooses the session of the following ones.
"""

import os
import re
import sys
from collections import Counter
from collections.abc import Iterator

from audited import REFUSED, AuditLog, audited
from client import FAIL, SUCCESS, Answer, Server, Session, Sessions, scratch_database
from grammar import script
from known import KNOWN
from settings import settings_script

GRAMMARS = ["rights", "queries", "routines", "variables", "families", "ddl", "large", "thresholds"]
# The values of the column `secret` in rights.grammar.
SECRET = re.compile(r"\b7[0-3]0\d\b")


def is_fault(grammar: str, sql: str, theirs: Answer, ours: Answer) -> bool:
    if ours.state == SUCCESS or ours.state == "XX000":
        return ours != theirs
    if grammar in ("rights", "settings"):
        # A row may break a key and a view's check option. Each server then tells the values of another error.
        if (theirs.state, ours.state) == ("23505", "44000"):
            return False
        return bool(set(SECRET.findall(str(ours))) - set(SECRET.findall(f"{sql} {theirs}")))
    # Random DDL is often wrong in several ways, and the order in which a server finds them is open.
    return ours.state != "0A000" and (theirs.state == SUCCESS if grammar == "ddl" else theirs.state != ours.state)


def run_without_effect(oracle: Session, sql: str) -> Answer:
    """Leaves PostgreSQL as Meridian is after an error, so that the script can go on."""
    if oracle.in_block:
        answer = oracle.run(sql)
        oracle.run(FAIL)
    else:
        oracle.run("BEGIN")
        answer = oracle.run(sql)
        oracle.run("ROLLBACK")
    return answer


def faults(
    grammar: str,
    seed: int,
    oracle: Sessions,
    subject: Sessions,
    states: Counter[str],
    log: AuditLog | None,
) -> Iterator[str]:
    login = "root"
    for sql in settings_script(oracle[login], subject[login]) if grammar == "settings" else script(grammar, seed):
        if sql.startswith("as "):
            # A session with options serves one probe, and PostgreSQL takes few connections.
            if " " in login:
                oracle.pop(login).close()
                subject.pop(login).close()
            login = sql.removeprefix("as ")
            continue
        their_session, our_session = oracle[login], subject[login]
        try:
            ours = our_session.run(sql)
        except OSError as error:
            yield f"{sql}\n  {error}"
            oracle.pop(login).close()
            subject.pop(login).close()
            continue
        is_logged = log is None or login.split()[0] in log.refused_users()
        # A refused login is the answer to all later messages of its session.
        if ours.state == REFUSED and our_session.login.state == SUCCESS and not is_logged:
            yield f"as {login}: {sql}\n  the audit log has no line of {ours}"
        theirs = their_session.run(sql) if ours.state == SUCCESS else run_without_effect(their_session, sql)
        states[ours.state] += 1
        if os.environ.get("TRACE"):
            print(f"{login}: {sql}; -- {theirs.state} / {ours}")
        if is_fault(grammar, sql, theirs, ours):
            if (grammar, seed, " ".join(sql.split()), theirs.state, ours.state) not in KNOWN:
                yield f"as {login}: {sql}\n  PostgreSQL: {theirs}\n  Meridian:   {ours}"
            else:
                print(f"{grammar}, seed {seed}: known difference in {sql}", flush=True)
            if our_session.in_block:
                their_session.run(FAIL)
                our_session.run(FAIL)
            elif ours.state == SUCCESS and not sql.startswith(("SELECT", "DO")):
                # The two databases may differ from here on.
                print(f"{grammar}, seed {seed}: the rest of the script is skipped", flush=True)
                return


def main(oracle_port: str, subject_port: str, first: str = "1", count: str = "10", *grammars: str) -> int:
    postgres, meridian = Server(int(oracle_port), "postgres"), Server(int(subject_port), "defaultdb")
    found, states = 0, Counter[str]()
    for seed in range(int(first), int(first) + int(count)):
        for grammar in grammars or GRAMMARS:
            path = os.environ.get("MERIDIAN_LOG") if grammar in ("rights", "settings") else None
            with (
                audited(meridian, path) as log,
                scratch_database(postgres) as oracle,
                scratch_database(meridian) as subject,
            ):
                for fault in faults(grammar, seed, oracle, subject, states, log):
                    found += 1
                    print(f"{grammar}, seed {seed}, {fault}", flush=True)
    print(f"{states.total()} messages, {states[SUCCESS]} succeeded, {states['0A000']} not supported: {found} faults")
    return int(found > 0)


if __name__ == "__main__":
    sys.exit(main(*sys.argv[1:]))
