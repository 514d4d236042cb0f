"""Withholds one right at a time from each kind of statement, in PostgreSQL and in Meridian.

    compare.py ORACLE_PORT MERIDIAN_PORT [PATTERN]

An ordinary role gets every right on the `objects`, and runs the `statements`, or those that match PATTERN. Then it
loses the rights of one object after another. SQLSTATEs, rows, tags and the presence of warnings must be the same, or
the file `known` must give a reason. The role keeps one session, so cached plans must follow each change.
"""

import os
import re
import sys
from collections.abc import Iterator
from dataclasses import dataclass, field
from itertools import product
from pathlib import Path
from typing import NamedTuple

HERE = Path(__file__).parent
sys.path.insert(0, str(HERE.parent / "random-scripts"))

from client import DATABASE, SUCCESS, Server, Sessions, scratch_database  # noqa: E402
from excuses import report  # noqa: E402

VERSION = os.environ.get("POSTGRES_VERSION", "15")
ACTOR, ADMIN = "rs_ann", "root"
OWNER = "OWNER"
REFUSED = "42501"
MAINTAIN = ["MAINTAIN"] if VERSION == "18" else []
# The privileges of each kind of object that has some.
PRIVILEGES = {
    "TABLE": ["SELECT", "INSERT", "UPDATE", "DELETE", "TRUNCATE", "REFERENCES", "TRIGGER", *MAINTAIN],
    "VIEW": ["SELECT", "INSERT", "UPDATE", "DELETE", "TRIGGER"],
    "MATERIALIZED VIEW": ["SELECT", *MAINTAIN],
    "SEQUENCE": ["USAGE", "SELECT", "UPDATE"],
    "LARGE OBJECT": ["SELECT", "UPDATE"],
    "DATABASE": ["CONNECT", "CREATE"],
    "SCHEMA": ["USAGE", "CREATE"],
    **dict.fromkeys(["FUNCTION", "PROCEDURE", "ROUTINE"], ["EXECUTE"]),
    **dict.fromkeys(["TYPE", "DOMAIN"], ["USAGE"]),
}
HEADING = re.compile(r"(?P<kind>[A-Z ]+) (?P<name>[^:]+)(: (?P<rights>.*?)( for (?P<holder>\w+))?)?")
# Any statement may need the role's attributes, or a privilege on its database.
ALWAYS_NAMED = f"{ACTOR} {DATABASE}"


@dataclass
class Object:
    kind: str
    name: str
    rights: list[str]
    holder: str
    definition: list[str] = field(default_factory=list)

    def is_named_in(self, text: str) -> bool:
        return re.search(rf"(?<![\w.]){re.escape(self.name.partition('(')[0])}(?!\w)", text) is not None

    def leaving(self, held: list[str]) -> Iterator[str]:
        """The statements after which the holder has exactly these rights."""
        if self.kind == "ATTRIBUTE":
            yield f"ALTER ROLE {self.name} " + " ".join(r if r in held else f"NO{r}" for r in self.rights)
        elif self.kind == "ROLE":
            yield f"REVOKE {self.name} FROM {self.holder}"
            yield from (f"GRANT {self.name} TO {self.holder}{' WITH ADMIN OPTION' * r.endswith('+')}" for r in held)
        elif OWNER in self.rights:
            yield f"ALTER {self.kind} {self.name} OWNER TO {self.holder if OWNER in held else ADMIN}"
        if self.kind in PRIVILEGES:
            target = f"{'TABLE' if self.kind.endswith('VIEW') else self.kind} {self.name}"
            yield f"REVOKE ALL ON {target} FROM {self.holder}"
            for right in held:
                if right != OWNER:
                    option = " WITH GRANT OPTION" * right.endswith("+")
                    yield f"GRANT {right.rstrip('+')} ON {target} TO {self.holder}{option}"


def lines_of(name: str) -> list[str]:
    return [line for line in (HERE / name).read_text().splitlines() if line and not line.startswith("#")]


def read_objects() -> list[Object]:
    objects: list[Object] = []
    for line in lines_of("objects"):
        if line.startswith(" "):
            objects[-1].definition.append(line.strip())
        elif found := HEADING.fullmatch(line):
            rights = found["rights"].split(", ") if found["rights"] else [OWNER, *PRIVILEGES.get(found["kind"], [])]
            objects.append(Object(found["kind"], found["name"], rights, found["holder"] or ACTOR))
        else:
            raise ValueError(f"no heading: {line}")
    return objects


class Statement(NamedTuple):
    sql: str
    undo: str
    is_refused: bool


def read_statements() -> Iterator[Statement]:
    for line in lines_of("statements"):
        line = line.removeprefix(f"@{VERSION} ")
        if not line.startswith("@"):
            for parts in product(*(part.split("|") for part in re.split("[{}]", line.removeprefix("- ")))):
                sql, _, undo = "".join(parts).partition(" => ")
                yield Statement(sql, undo, line.startswith("- "))


def reached(sql: str, objects: list[Object]) -> list[Object]:
    """The objects that a statement names, and those that their definitions name."""
    text = f"{ALWAYS_NAMED} {sql}"
    found: list[Object] = []
    while more := [o for o in objects if o not in found and o.is_named_in(text)]:
        found += more
        text = " ".join(line for o in more if o.kind != "SCHEMA" for line in o.definition)
    return found


@dataclass
class Outcome:
    state: str
    lines: list[str]
    has_warning: bool
    error: str = field(compare=False)

    def __str__(self) -> str:
        return f"{self.state} {self.error or self.lines}{' with a warning' * self.has_warning}"


def run(sessions: Sessions, statement: Statement) -> Outcome:
    actor = sessions[ACTOR]
    answer = actor.run(statement.sql) if statement.undo else actor.run_and_roll_back(statement.sql)
    if statement.undo and answer.state == SUCCESS:
        sessions[ADMIN].require(statement.undo)
    return Outcome(answer.state, answer.lines if answer.state == SUCCESS else [], bool(answer.warnings), answer.error)


@dataclass
class Comparison:
    oracle: Sessions
    subject: Sessions
    # The statements on which the servers agree while all rights are held.
    usual: dict[Statement, Outcome] = field(default_factory=dict)
    runs: int = 0

    def administer(self, *statements: str) -> None:
        for sessions, sql in product((self.oracle, self.subject), statements):
            sessions[ADMIN].require(sql)

    def create(self, objects: list[Object]) -> None:
        for o in objects:
            self.administer(*o.definition)
        for o in objects:
            revokes = [sql for sql in o.leaving([]) if sql.startswith("REVOKE ALL")]
            self.administer(*(f"{sql}, PUBLIC" for sql in revokes), "; ".join(o.leaving(o.rights)))
        self.administer(f"GRANT CONNECT ON DATABASE {DATABASE} TO PUBLIC")
        for sessions in self.oracle, self.subject:
            # `currval` needs an earlier draw.
            sessions[ACTOR].require("SELECT nextval('sq.counter')")

    def both(self, statement: Statement) -> tuple[Outcome, Outcome]:
        self.runs += 1
        return run(self.oracle, statement), run(self.subject, statement)

    def with_all_rights(self, statements: list[Statement]) -> Iterator[str]:
        for statement in statements:
            theirs, ours = self.both(statement)
            if theirs.state != (REFUSED if statement.is_refused else SUCCESS):
                yield f"{statement.sql} | the line is wrong: PostgreSQL gives {theirs}"
            elif theirs != ours:
                yield f"{statement.sql} | with all rights | PostgreSQL {theirs} | Meridian {ours}"
            elif not statement.is_refused:
                self.usual[statement] = theirs

    def holding(self, o: Object, held: list[str], among: list[Statement], findings: list[str]) -> list[Statement]:
        """Returns the statements whose outcome has changed on either server."""
        if not among:
            return []
        self.administer("; ".join(o.leaving(held)))
        lost = [right for right in o.rights if right not in held]
        rights = f"without {lost[0]}" if len(lost) == 1 else f"with only {held[0]}" if held else "without rights"
        changed = []
        for statement in among:
            theirs, ours = self.both(statement)
            if theirs != ours:
                case = f"{o.holder} {rights} on {o.name}"
                findings.append(f"{statement.sql} | {case} | PostgreSQL {theirs} | Meridian {ours}")
            if not theirs == ours == self.usual[statement]:
                changed.append(statement)
        return changed

    def withhold(self, o: Object, statements: list[Statement]) -> list[str]:
        findings: list[str] = []
        # A statement that needs none of the rights is not tried without each.
        needing = self.holding(o, [], statements, findings)
        if len(o.rights) > 1:
            unexplained = needing
            for right in o.rights:
                changed = self.holding(o, [r for r in o.rights if r != right], needing, findings)
                unexplained = [statement for statement in unexplained if statement not in changed]
            # These statements take any of several rights, as `nextval` does.
            for right in o.rights:
                self.holding(o, [right], unexplained, findings)
        self.administer("; ".join(o.leaving(o.rights)))
        return findings

    def findings(self, objects: list[Object], statements: list[Statement]) -> Iterator[str]:
        self.create(objects)
        yield from self.with_all_rights(statements)
        reach = {statement: reached(statement.sql, objects) for statement in self.usual}
        for o in objects:
            yield from self.withhold(o, [statement for statement in self.usual if o in reach[statement]])
        self.administer("DROP DATABASE other_database")
        print(f"{len(statements)} statements, {self.runs} runs")


def main(oracle_port: str, subject_port: str, pattern: str = "") -> int:
    statements = [statement for statement in read_statements() if re.search(pattern, statement.sql)]
    with (
        scratch_database(Server(int(oracle_port), "postgres")) as oracle,
        scratch_database(Server(int(subject_port), "defaultdb")) as subject,
    ):
        findings = Comparison(oracle, subject).findings(read_objects(), statements)
        return int(report(findings, HERE / "known", VERSION, is_whole_run=not pattern) > 0)


if __name__ == "__main__":
    sys.exit(main(*sys.argv[1:]))
