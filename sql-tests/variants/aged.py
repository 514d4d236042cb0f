"""`aged`: between statements, caches are emptied, the nodes restart, or retention passes and files are compacted."""

import re
import time
from contextlib import closing

from deal import Deal, draw
from relay import Link, Proceed, Variant
from rules import Rules
from tables import OWN, tables
from wire import Fault, Reply, Session

CHANGES_DATA = re.compile(r"^\s*(INSERT|UPDATE|DELETE|MERGE|TRUNCATE|ALTER|COMMIT|ROLLBACK)\b", re.I | re.MULTILINE)
# A new session could not be given these.
HOLDS_STATE = re.compile(
    r"\b(TEMP|TEMPORARY|pg_temp|PREPARE|WITH HOLD|LISTEN|currval|lastval|set_config|setseed|DISCARD)\b|advisory", re.I
)
# How often a file is aged, on average. A generator's statements are taken to be a hundred.
TIMES = {"caches": 20, "restart": 2, "retention": 2}

# The least that a cluster accepts.
RETENTION_SECONDS = 10
# The vacuum and the horizon lag behind retention.
LAG_SECONDS = 6
NODE_MEGABYTES = 1024
# More than a gateway holds of a transaction, and enough memtables to start a compaction.
BALLAST_ROWS, BALLAST_ROW_BYTES = 12_000, 7_000
# So many files start a compaction.
INDEX_BUILDS = 5
COMPACTION_SECONDS = 3


def contents(root: Session) -> dict[str, str]:
    """The count and a digest of each table's rows."""
    found = {}
    for table in tables(root):
        digest = "md5(string_agg(md5(ROW(t.*)::text), '' ORDER BY md5(ROW(t.*)::text)))"
        reply = root.ask(f"SELECT count(*), {digest} FROM ONLY {table.path} t")
        found[table.path] = f"error {reply.error.state}" if reply.error else "{} rows ({:.8})".format(*reply.rows[0])
    return found


class Aged(Variant):
    name = "aged"

    def __init__(self, deal: Deal, rules: Rules) -> None:
        super().__init__(deal, rules)
        self.chances = len(CHANGES_DATA.findall(rules.script)) if rules.script else 100
        self.nodes = deal.nodes
        self.is_due = self.holds_state = False

    def flags(self) -> list[str]:
        """Small memtables let a few megabytes reach files."""
        return ["--memory-mb", str(self.nodes * NODE_MEGABYTES)] if self.form == "retention" else []

    def begin(self, root: Session) -> None:
        if self.form == "retention":
            root.require(f"SET CLUSTER SETTING gc.ttl = '{RETENTION_SECONDS}s'")
            root.require(f"CREATE DATABASE {OWN}")
            # It precedes the test's tables, so the files of its indexes overlap those that have their rows.
            with closing(Session.of_root(root.port, OWN)) as own:
                own.require("CREATE TABLE filler (id int PRIMARY KEY, v text)")
                own.require("INSERT INTO filler SELECT n, md5(n::text) FROM generate_series(1, 6000) n")

    def serve(self, link: Link, sql: str, proceed: Proceed) -> Reply:
        reply = proceed(sql)
        self.holds_state |= bool(HOLDS_STATE.search(sql))
        if CHANGES_DATA.search(sql) and self.changes < 2 * TIMES[self.form]:
            self.is_due |= draw(self.seed, sql) % max(self.chances, 1) < TIMES[self.form]
        if self.is_due and link.is_alone:
            self.is_due = False
            self.age(link)
        return reply

    def age(self, link: Link) -> None:
        """Compares the tables too, since a test may never read them again. Caches are emptied too often for that."""
        if self.form == "caches":
            self.changes += self.empty_caches(link)
            return
        before = contents(link.root)
        self.changes += self.restart(link) if self.form == "restart" else self.outlast_retention(link)
        after = contents(link.root)
        if changed := [path for path in before if after.get(path) != before[path]]:
            each = (f"{path} from {before[path]} to {after.get(path)}" for path in changed)
            raise Fault(f"aging has changed {', '.join(each)}")

    def empty_caches(self, link: Link) -> bool:
        for value in ("0", "DEFAULT"):
            for cache in ("results", "scans"):
                link.root.require(f"SET CLUSTER SETTING {cache}.cache_percent = {value}")
        link.session.require("DISCARD PLANS")
        return True

    def restart(self, link: Link) -> bool:
        if self.holds_state or len(link.relay.links) > 1:
            return False
        link.restart_cluster()
        return True

    def abandon_writes(self, root: Session) -> None:
        """Old tables have seen transactions fail whose writes had reached files. Tests seldom roll back so much."""
        doomed = tables(root)
        root.require("BEGIN")
        try:
            # Triggers could draw from sequences, which no rollback undoes.
            root.require("SET LOCAL session_replication_role = replica")
            for table in doomed:
                root.require("SAVEPOINT one")
                root.require("RELEASE one" if root.attempt(f"DELETE FROM ONLY {table.path}") else "ROLLBACK TO one")
            root.require(f"CREATE SCHEMA IF NOT EXISTS {OWN}")
            root.require(f"CREATE TABLE {OWN}.ballast (v text)")
            root.require(f"INSERT INTO {OWN}.ballast SELECT '' FROM generate_series(1, {BALLAST_ROWS})")
            root.require(f"UPDATE {OWN}.ballast SET v = repeat('x', {BALLAST_ROW_BYTES})")
            # The last flushes run in the background.
            time.sleep(1)
        finally:
            root.require("ROLLBACK")

    def outlast_retention(self, link: Link) -> bool:
        """The files of new indexes start a compaction of the older files, and flush no memtable."""
        self.abandon_writes(link.root)
        with closing(Session.of_root(link.port, OWN)) as root:
            # A shard's horizon moves only with its commits.
            for _ in range(RETENTION_SECONDS + LAG_SECONDS):
                root.require("UPDATE filler SET v = v WHERE id = 1")
                time.sleep(1)
            for _ in range(INDEX_BUILDS):
                root.require("CREATE INDEX ON filler (v)")
            time.sleep(COMPACTION_SECONDS)
        # A cache would go on answering with rows that the files have lost.
        return self.empty_caches(link)
