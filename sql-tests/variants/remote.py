"""`remote`: the client's node has no replica, and each table is split among two leaders once it has rows."""

import re

import sqltext
from deal import Deal, pick
from relay import Link, Proceed, Variant
from rules import Rules
from tables import MAY_CHANGE_TABLES, Table, tables
from wire import Fault, Reply, Session

NODE = 4
ADDS_ROWS = re.compile(r"\b(INSERT|COPY|MERGE|CREATE TABLE)\b", re.IGNORECASE)


class Remote(Variant):
    name = "remote"

    def __init__(self, deal: Deal, rules: Rules) -> None:
        super().__init__(deal, rules)
        self.tables: list[Table] | None = None
        self.split: set[str] = set()
        # The words of the statements that have added rows since the last splits.
        self.filled: set[str] = set()

    def begin(self, root: Session) -> None:
        root.require("SET CLUSTER SETTING placement.automatic = off")
        self.changes += 1

    def serve(self, link: Link, sql: str, proceed: Proceed) -> Reply:
        reply = proceed(sql)
        if MAY_CHANGE_TABLES.search(sql):
            self.tables = None
        if ADDS_ROWS.search(sql) and not reply.error:
            self.filled |= sqltext.names(sql)
        if self.filled and link.is_alone:
            filled, self.filled = self.filled, set()
            self.tables = tables(link.root) if self.tables is None else self.tables
            for table in self.tables:
                if table.key and table.name.lower() in filled and table.oid not in self.split:
                    self.split_in_half(link.root, table)
        return reply

    def split_in_half(self, root: Session, table: Table) -> None:
        rows = f"FROM ONLY {table.path}"
        middle = root.ask(f"SELECT {table.key} {rows} ORDER BY 1 OFFSET (SELECT count(*) / 2 {rows}) LIMIT 1").rows
        if not middle:
            return
        self.split.add(table.oid)
        if root.attempt(f"SELECT meridian.split_at({sqltext.literal(table.path)}, {sqltext.literal(middle[0][0])})"):
            [[shard]] = root.require("SELECT max(shard) FROM meridian.shards")
            root.attempt(f"SELECT meridian.transfer_leader({shard}, {pick((1, 2, 3), self.seed, table.name)})")
            self.changes += 1

    def end(self, root: Session) -> None:
        if root.require(f"SELECT shard FROM meridian.replicas WHERE node_id = {NODE}"):
            raise Fault("the client's node has got a replica")
