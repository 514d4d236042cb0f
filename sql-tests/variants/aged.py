"""`aged`: between statements, caches are emptied, the nodes restart, or retention passes and files are compacted."""

import re
import time
from contextlib import closing

from deal import Deal, draw
from relay import Link, Proceed, Variant
from rules import Rules
from tables import OWN
from wire import Reply, Session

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
# So many files start a compaction.
INDEX_BUILDS = 5
COMPACTION_SECONDS = 3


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
            age = {"caches": self.empty_caches, "restart": self.restart, "retention": self.outlast_retention}[self.form]
            self.changes += age(link)
        return reply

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

    def outlast_retention(self, link: Link) -> bool:
        """The files of new indexes start a compaction of the older files, and flush no memtable."""
        with closing(Session.of_root(link.port, OWN)) as root:
            # A shard's horizon moves only with its commits.
            for _ in range(RETENTION_SECONDS + LAG_SECONDS):
                root.require("UPDATE filler SET v = v WHERE id = 1")
                time.sleep(1)
            for _ in range(INDEX_BUILDS):
                root.require("CREATE INDEX ON filler (v)")
            time.sleep(COMPACTION_SECONDS)
        return True
