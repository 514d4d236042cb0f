"""`wrapped`: each table gets something that must change no answer.

A table is created with its partitions or its locality. The other forms are added once its transaction has ended.
"""

import re
from collections import Counter
from collections.abc import Callable, Sequence
from typing import NamedTuple

import sqltext
from deal import Deal, pick
from relay import Link, Proceed, Variant
from rules import Rules
from sqltext import Token
from tables import MAY_CHANGE_TABLES, OWN, Table, tables
from wire import Fault, Reply, Session

REGIONS = ("us-east", "europe-west", "asia-northeast")
# No policy applies to a superuser. This role has the privileges of `root` without being one.
MEMBER = "variant_member"
CONSTRAINTS = ("constraint", "primary", "unique", "check", "foreign", "exclude", "like")
ENDS_TRANSACTIONS = {"begin", "start", "commit", "end", "rollback", "abort", "savepoint"}

IDLE_FUNCTION = f"""
    CREATE OR REPLACE FUNCTION {OWN}.idle() RETURNS trigger LANGUAGE plpgsql AS $$
    DECLARE kept record;
    BEGIN
        IF TG_OP = 'DELETE' THEN RETURN OLD; END IF;
        kept := NEW;
        RETURN kept;
    END $$"""
IDLE_CONDITIONS = ("true", "(SELECT true)", "current_setting('variant.unset', true) IS NULL")


class NewTable(NamedTuple):
    """A CREATE TABLE that ends with its list of columns."""

    sql: str
    path: str
    name: str
    elements: list[list[Token]]

    @staticmethod
    def of(statement: Sequence[Token]) -> "NewTable | None":
        outer = sqltext.outermost(statement)
        shape = r'create table (if not exists )?((?!pg_temp)\S+ \. )?(\w+|"\w+") \( \)'
        if not (match := re.fullmatch(shape, " ".join(sqltext.words(outer)))):
            return None
        inner = statement[statement.index(outer[-2]) + 1 : -1]
        path = sqltext.text(outer[5 if match[1] else 2 : -2])
        return NewTable(sqltext.text(statement), path, outer[-3][0], sqltext.split(inner, ","))

    @property
    def columns(self) -> list[str]:
        return [element[0][0] for element in self.elements if element[0][0].lower() not in CONSTRAINTS]

    @property
    def key(self) -> str | None:
        """The first column of the primary key, or else of the table."""
        for element in self.elements:
            if "primary" in (words := sqltext.words(element)):
                return element[words.index("primary") + 3][0] if words[0] in CONSTRAINTS else element[0][0]
        return next(iter(self.columns), None)


class Wrapped(Variant):
    name = "wrapped"

    def __init__(self, deal: Deal, rules: Rules) -> None:
        super().__init__(deal, rules)
        self.seen: set[str] = set()
        self.may_have_new_tables = False
        self.uses_of_names: Counter[str] = Counter()

    def flags(self) -> list[str]:
        return ["--regions", ",".join(REGIONS)] if self.form == "regional" else []

    def begin(self, root: Session) -> None:
        if self.form == "policy":
            root.require(f"CREATE ROLE {MEMBER} IN ROLE root")

    def serve(self, link: Link, sql: str, proceed: Proceed) -> Reply:
        if self.form in ("partitioned", "regional"):
            return self.create_wrapped(link, sql, proceed)
        reply = self.as_member(link, sql, proceed) if self.form == "policy" else proceed(sql)
        self.may_have_new_tables |= bool(MAY_CHANGE_TABLES.search(sql))
        if self.may_have_new_tables and link.is_alone:
            self.may_have_new_tables = False
            wrap = {"family": self.join_family, "trigger": self.add_trigger, "policy": self.add_policy}[self.form]
            for table in tables(link.root):
                is_ready = not table.is_view and (table.key or self.form != "family")
                if is_ready and table.oid not in self.seen:
                    self.seen.add(table.oid)
                    self.changes += not self.rules.leaves_table(table.name) and wrap(link.root, table)
        return reply

    def create_wrapped(self, link: Link, sql: str, proceed: Proceed) -> Reply:
        """Where the server refuses the wrapping, the string runs again as it is. So it must be one transaction."""
        statements = sqltext.statements(sql) if "table" in sqltext.names(sql) else []
        if not any(map(NewTable.of, statements)):
            return proceed(sql)
        layouts: list[Callable[[NewTable], list[str]]] = [self.by_values, self.by_hash]
        if self.form == "regional":
            self.add_regions(link)
            layouts = [self.by_region]
        if link.session.status != b"I" or any(each[0][0].lower() in ENDS_TRANSACTIONS for each in statements):
            # No table can refuse a locality, so that needs no second attempt.
            layouts = layouts if self.form == "regional" else []
        for layout in layouts:
            parts = [self.parts_of(statement, layout) for statement in statements]
            sent = [part for some in parts for part in some]
            wrapped = sum(some != [sqltext.text(each)] for some, each in zip(parts, statements, strict=True))
            if not wrapped:
                continue
            reply = proceed(";\n".join(sent))
            done, error = len(reply.of_kind(b"C")), reply.error
            is_refused = error and done < len(sent) and sqltext.verb(sent[done]) in ("create", "alter")
            if not error or not is_refused or error.state.startswith("XX") or link.session.status != b"I":
                self.changes += 0 if error else wrapped
                # The client gets one tag for each of its own statements.
                shown = iter([index == 0 for some in parts for index in range(len(some))])
                return Reply([message for message in reply.messages if message.kind != b"C" or next(shown)])
        return proceed(sql)

    def parts_of(self, statement: Sequence[Token], layout: Callable[[NewTable], list[str]]) -> list[str]:
        table = NewTable.of(statement)
        is_left = not table or self.rules.leaves_table(table.name.strip('"'))
        return (layout(table) if table and not is_left else []) or [sqltext.text(statement)]

    def partitioned(self, table: NewTable, method: str, bounds: Sequence[str]) -> list[str]:
        """The partitions have their table's name in other schemas, so that errors and triggers tell the same name."""
        if self.uses_of_names[table.name] and "exists" in sqltext.names(table.sql):
            return []
        parts = [f"{table.sql} PARTITION BY {method} ({table.key})"]
        for bound in bounds:
            self.uses_of_names[table.name] += 1
            schema = f"{OWN}_{self.uses_of_names[table.name]}"
            parts.append(f"CREATE SCHEMA IF NOT EXISTS {schema}")
            parts.append(f"CREATE TABLE {schema}.{table.name} PARTITION OF {table.path} {bound}")
        return parts

    def by_hash(self, table: NewTable) -> list[str]:
        bounds = [f"FOR VALUES WITH (MODULUS 2, REMAINDER {remainder})" for remainder in (0, 1)]
        return self.partitioned(table, "HASH", bounds) if table.key else []

    def by_values(self, table: NewTable) -> list[str]:
        """The bound is a key that the file inserts, so that both partitions have rows."""
        method = pick(("LIST", "RANGE", "HASH"), self.seed, table.name)
        insert = rf"INSERT INTO {re.escape(table.path)} VALUES\s*(\(.*)"
        rows = re.search(insert, self.rules.life_of(table.name), re.IGNORECASE)
        keys = re.findall(r"(?:^|\), )\((-?\d+|'[^']*')[,)]", rows[1]) if rows else []
        if method == "HASH" or not keys or [table.key] != table.columns[:1]:
            return self.by_hash(table)
        key = keys[len(keys) // 2]
        bound = f"FOR VALUES IN ({key})" if method == "LIST" else f"FOR VALUES FROM ({key}) TO (MAXVALUE)"
        return self.partitioned(table, method, [bound, "DEFAULT"])

    def add_regions(self, link: Link) -> None:
        """The client's node is in the primary region."""
        if link.database not in self.seen:
            self.seen.add(link.database)
            for region in (REGIONS[1], REGIONS[0], REGIONS[2]):
                action = "SET PRIMARY" if region == REGIONS[1] else "ADD"
                link.root.require(f'ALTER DATABASE {link.database} {action} REGION "{region}"')

    def by_region(self, table: NewTable) -> list[str]:
        return [f"{table.sql} LOCALITY REGIONAL BY ROW"]

    def join_family(self, root: Session, table: Table) -> bool:
        """Tables whose keys begin with one type share a root, which has a row for each of their tenants."""
        if table.has_relatives or root.require(f"SELECT FROM meridian.families WHERE table_name = '{table.name}'"):
            return False
        head = table.path
        if table.key_type:
            head = f'{OWN}."tenants of {table.key_type.strip(chr(34))}"'
            root.require(f"CREATE SCHEMA IF NOT EXISTS {OWN}")
            if root.attempt(f"CREATE TABLE {head} (id {table.key_type} PRIMARY KEY)"):
                root.require(f"ALTER TABLE {head} SET INTERLEAVE IN {head}")
            root.attempt(f"INSERT INTO {head} SELECT {table.key} FROM {table.path} ON CONFLICT DO NOTHING")
        if not any(root.attempt(f"ALTER TABLE {table.path} SET INTERLEAVE IN {each}") for each in (head, table.path)):
            return False
        # An index that begins with the tenant lies in the family too.
        others = f"""SELECT quote_ident(attname) FROM pg_attribute WHERE attrelid = {table.oid} AND attnum > 1
                        AND attgenerated = '' AND atttypid IN (16, 20, 21, 23, 701, 1082, 1114, 1184) ORDER BY attnum"""
        for [column] in root.require(others)[:1]:
            root.attempt(f"CREATE INDEX {OWN}_{table.oid} ON {table.path} ({table.key}, {column} DESC)")
        if not root.require(f"SELECT FROM meridian.families WHERE table_name = '{table.name}'"):
            raise Fault(f"{table.path} is in no family")
        return True

    def add_trigger(self, root: Session, table: Table) -> bool:
        root.require(f"CREATE SCHEMA IF NOT EXISTS {OWN}; {IDLE_FUNCTION}")
        when = pick(("BEFORE", "BEFORE", "AFTER"), self.seed, table.name)
        trigger = f"CREATE TRIGGER {OWN} {when} INSERT OR UPDATE OR DELETE ON {table.path} FOR EACH ROW"
        return root.attempt(f"{trigger} EXECUTE FUNCTION {OWN}.idle()")

    def add_policy(self, root: Session, table: Table) -> bool:
        return root.attempt(
            f"CREATE POLICY {OWN} ON {table.path} USING ({pick(IDLE_CONDITIONS, self.seed, table.name)});"
            f"ALTER TABLE {table.path} ENABLE ROW LEVEL SECURITY; ALTER TABLE {table.path} FORCE ROW LEVEL SECURITY"
        )

    def as_member(self, link: Link, sql: str, proceed: Proceed) -> Reply:
        is_plannable = sqltext.verb(sql) in (*sqltext.QUERIES, *sqltext.WRITES) and "meridian" not in sql
        if not is_plannable or link.parameter("user") != "root" or not link.session.attempt(f"SET ROLE {MEMBER}"):
            return proceed(sql)
        reply = proceed(sql)
        # In a failed block, the rollback does it.
        link.session.attempt("RESET ROLE")
        return reply
