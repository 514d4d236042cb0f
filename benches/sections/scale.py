"""What more nodes carry of a shop whose tables and indexes lie in many shards."""

import statistics
from pathlib import Path

from servers.group import pgbench, sql
from servers.meridian import Meridian

from .clusters import lead_everywhere
from .contest import start, statements_of
from .section import Rows, Section, Size, Text, paragraph, table

CLIENTS_A_NODE = 16
BY_HAND = ["leaders.follow_clients = off", "placement.automatic = off", "shards.requests_max = 1000000000"]
ORDER = r"""\set buyer random(0, 2999)
\set seller :buyer % 100
\set first random(0, 1499)
\set second random(1500, 2999)
BEGIN ISOLATION LEVEL READ COMMITTED;
SELECT name FROM buyer WHERE id = :buyer;
INSERT INTO purchase (seller, buyer) VALUES (:seller, :buyer) RETURNING id \gset
INSERT INTO item (seller, purchase, article) VALUES (:seller, :id, :first);
UPDATE article SET sold = sold + 1 WHERE id = :first;
INSERT INTO item (seller, purchase, article) VALUES (:seller, :id, :second);
UPDATE article SET sold = sold + 1 WHERE id = :second;
UPDATE purchase SET items = 2 WHERE id = :id;
COMMIT;
"""
SPLITS = [
    "SELECT meridian.split_at(name, n * 750) FROM unnest('{buyer,article}'::text[]) name, generate_series(0, 3) n",
    "SELECT meridian.split_at('purchase', 0), meridian.split_at('item', 0)",
    "SELECT meridian.split_at(indexname) FROM pg_indexes WHERE schemaname = 'public' AND indexname !~ 'pkey'",
]
COUNTS = """SELECT ARRAY[sum(executions - failures) FILTER (WHERE statement = 'COMMIT'),
        sum(node_trips), sum(shards_written)]::float8[]
    FROM meridian.statements WHERE statement = 'COMMIT' OR application_name = 'pgbench'"""
TOTALS = """SELECT ARRAY[2 * count(*), sum(items), (SELECT count(*) FROM item), (SELECT sum(sold) FROM article)]
    FROM purchase"""


def counters(cluster: Meridian) -> list[float]:
    """Orders, trips, written shards and calls, and then the processor microseconds of each node."""
    times = (cluster.processes[f"node{node}"].cpu_times() for node in range(cluster.size))
    calls = sum(cluster.metrics("local_calls_total", "remote_calls_total"))
    return [*sql(cluster.urls[0], COUNTS), calls, *((spent.user + spent.system) * 1e6 for spent in times)]


def costs(size: Size, cluster: Meridian, urls: list[str]) -> list[float]:
    """Of one order: the time of all nodes and of the busiest, trips, written shards and calls."""
    script: Path = cluster.folder / "order.sql"
    script.write_text(ORDER)
    clients, turns = CLIENTS_A_NODE * cluster.size, []
    pgbench(urls, clients, 1, f"-f{script}")
    for _ in range(size.turns):
        before = counters(cluster)
        pgbench(urls, clients, size.seconds, f"-f{script}")
        orders, *sums = (last - first for first, last in zip(before, counters(cluster), strict=True))
        turns.append([value / orders for value in (sum(sums[3:]), max(sums[3:]), *sums[:3])])
    totals, answered = sql(urls[0], TOTALS), counters(cluster)[0]
    if set(totals) != {2 * answered}:
        raise RuntimeError(f"{answered:.0f} orders of two items have left these totals: {totals}")
    sql(urls[0], "SELECT meridian.check_table('purchase'), meridian.check_table('item')")
    return [statistics.median(values) for values in zip(*turns, strict=True)]


def measure(size: Size, port: int) -> Rows:
    rows: Rows = {}
    for nodes in 3, 9:
        with Meridian(port + 10 * nodes) as cluster:
            start(cluster, nodes)
            url = cluster.urls[0]
            sql(url, *(f"SET CLUSTER SETTING {setting}" for setting in BY_HAND), *statements_of("shop-schema.sql"))
            if nodes == 3:
                cluster.lead_at_first_node()
                rows["one shard, clients at its leader"] = costs(size, cluster, [url])
            sql(url, *SPLITS)
            if nodes == 3:
                cluster.lead_at_first_node()
                rows["split, all at that leader"] = costs(size, cluster, [url])
            lead_everywhere(url, nodes)
            rows[f"spread over {nodes} nodes"] = costs(size, cluster, cluster.urls)
    return rows


def show(size: Size, rows: Rows) -> Text:
    unsplit = next(iter(rows.values()))[1]
    head = ["cluster", "CPU µs", "capacity", "node trips", "shards written", "calls"]
    return Text([
        paragraph(f"The figures are of one order, as medians of {size.turns} turns of {size.seconds} s."),
        table(head, ([name, whole, unsplit / busiest, *counts] for name, (whole, busiest, *counts) in rows.items())),
    ])


SCALE = Section(measure, show)
