"""Meridian alone: the cost of more nodes, of more shards and of encryption, and the pause of a failover."""

import itertools
import random
import statistics
import time
from functools import partial

import psycopg
from pairs.pair import until
from servers.group import load_pgbench, pgbench, sql
from servers.meridian import Meridian

from .contest import cost, medians, settle, start
from .section import Rows, Section, Size, Text, paragraph, table, turns_of

CENTRAL, THREE, NINE = "3 nodes, at the leader", "spread over 3 nodes", "spread over 9 nodes"
# A hundred nodes of 32 cores, at 70 % load.
NODES, CORES = 100, 2240
BEAT = "UPDATE beat SET n = n + 1 WHERE id = 1"
# What a client repeats while the leader is killed: its words on the page, and its statement.
INTERRUPTED = {
    "pauses": ("Writes", BEAT),
    "inserts": ("Inserts with a serial key", "INSERT INTO event DEFAULT VALUES"),
    "reads": ("Reads of a table that nobody writes", "SELECT n FROM beat WHERE id = 1"),
}


def load(cluster: Meridian, size: Size, nodes: int = 3) -> None:
    start(cluster, nodes)
    load_pgbench(cluster.urls[0], size.pgbench_scale)


def costs(size: Size, clusters: dict[str, tuple[Meridian, list[str]]], *scripts: str) -> Rows:
    """The four numbers of `cost` for each script. A cluster gets two clients for each URL, and at least eight."""
    rows: Rows = {name: [] for name in clusters}
    for cluster, _ in clusters.values():
        settle(cluster)
    for script in scripts:
        turns = [
            partial(cost, size, cluster, partial(pgbench, urls, max(8, 2 * len(urls)), size.seconds, "-b", script))
            for cluster, urls in clusters.values()
        ]
        for name, values in zip(clusters, medians(size, *turns), strict=True):
            rows[name] += values
    return rows


def selects_and_updates(rows: Rows) -> str:
    head = ["cluster", "selects/s", "CPU µs", "updates/s", "CPU µs", "syncs", "messages"]
    return table(head, ([name, *values[:2], *values[4:]] for name, values in rows.items()))


def split_accounts(cluster: Meridian, size: Size, shards: int) -> None:
    """A scattered order spreads the work of the splits."""
    width = size.pgbench_scale * 100_000 // shards
    keys = f"SELECT n * {width} AS key FROM generate_series(1, {shards - 1}) n ORDER BY md5(n::text)"
    sql(cluster.urls[0], f"SELECT meridian.split_at('pgbench_accounts', key) FROM ({keys}) keys")


def lead_everywhere(url: str, nodes: int) -> None:
    """Deals the leaders out, and gives each shard to the set of three nodes that its leader belongs to."""
    for number, shard in enumerate(sql(url, "SELECT array_agg(shard ORDER BY shard) FROM meridian.shards")):
        leader = number % nodes
        wanted = {leader // 3 * 3 + member for member in (1, 2, 3)}
        present = set(sql(url, f"SELECT array_agg(node_id) FROM meridian.replicas WHERE shard = {shard}"))
        for source, target in zip(present - wanted, wanted - present, strict=False):
            sql(url, f"SELECT meridian.move_replica({shard}, {source}, {target})")
        transfer = f"SELECT meridian.transfer_leader({shard}, {leader + 1})"
        until("a leader moves", partial(sql, url, transfer, "SELECT true"))


def measure_spread(size: Size, port: int) -> Rows:
    with Meridian(port) as central, Meridian(port + 50) as three, Meridian(port + 100) as nine:
        load(central, size)
        central.lead_at_first_node()
        for nodes, cluster in ((3, three), (9, nine)):
            load(cluster, size, nodes)
            settings = ("leaders.follow_clients", "placement.automatic")
            sql(cluster.urls[0], *(f"SET CLUSTER SETTING {name} = off" for name in settings))
            split_accounts(cluster, size, 12)
            lead_everywhere(cluster.urls[0], nodes)
        clusters = {CENTRAL: (central, central.urls[:1]), THREE: (three, three.urls), NINE: (nine, nine.urls)}
        return costs(size, clusters, "select-only", "simple-update")


def show_spread(size: Size, rows: Rows) -> Text:
    def a_second(cores: float, microseconds: float) -> str:
        return f"{float(f'{cores * 1e6 / microseconds:.2g}'):,.0f}"

    select, update = rows[NINE][1], rows[NINE][5]
    three, nine = (rows[name][5] / rows[CENTRAL][5] for name in (THREE, NINE))
    result = f"{three:.1f} times the processor time at the leader on three nodes, {nine:.1f} on nine"
    bounds: list[list[str | float]] = [
        ["selects by key", f"{CORES:,} cores", select, a_second(CORES, select)],
        ["simple-update", f"{CORES:,} cores", update, a_second(CORES, update)],
    ]
    return Text(
        [
            paragraph(f"{turns_of(size)} A spread update takes {result}."),
            selects_and_updates(rows),
            paragraph(f"On paper, {NODES} nodes of 32 cores have {CORES:,} cores to spend at 70 % load. With the costs "
                      "of nine nodes, they reach these bounds:"),
            table(["work", "bound", "cost of one, µs", "a second"], bounds),
        ],
    )


def measure_shards(size: Size, port: int) -> Rows:
    with Meridian(port) as few, Meridian(port + 50) as many:
        clusters = {}
        for shards, cluster in ((10, few), (size.shards, many)):
            load(cluster, size)
            cluster.lead_at_first_node()
            # The table under load is split, since idle shards cost next to nothing.
            split_accounts(cluster, size, shards)
            clusters[f"{shards:,} shards"] = (cluster, cluster.urls[:1])
        return costs(size, clusters, "select-only", "simple-update")


def show_shards(size: Size, rows: Rows) -> Text:
    return Text([paragraph(turns_of(size)), selects_and_updates(rows)])


def measure_encryption(size: Size, port: int) -> Rows:
    with Meridian(port) as plain, Meridian(port + 50) as encrypted:
        encrypted.encrypt(3)
        for cluster in (plain, encrypted):
            load(cluster, size)
            cluster.lead_at_first_node()
        clusters = {"plain": (plain, plain.urls[:1]), "encrypted": (encrypted, encrypted.urls[:1])}
        return costs(size, clusters, "tpcb-like")


def show_encryption(size: Size, rows: Rows) -> Text:
    lines: list[list[str | float]] = [[name, *values[:2]] for name, values in rows.items()]
    return Text([paragraph(turns_of(size)), table(["TPC-B, 8 clients", "tps", "CPU µs"], lines)])


def pause_after_kill(cluster: Meridian, statement: str) -> float:
    """The longest pause of a client of another node, in seconds, after kill -9 of the node that leads all shards."""
    cluster.lead_at_first_node()
    with psycopg.connect(cluster.urls[1], autocommit=True) as db:
        # A leader counts as busy after 2 s. The kill falls at any point of its lease.
        kill_at = time.monotonic() + 4 + random.random()
        while time.monotonic() < kill_at:
            db.execute(statement)
        cluster.end("node0")
        # The leases of a sequence and of the schema may run out after the first answer.
        answers = [kill_at]
        while answers[-1] < kill_at + 4:
            db.execute(statement)
            answers.append(time.monotonic())
        return max(later - earlier for earlier, later in itertools.pairwise(answers))


def pauses_of(size: Size, port: int, statements: dict[str, str]) -> Rows:
    with Meridian(port) as cluster:
        start(cluster, 3)
        sql(cluster.urls[0], "SET CLUSTER SETTING leaders.follow_clients = off",
            "CREATE TABLE beat (id int PRIMARY KEY, n int)", "INSERT INTO beat VALUES (1, 0)",
            "CREATE TABLE event (id bigserial PRIMARY KEY)")
        rows: Rows = {name: [] for name in statements}
        for name, statement in statements.items():
            for _ in range(size.turns):
                rows[name].append(pause_after_kill(cluster, statement))
                cluster.start_node(0)
                cluster.await_nodes(3)
        return rows


def measure_failover(size: Size, port: int) -> Rows:
    return pauses_of(size, port, {name: statement for name, (_, statement) in INTERRUPTED.items()})


def show_failover(_: Size, rows: Rows) -> Text:
    sentences = (
        f"{INTERRUPTED[name][0]} pause for {statistics.median(pauses):.1f} s (the median of {len(pauses)} kills), "
        f"and {max(pauses):.1f} s at most."
        for name, pauses in rows.items()
    )
    return Text([paragraph(" ".join(sentences))])


SPREAD = Section(measure_spread, show_spread)
FAILOVER = Section(measure_failover, show_failover, patience=3)
SHARDS = Section(measure_shards, show_shards, "docs/operate/placement.md")
ENCRYPTION = Section(measure_encryption, show_encryption, "docs/operate/encryption.md")
