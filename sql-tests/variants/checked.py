"""The client's part of `checked`: a table's indexes must match its rows before it is dropped, and at the end."""

import re
from contextlib import closing

import sqltext
from relay import Link, Proceed, Variant
from tables import tables
from wire import Reply, Session

DROPS_TABLES = re.compile(r"\bDROP (TABLE|SCHEMA|OWNED|MATERIALIZED)\b", re.IGNORECASE)
DROPS_DATABASE = re.compile(r"DROP DATABASE (?:IF EXISTS )?(\w+)", re.IGNORECASE)


class Checked(Variant):
    name = "checked"

    def begin(self, root: Session) -> None:
        self.changes += 1

    def serve(self, link: Link, sql: str, proceed: Proceed) -> Reply:
        if DROPS_TABLES.search(sql) and link.is_alone:
            self.check(link.root)
        elif (dropped := DROPS_DATABASE.match(sql)) and link.is_alone:
            may_enter = f"SELECT FROM pg_database WHERE datname = '{dropped[1]}' AND datallowconn"
            if link.root.require(may_enter):
                with closing(Session.of_root(link.port, dropped[1])) as root:
                    self.check(root)
        return proceed(sql)

    def end(self, root: Session) -> None:
        self.check(root)

    def check(self, root: Session) -> None:
        for table in tables(root):
            root.require(f"SELECT meridian.check_table({sqltext.literal(table.path)})")
            self.changes += 1
