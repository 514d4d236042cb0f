"""Calls each overload of PostgreSQL's functions, operators and casts on both servers, and compares the behaviour.

    functions.py ORACLE_PORT MERIDIAN_PORT [PATTERN]

run.py compares the rows of `pg_proc`, but Meridian copies most of those from PostgreSQL. Here only PostgreSQL's catalog
lists the overloads, and statements show three properties: the type of a call over columns, whether NULL in each
argument gives NULL, and whether an index accepts the call. functions.known gives reasons for the differences.
"""

import os
import re
import sys
from collections.abc import Callable, Iterator
from dataclasses import dataclass
from functools import partial
from pathlib import Path
from typing import NamedTuple

HERE = Path(__file__).parent
sys.path.insert(0, str(HERE.parent / "random-scripts"))

from client import SUCCESS, Answer, Server, Session, scratch_database  # noqa: E402
from excuses import report  # noqa: E402
from objects import CONCRETE, SAMPLES  # noqa: E402
from run import NOT_SUPPORTED, Classes  # noqa: E402

VERSION = os.environ.get("POSTGRES_VERSION", "15")
BATCH = 12
# Both servers have these. dblink is left out, because its functions open connections.
EXTENSIONS = "citext fuzzystrmatch hstore intarray ltree pg_trgm pgcrypto unaccent uuid-ossp"
# No statement can make a value of these types.
UNUSABLE = re.compile(r"internal|trigger|_handler|unknown|^pg_(?!lsn|snapshot)|^void$|_?gist|^g(ts|h|trgm)|_gkey")
STAND_INS = CONCRETE | {"record": "census_row", "cstring": "text", "cstring[]": "text[]", "bit": "bit(1)"}
TEXTS = SAMPLES | {
    "aclitem": "root=r/root",
    "aclitem[]": "{root=r/root}",
    "census_row": "(1)",
    "circle": "<(1,2),3>",
    "hstore": "a=>1",
    "int2vector": "1",
    "jsonpath": "$",
    "line": "{1,2,3}",
    "macaddr": "01:02:03:04:05:06",
    "macaddr8": "01:02:03:04:05:06",
    "pg_lsn": "1/1",
    "tid": "(1,1)",
    "uuid": "0" * 32,
    **dict.fromkeys(["lseg", "path", "polygon"], "((1,2),(3,4))"),
    **dict.fromkeys(["pg_snapshot", "txid_snapshot"], "1:1:"),
    **{f"{kind}range": "empty" for kind in ("int8", "num", "date", "ts", "tstz")},
    **{f"{kind}multirange": "{}" for kind in ("int8", "num", "date", "ts", "tstz")},
    **{f"{kind}[]": "{}" for kind in ("date", "timestamp with time zone", "census_enum")},
}
# Their casts are not in `pg_cast`.
CONTAINERS = ["census_enum", "census_enum[]", "census_row", "date[]", "timestamp with time zone[]"]

FUNCTIONS = """SELECT pronamespace::regnamespace, proname, oidvectortypes(proargtypes), prorettype::regtype,
    provariadic <> 0, proretset, prokind, provolatile
    FROM pg_proc LEFT JOIN pg_aggregate ON aggfnoid = oid
    WHERE pronamespace <> 'information_schema'::regnamespace AND coalesce(aggkind, 'n') = 'n' ORDER BY 2, 3"""
OPERATORS = """SELECT concat_ws(', ', nullif(oprleft, 0)::regtype, oprright::regtype), oprname FROM pg_operator
    ORDER BY 2, 1"""
CASTS = "SELECT castsource::regtype, casttarget::regtype FROM pg_cast ORDER BY 1, 2"


@dataclass(eq=False)
class Overload:
    # The kind of its classes in absent.txt.
    kind: str
    name: str
    types: list[str]
    spell: Callable[[list[str]], str]
    returns_set: bool = False
    # `False` for an aggregate or a window function.
    is_plain: bool = True
    # A guess, which only decides whether its index is tried in a batch.
    is_immutable: bool = True

    @property
    def key(self) -> str:
        return f"{self.name}({','.join(self.types)})"


def rows(session: Session, sql: str, columns: int) -> list[list[str]]:
    answer = session.run(sql)
    if answer.state != SUCCESS:
        raise OSError(f"{sql}: {answer}")
    return [line.split("|", columns - 1) for line in answer.lines[:-1]]


def spell_call(function: str, kind: str, arguments: list[str]) -> str:
    return f"{function}({', '.join(arguments) or '*' * (kind == 'a')}){' OVER ()' * (kind == 'w')}"


def spell_operation(operator: str, arguments: list[str]) -> str:
    return f"({' '.join([*arguments[:-1], operator, arguments[-1]])})"


def spell_cast(target: str, arguments: list[str]) -> str:
    return f"({arguments[0]})::{STAND_INS.get(target, target)}"


def functions(oracle: Session) -> Iterator[Overload]:
    for schema, name, listed, result, is_variadic, returns_set, kind, volatility in rows(oracle, FUNCTIONS, 8):
        types = listed.split(", ") if listed else []
        if is_variadic == "t":
            types[-1] = types[-1].removesuffix("[]")
        if "populate_record" in name:
            types[0] = "record"
        if not UNUSABLE.search(result) or result == "void":
            spell = partial(spell_call, f'{schema}."{name}"', kind)
            yield Overload("function", name, types, spell, returns_set == "t", kind == "f", volatility == "i")


def overloads(oracle: Session) -> list[Overload]:
    found = list(functions(oracle))
    for listed, name in rows(oracle, OPERATORS, 2):
        found.append(Overload("operator", name, listed.split(", "), partial(spell_operation, name)))
    casts = {(source, target) for source, target in rows(oracle, CASTS, 2)}
    # Every type has casts through its text.
    for name in {name for o in found for name in o.types if name not in STAND_INS} | set(CONTAINERS):
        casts |= {(name, "text"), ("text", name)}
    casts |= {("date[]", "timestamp with time zone[]"), ("text[]", "date[]"), ("date[]", "text[]")}
    for source, target in sorted(casts):
        if not UNUSABLE.search(target):
            found.append(Overload("cast", f"::{target}", [source], partial(spell_cast, target)))
    return [o for o in found if not any(UNUSABLE.search(name) for name in o.types)]


class Operands:
    """The table `operands` has one row, with a value and a NULL of each type."""

    def __init__(self, found: list[Overload]) -> None:
        self.types = sorted({STAND_INS.get(name, name) for o in found for name in o.types})

    def creation(self) -> str:
        columns = (f"{self.constant(t, False)} v{n}, {self.constant(t, True)} n{n}" for n, t in enumerate(self.types))
        return f"CREATE TABLE operands AS SELECT {', '.join(columns)}"

    @staticmethod
    def constant(name: str, is_null: bool) -> str:
        concrete = STAND_INS.get(name, name)
        text = TEXTS.get(concrete, "{1}" if concrete.endswith("[]") else "1")
        return f"{'NULL' if is_null else repr(text)}::{name if name.startswith('cstring') else concrete}"

    def column(self, name: str, is_null: bool) -> str:
        column = f"{'n' if is_null else 'v'}{self.types.index(STAND_INS.get(name, name))}"
        # No column can be of these types.
        return {"cstring": f"textout({column})", "cstring[]": f"{column}::cstring[]"}.get(name, column)


def shown(answer: Answer) -> str:
    return " ".join(answer.lines[:1]) if answer.state == SUCCESS else f"{answer.state} {answer.error[:100]}"


class Probe(NamedTuple):
    overload: Overload
    question: str
    expression: str


@dataclass
class Comparison:
    oracle: Session
    subject: Session
    operands: Operands
    classes: Classes

    def differing(self, statement: str, probes: list[Probe], size: int) -> Iterator[tuple[Probe, Answer, Answer]]:
        """Lists `size` expressions in each statement. If that fails or differs, each expression is tried alone."""
        run = Session.run if statement.startswith("SELECT") else Session.run_and_roll_back
        for start in range(0, len(probes), size):
            batch = probes[start : start + size]
            sql = statement.format(", ".join(probe.expression for probe in batch))
            theirs, ours = run(self.oracle, sql), run(self.subject, sql)
            if theirs.state == ours.state == SUCCESS and theirs.lines == ours.lines:
                continue
            if size > 1:
                yield from self.differing(statement, batch, 1)
            else:
                yield batch[0], theirs, ours

    def call(self, o: Overload) -> str:
        return o.spell([self.operands.column(name, False) for name in o.types])

    def nulls(self, o: Overload, position: int) -> Probe:
        """Counts NULL results, or rows. The planner may compute a call of constants itself, so both forms are tried."""
        calls = [
            o.spell([operand(name, at == position) for at, name in enumerate(o.types)])
            for operand in (self.operands.constant, self.operands.column)
        ]
        count = "(SELECT count(*) FROM (SELECT {}) AS result)" if o.returns_set else "num_nulls({})"
        return Probe(o, f"NULL as argument {position + 1}", ", ".join(map(count.format, calls)))

    def findings(self, found: list[Overload]) -> Iterator[str]:
        def finding(probe: Probe, theirs: Answer, ours: Answer) -> str:
            return f"{probe.overload.key} | {probe.question} | PostgreSQL {shown(theirs)} | Meridian {shown(ours)}"

        plain = [o for o in found if o.is_plain]
        probes = [Probe(o, "type", f"pg_typeof((SELECT {self.call(o)} FROM operands LIMIT 0))") for o in found]
        for probe, theirs, ours in self.differing("SELECT {}", probes, BATCH):
            o = probe.overload
            if ours.state != SUCCESS and o.is_plain:
                plain.remove(o)
            if ours.state != NOT_SUPPORTED or not any(self.classes.has(k, o.name, o.key) for k in (o.kind, "support")):
                yield finding(probe, theirs, ours)

        probes = [self.nulls(o, position) for o in plain for position in range(len(o.types))]
        for probe, theirs, ours in self.differing("SELECT {} FROM operands", probes, BATCH):
            # A function that takes NULL may refuse the other arguments, and any of them first.
            if SUCCESS in (theirs.state, ours.state) or ours.state == "XX000" != theirs.state:
                yield finding(probe, theirs, ours)

        for is_immutable, size in (True, BATCH), (False, 1):
            chosen = [o for o in plain if not o.returns_set and o.is_immutable == is_immutable]
            probes = [Probe(o, "index", f"num_nulls({self.call(o)})") for o in chosen]
            for probe, theirs, ours in self.differing("CREATE INDEX ON no_operands ({})", probes, size):
                if theirs.state != ours.state:
                    yield finding(probe, theirs, ours)


def main(oracle_port: str, subject_port: str, pattern: str = "") -> int:
    with (
        scratch_database(Server(int(oracle_port), "postgres")) as oracles,
        scratch_database(Server(int(subject_port), "defaultdb")) as subjects,
    ):
        sessions = oracles["root"], subjects["root"]
        for session in sessions:
            for extension in EXTENSIONS.split():
                session.require(f'CREATE EXTENSION "{extension}"')
            session.require("CREATE TYPE census_enum AS ENUM ('a'); CREATE TYPE census_row AS (a integer)")
        found = overloads(oracles["root"])
        operands = Operands(found)
        for session in sessions:
            session.require(operands.creation())
            session.require("CREATE TABLE no_operands (LIKE operands)")
        comparison = Comparison(*sessions, operands, Classes.read(int(VERSION)))
        chosen = [o for o in found if re.search(pattern, o.key)]
        print(f"{len(chosen)} overloads")
        findings = comparison.findings(chosen)
        return int(report(findings, HERE / "functions.known", VERSION, is_whole_run=not pattern) > 0)


if __name__ == "__main__":
    sys.exit(main(*sys.argv[1:]))
