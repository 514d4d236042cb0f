"""The database of one test."""

import time
import uuid

from .client import HOST, USER, Row
from .cluster import START_SECONDS, Cluster


def literal(text: str) -> str:
    return "'" + text.replace("'", "''") + "'"


def is_before_rows(key: str, storage: int) -> bool:
    """Whether a shard's first key, /storage/index/values or a name, is not above the first row of a storage."""
    first = key.split("/")[1]
    return not first.isdigit() or int(first) < storage or key in (f"/{storage}", f"/{storage}/1")


class Database:
    """A new database in a cluster."""

    host = HOST
    user = USER

    def __init__(self, cluster: Cluster) -> None:
        self.cluster = cluster
        self.name = f"test_{uuid.uuid4().hex[:12]}"
        self.port = cluster.ports[1]
        self.url = self.url_of(*cluster.nodes)
        cluster.sql(f"CREATE DATABASE {self.name}")

    def url_of(self, *nodes: int) -> str:
        """A URL with these nodes, which libpq tries in order."""
        hosts = ",".join(f"{HOST}:{self.cluster.ports[node]}" for node in nodes)
        return f"postgresql://{USER}@{hosts}/{self.name}"

    def sql(self, text: str) -> list[Row]:
        """Runs statements in a new session. Returns the last query's rows, as text."""
        return self.cluster.sql(text, self.name)

    def leader(self, table: str) -> int:
        """The node that leads the table's first shard. Waits for an election that is under way."""
        ((storage,),) = self.sql(f"SELECT relfilenode FROM pg_class WHERE oid = {literal(table)}::regclass")
        if storage == "0":
            raise ValueError(f"{table} has no rows of its own: name a table or a partition")
        deadline = time.monotonic() + START_SECONDS
        while time.monotonic() < deadline:
            shards = self.sql("SELECT start_key, leader FROM meridian.shards")
            leader = [node for start, node in shards if is_before_rows(str(start), int(str(storage)))][-1]
            addresses = self.sql("SELECT node_id, sql_address FROM meridian.nodes")
            for node in self.cluster.running():
                if (leader, f"{HOST}:{self.cluster.ports[node]}") in addresses:
                    return node
            time.sleep(0.1)
        raise TimeoutError(f"no running node leads {table}")

    def kill(self, *nodes: int) -> None:
        self.cluster.kill(*nodes)

    def restart(self, *nodes: int) -> None:
        self.cluster.restart(*nodes)

    def drop(self) -> None:
        """Also ends the sessions and the prepared transactions that a test has left."""
        prepared = f"SELECT quote_literal(gid) FROM pg_prepared_xacts WHERE database = '{self.name}'"
        for (name,) in self.cluster.sql(prepared):
            self.sql(f"ROLLBACK PREPARED {name}")
        self.cluster.sql(f"DROP DATABASE IF EXISTS {self.name} WITH (FORCE)")
