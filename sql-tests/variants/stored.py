"""`stored`: a statement runs as a view or a function's body, and a list of expressions in a stored place.

The objects belong to the client's role. All but a domain are temporary, since few roles may create others.
"""

import re
from itertools import pairwise
from typing import NamedTuple

import sqltext
from deal import pick
from relay import Link, Proceed, Variant
from rules import Effect
from wire import INTERNAL_ERROR, Fault, Message, Reply

NAME = "pg_temp.variant_stored"
DOMAIN = "variant_domain"
# A column may have the name of the variable FOUND.
COLUMNS_FIRST = "#variable_conflict use_column"
# record, void and the like, which no column can have.
PSEUDO_TYPES = {2249, 2275, 2276, 2277, 2278, 2287, 705}
CLAUSES = {"from", "where", "group", "having", "order", "limit", "offset", "union", "intersect", "except", "distinct"}

# Each place evaluates {0} once, when a row is inserted into the table.
PLACES = (
    f"CREATE TABLE {NAME} (n int, kept text DEFAULT {{0}})",
    f"CREATE TABLE {NAME} (n int CHECK ({{0}} IS NOT NULL))",
    f"CREATE DOMAIN {DOMAIN} AS int CHECK ({{0}} IS NOT NULL); CREATE TABLE {NAME} (n {DOMAIN})",
    f"CREATE DOMAIN {DOMAIN} AS text DEFAULT {{0}}; CREATE TABLE {NAME} (n int, kept {DOMAIN})",
    f"CREATE TABLE {NAME} (n int); CREATE TRIGGER kept BEFORE INSERT ON {NAME} FOR EACH ROW WHEN ({{0}} IS NULL) "
    "EXECUTE FUNCTION suppress_redundant_updates_trigger()",
)


class Form(NamedTuple):
    create: str
    use: str
    drop: str


class LeftOut(Exception):
    """The statement runs as it is, for this reason."""


class Stored(Variant):
    name = "stored"

    def serve(self, link: Link, sql: str, proceed: Proceed) -> Reply:
        try:
            reply = self.store(link, sql, proceed)
        except LeftOut as reason:
            link.relay.left_out[str(reason)] += 1
            return proceed(sql)
        self.changes += 1
        return reply

    def store(self, link: Link, sql: str, proceed: Proceed) -> Reply:
        verb = sqltext.verb(sql)
        if verb not in (*sqltext.QUERIES, *sqltext.WRITES):
            raise LeftOut("is no single query or write")
        if link.session.status != b"I":
            raise LeftOut("DDL would change its transaction")
        if reason := self.rules.reason(Effect.AS_IS, sql):
            raise LeftOut(reason)
        [statement] = sqltext.statements(sql)
        described = link.session.describe(sql)
        if described.error and described.error.state == INTERNAL_ERROR:
            return Reply(described.of_kind(b"E"))
        if described.error or any(body != b"\0\0" for _, body in described.of_kind(b"t")):
            raise LeftOut("fails before it runs")
        form = self.form_of(link, statement, described.types)
        if error := (created := link.session.ask(form.create)).error:
            if reason := self.rules.reason(Effect.REFUSAL, str(error)):
                raise LeftOut(reason)
            return Reply(created.of_kind(b"E"))
        try:
            reply = proceed(form.use)
        finally:
            # The statement may have made the session read-only, or changed its role.
            is_dropped = link.session.attempt(form.drop)
        if not is_dropped:
            link.session.attempt("DISCARD TEMP")
        if reply.error:
            return Reply(reply.of_kind(b"N") + reply.of_kind(b"E"))
        if self.form == "view" and reply.types != described.types:
            raise Fault(f"the query has the types {described.types}, and its view {reply.types}")
        rows = link.session.ask(reply.rows[0][0]) if self.form == "expression" else reply
        count = len(rows.of_kind(b"D")) if described.types else reply.rows[0][0]
        tag = {"insert": "INSERT 0"}.get(verb, verb.upper() if verb in sqltext.WRITES else "SELECT")
        data = described.of_kind(b"T") + rows.of_kind(b"D") if described.types else []
        return Reply([*reply.of_kind(b"N"), *reply.of_kind(b"A"), *data, Message(b"C", f"{tag} {count}\0".encode())])

    def form_of(self, link: Link, statement: list[sqltext.Token], types: list[int]) -> Form:
        sql, is_write = sqltext.text(statement), statement[0][0].lower() in sqltext.WRITES
        if self.form == "expression":
            return self.in_a_place(link, statement)
        if is_write and not types and self.form == "plpgsql":
            count = "GET DIAGNOSTICS variant_count = ROW_COUNT; RETURN variant_count"
            steps = f"{COLUMNS_FIRST} DECLARE variant_count bigint; BEGIN {sql}; {count}; END"
            return self.function(f"RETURNS bigint LANGUAGE plpgsql AS $variant${steps}$variant$", 1)
        if not types or (is_write and self.form == "view"):
            raise LeftOut("has no rows for this form")
        if PSEUDO_TYPES.intersection(types):
            raise LeftOut("no column can have its type")
        columns = [f"variant_{number}" for number in range(len(types))]
        if self.form == "view":
            view = f"CREATE VIEW {NAME} ({', '.join(columns)}) AS {sql}"
            return Form(view, f"SELECT * FROM {NAME}", f"DROP VIEW {NAME}")
        [names] = link.session.require("SELECT " + ", ".join(f"pg_catalog.format_type({oid}, -1)" for oid in types))
        is_composite = f"SELECT FROM pg_catalog.pg_type WHERE oid = {types[0]} AND typtype = 'c'"
        if self.form == "plpgsql" and len(types) == 1 and link.session.require(is_composite):
            raise LeftOut("RETURN QUERY would expect the fields of its one column")
        result = ", ".join(f"{column} {name}" for column, name in zip(columns, names, strict=True))
        body = {
            "function": f"sql AS $variant${sql}$variant$",
            "atomic": f"sql BEGIN ATOMIC {sql}; END",
            "plpgsql": f"plpgsql AS $variant${COLUMNS_FIRST} BEGIN RETURN QUERY {sql}; END $variant$",
        }[self.form]
        return self.function(f"RETURNS TABLE ({result}) LANGUAGE {body}", len(types))

    def function(self, definition: str, columns: int) -> Form:
        """In FROM, a single column of a composite type would fall apart."""
        use = f"SELECT {NAME}()" if columns == 1 else f"SELECT * FROM {NAME}()"
        return Form(f"CREATE FUNCTION {NAME}() {definition}", use, f"DROP FUNCTION {NAME}")

    def in_a_place(self, link: Link, statement: list[sqltext.Token]) -> Form:
        """The place leaves a query of the expressions' values in a setting."""
        outer = sqltext.words(sqltext.outermost(statement))
        # IS DISTINCT FROM begins no clause.
        clauses = {word for before, word in pairwise(outer) if before not in ("is", "not", "distinct")}
        if outer[0] != "select" or CLAUSES & clauses or len(statement) == 1:
            raise LeftOut("is no scalar expression")
        items = sqltext.split(statement[1:], ",")
        values = [sqltext.text(item[:-2] if sqltext.words(item[-2:-1]) == ["as"] else item) for item in items]
        query = f"pg_catalog.format('SELECT {', '.join(['%L'] * len(values))}', {', '.join(values)})"
        kept = f"pg_catalog.set_config('variant.kept', {query}, false)"
        if re.search(r"\.\s*\*", query) or link.session.describe(f"SELECT {kept}").error:
            raise LeftOut("is no scalar expression")
        return Form(
            pick(PLACES, sqltext.text(statement)).replace("{0}", kept),
            f"INSERT INTO {NAME} (n) VALUES (1) RETURNING pg_catalog.current_setting('variant.kept')",
            f"DROP TABLE {NAME}; DROP DOMAIN IF EXISTS {DOMAIN}",
        )
