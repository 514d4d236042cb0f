"""The two servers side by side, and the ways to time them."""

import contextlib
import re
import statistics
import time
from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor
from functools import partial
from pathlib import Path
from typing import NamedTuple

import psycopg
from servers.group import Group, pgbench, sql
from servers.meridian import Meridian
from servers.postgres import Postgres

from .section import Size

Turn = Callable[[], list[float]]


class Server(NamedTuple):
    group: Group
    url: str


class Contest(NamedTuple):
    postgres: Server
    meridian: Server
    cluster: Meridian

    @property
    def servers(self) -> tuple[Server, Server]:
        return self.postgres, self.meridian

    def load(self, fill: Callable[[str], object]) -> list[float]:
        """The seconds in which each server is filled. Afterwards the clients' node leads all shards."""
        times = []
        for server in self.servers:
            began = time.monotonic()
            fill(server.url)
            times.append(time.monotonic() - began)
            settle(server.group)
        self.cluster.lead_at_first_node()
        return times

    def rates(self, size: Size, load: Callable[[str], float]) -> list[float]:
        """Both servers' transactions a second, and then the processor microseconds of one on each."""
        turns = [partial(cost, size, group, partial(load, url)) for group, url in self.servers]
        theirs, ours = medians(size, *turns)
        return [theirs[0], ours[0], theirs[1], ours[1]]

    def pgbench(self, size: Size, clients: int, *flags: str) -> list[float]:
        return self.rates(size, lambda url: pgbench([url], clients, size.seconds, *flags))

    def statement(self, texts: list[str]) -> tuple[list[float], list[float]]:
        """The milliseconds of each text on each server. Fails if their answers differ."""
        (theirs, expected), (ours, found) = (execute(server.url, texts) for server in self.servers)
        for text, right, answer in zip(texts, expected, found, strict=True):
            if answer != right:
                raise RuntimeError(f"the answers differ: {text}\nPostgreSQL: {right[:5]}\nMeridian: {answer[:5]}")
        return theirs, ours


def start(cluster: Meridian, nodes: int) -> None:
    cluster.start_with_own_time(nodes)
    sql(cluster.urls[0], "SET CLUSTER SETTING results.cache_percent = 0")


@contextlib.contextmanager
def contest(port: int, *postgres_settings: str) -> Iterator[Contest]:
    with Postgres() as postgres, Meridian(port) as cluster:
        with ThreadPoolExecutor() as pool:
            url = pool.submit(postgres.start_quorum, port + 40, *postgres_settings)
            start(cluster, 3)
        try:
            yield Contest(Server(postgres, url.result()), Server(cluster, cluster.urls[0]), cluster)
        except Exception:
            cluster.print_logs()
            raise


def settle(group: Group) -> None:
    """Waits up to three seconds for compactions and replays, which would slow the other server's turn."""
    for _ in range(12):
        before = group.processor_seconds()
        time.sleep(0.25)
        if group.processor_seconds() - before < 0.05:
            return


def medians(size: Size, *contenders: Turn) -> list[list[float]]:
    """The contenders take turns, so that a slow minute of the machine hits all of them."""
    turns = [[contender() for contender in contenders] for _ in range(size.turns)]
    return [[statistics.median(values) for values in zip(*own, strict=True)] for own in zip(*turns, strict=True)]


def cost(size: Size, group: Group, load: Callable[[], float]) -> list[float]:
    """Transactions a second, and the processor microseconds of one. For Meridian also its syncs and messages."""

    def counters() -> list[float]:
        own = group.metrics("log_writes_total", "messages_sent_total") if isinstance(group, Meridian) else []
        return [group.processor_seconds() * 1e6, *own]

    before, rate, after = counters(), load(), counters()
    return [rate, *((last - first) / (rate * size.seconds) for first, last in zip(before, after, strict=True))]


def execute(url: str, texts: list[str]) -> tuple[list[float], list[list[str]]]:
    """The milliseconds of each text, and its command tag and sorted rows."""
    times, answers = [], []
    with psycopg.connect(url, autocommit=True) as db:
        db.execute("SET timezone = 'UTC'")
        for text in texts:
            began = time.perf_counter()
            # psycopg's own work for a statement would take as long as a short query.
            result = db.pgconn.exec_(text.encode())
            times.append((time.perf_counter() - began) * 1000)
            if result.error_message:
                raise RuntimeError(f"{url}: {text}\n{result.error_message.decode()}")
            rows = ([result.get_value(row, k) for k in range(result.nfields)] for row in range(result.ntuples))
            answers.append([str(result.command_status), *sorted(map(str, rows))])
    return times, answers


def sql_file(name: str) -> str:
    return (Path(__file__).parent / name).read_text()


def statements_of(name: str) -> list[str]:
    return sql_file(name).removesuffix(";\n").split(";\n")


def cases_of(name: str) -> list[tuple[str, str]]:
    """The title and the text of each case. A case begins with a line `-- # TITLE`."""
    return re.findall(r"^-- # (.*?)\n(.*?)(?=^-- # |\Z)", sql_file(name), re.MULTILINE | re.DOTALL)
