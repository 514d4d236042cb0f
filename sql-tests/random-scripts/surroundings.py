"""The surroundings in which surrounded.py runs a script again. A new one is a function with `@surrounding`.

A surrounding takes a statement to one server and returns the answer. It returns None for a statement that it has no use
for, which then runs as it is. Both servers get the same, so a surrounding may change the answer.
"""

import re
import subprocess
from collections.abc import Callable
from contextlib import closing
from dataclasses import dataclass, field

from client import DATABASE, SUCCESS, Answer, Session

# The schema for the objects that surroundings make.
OWN = "surrounding"
COPY = "random_script_copy"
OTHER_SETTINGS = (
    "-c TimeZone=Asia/Tokyo -c DateStyle=German,DMY -c IntervalStyle=sql_standard -c extra_float_digits=-3 "
    "-c bytea_output=escape"
)
# A dump is slow, so there is one for so many statements at most.
DUMP_EVERY = 30
# A statement that waits for the other session's lock would never end.
LOCKS = re.compile(r"advisory_lock", re.I)

QUERY = re.compile(r"\s*(select|values|table|\(|with\b(?!.*\b(insert|update|delete|merge)\b))", re.I | re.S)
WRITE = re.compile(r"(\s*(?:insert\s+into|update|delete\s+from)\s+)(\w+)(?=[\s(]|$)", re.I)
NEW_TABLE = re.compile(r"(\s*create\s+table\s+(\w+)\s*\()(?=\s*\w)", re.I)


@dataclass(frozen=True)
class Statement:
    sql: str
    # The number of columns in its answer, where it has succeeded as it is.
    columns: int = 0

    @property
    def is_query(self) -> bool:
        return self.columns > 0 and bool(QUERY.match(self.sql)) and ";" not in self.sql

    @property
    def is_write(self) -> bool:
        return bool(WRITE.match(self.sql)) and ";" not in self.sql

    @property
    def named(self) -> str:
        """The query with columns c1, c2 and so on: a view needs distinct names."""
        names = ", ".join(f"c{n + 1}" for n in range(self.columns))
        return f"SELECT * FROM ({self.sql}\n) q ({names})"

    @property
    def as_text(self) -> str:
        return f"SELECT q::text FROM ({self.named}) q"


@dataclass
class Side:
    """A script's database on one server."""

    port: int
    session: Session
    statements: int = 0
    # The value of `statements` at the last dump.
    dumped_at: int = 0
    # True if a statement may have changed rows since the last ANALYZE.
    has_changed: bool = True
    sessions: list[Session] = field(default_factory=list)

    def within(self, before: list[str], sql: str, after: str) -> Answer:
        """Runs `sql` between statements that make and remove its surrounding. Their first error is the answer."""
        try:
            for step in before:
                if (answer := self.session.run(step)).state != SUCCESS:
                    return answer
            return self.session.run(sql)
        finally:
            self.session.run(after)

    def other_session(self) -> Session:
        if not self.sessions:
            self.sessions.append(Session(self.port, DATABASE, "root", OTHER_SETTINGS))
        return self.sessions[0]

    def tables_in(self, sql: str) -> dict[str, list[str]]:
        """The quoted columns of each plain table that the statement names."""
        words = ",".join(sorted(set(re.findall(r"[a-z_]\w*", sql.lower(), re.A))))
        found = self.session.run(
            "SELECT relname, quote_ident(attname) FROM pg_class c JOIN pg_attribute ON attrelid = c.oid "
            "WHERE relnamespace = 'public'::regnamespace AND relkind = 'r' AND attnum > 0 AND NOT attisdropped "
            f"AND NOT relispartition AND relname = ANY ('{{{words}}}'::text[]) ORDER BY relname, attnum"
        )
        tables: dict[str, list[str]] = {}
        for table, _, column in (line.partition("|") for line in found.lines[:-1]):
            tables.setdefault(table, []).append(column)
        return tables


Run = Callable[[Side, Statement], Answer | None]


@dataclass(frozen=True)
class Surrounding:
    run: Run
    # Options of CREATE DATABASE.
    database: str
    # True if a query's ORDER BY still decides the order of the answer.
    keeps_order: bool


SURROUNDINGS: dict[str, Surrounding] = {}


def surrounding(database: str = "", keeps_order: bool = False) -> Callable[[Run], Run]:
    def register(run: Run) -> Run:
        SURROUNDINGS[run.__name__] = Surrounding(run, database, keeps_order)
        return run

    return register


def function(definition: str) -> str:
    return f"CREATE FUNCTION {OWN}.f() {definition}"


CALL, DROP_FUNCTION = f"SELECT * FROM {OWN}.f()", f"DROP FUNCTION IF EXISTS {OWN}.f"
READ_VIEW, DROP_VIEW = f"SELECT * FROM {OWN}.v", f"DROP VIEW IF EXISTS {OWN}.v CASCADE"


@surrounding()
def stacked_views(side: Side, statement: Statement) -> Answer | None:
    if statement.is_query:
        name, lower, sql = "w", statement.named, f"SELECT * FROM {OWN}.w"
    elif statement.is_write and (target := WRITE.match(statement.sql)):
        # The upper view has the table's name, by which the statement may qualify its columns.
        name, lower = target[2], f"SELECT * FROM {target[2]}"
        sql = f"{target[1]}{OWN}.{name}{statement.sql[target.end() :]}"
    else:
        return None
    views = [f"CREATE VIEW {OWN}.below AS {lower}", f"CREATE VIEW {OWN}.{name} AS SELECT * FROM {OWN}.below"]
    return side.within(views, sql, f"DROP VIEW IF EXISTS {OWN}.below CASCADE")


@surrounding(database="LOCALE_PROVIDER icu ICU_LOCALE 'en-US'", keeps_order=True)
def analyzed_en_us(side: Side, statement: Statement) -> Answer | None:
    if not statement.is_query:
        side.has_changed = True
        return None
    if side.has_changed:
        side.has_changed = False
        side.session.run("ANALYZE")
    return side.session.run(statement.sql)


@surrounding(keeps_order=True)
def after_other_session(side: Side, statement: Statement) -> Answer | None:
    if not statement.is_query or LOCKS.search(statement.sql):
        return None
    side.other_session().run(statement.sql)
    return side.session.run(statement.sql)


@surrounding()
def function_after_other_session(side: Side, statement: Statement) -> Answer | None:
    if not statement.is_query or LOCKS.search(statement.sql):
        return None
    body = f"RETURNS SETOF text LANGUAGE sql AS $body${statement.as_text}$body$"
    if (made := side.session.run(function(body))).state != SUCCESS:
        return made
    side.other_session().run(CALL)
    return side.within([], CALL, DROP_FUNCTION)


@surrounding()
def dropped_column(side: Side, statement: Statement) -> Answer | None:
    if table := NEW_TABLE.match(statement.sql):
        made = side.session.run(f"{table[1]}dropped_early int, {statement.sql[table.end() :]}")
        if made.state == SUCCESS:
            side.session.run(f"ALTER TABLE {table[2]} DROP dropped_early")
        return made
    return side.session.run(statement.sql)


@surrounding()
def changed_columns(side: Side, statement: Statement) -> Answer | None:
    """A view and a function's body outlive a new column, and names that pass from each column to the next."""
    if not statement.is_query or not (tables := side.tables_in(statement.sql)):
        return None
    steps = ["BEGIN", f"CREATE VIEW {OWN}.v AS {statement.as_text}"]
    steps.append(function(f"RETURNS SETOF text LANGUAGE sql BEGIN ATOMIC {statement.as_text}; END"))
    for table, columns in tables.items():
        names = ["renamed_later", *columns]
        steps += [f"ALTER TABLE {table} RENAME {old} TO {new}" for new, old in zip(names, columns, strict=False)]
        steps.append(f"ALTER TABLE {table} ADD {columns[-1]} text DEFAULT 'added'")
    return side.within(steps, f"{READ_VIEW} UNION ALL {CALL}", "ROLLBACK")


@surrounding()
def printed_definition(side: Side, statement: Statement) -> Answer | None:
    """A view is made again from its pretty definition."""
    if not statement.is_query:
        return None
    again = f"DO $do$ BEGIN EXECUTE 'CREATE VIEW {OWN}.w AS ' || pg_get_viewdef('{OWN}.v', true); END $do$"
    steps = [f"CREATE VIEW {OWN}.v AS {statement.named}", again]
    return side.within(steps, f"SELECT * FROM {OWN}.w", f"DROP VIEW IF EXISTS {OWN}.v, {OWN}.w")


@surrounding()
def restored_dump(side: Side, statement: Statement) -> Answer | None:
    """The query is stored as a view, and read from a database that pg_dump has filled."""
    if not statement.is_query or side.statements < side.dumped_at + DUMP_EVERY:
        return None
    side.dumped_at = side.statements
    if (made := side.session.run(f"CREATE VIEW {OWN}.v AS {statement.named}")).state != SUCCESS:
        return made
    server = ["-h", "127.0.0.1", "-p", str(side.port), "-U", "root"]
    dump = subprocess.run(["pg_dump", *server, DATABASE], capture_output=True)
    side.session.require(DROP_VIEW)
    side.session.require(f"CREATE DATABASE {COPY} TEMPLATE template0")
    restore = subprocess.run(["psql", "-Xq", *server, COPY], input=dump.stdout, capture_output=True)
    with closing(Session(side.port, COPY, "root")) as copy:
        answer = copy.run(READ_VIEW)
    side.session.require(f"DROP DATABASE {COPY} WITH (FORCE)")
    if answer.state != SUCCESS:
        answer.error += " " + (dump.stderr + restore.stderr).decode(errors="replace")[:400]
    return answer
