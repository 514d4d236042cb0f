"""What nine nodes carry of a shop and of TPC-C, before and after the statements of meridian.locality_advice."""

import contextlib
import itertools
import random
import statistics
import subprocess
import time
from collections import Counter
from collections.abc import Iterator

from pairs.pair import run, until
from servers.group import sql
from servers.meridian import BINARY, Meridian
from servers.postgres import PROGRAMS

from .clusters import lead_everywhere
from .contest import start, statements_of
from .scale import BY_HAND, CLIENTS_A_NODE, TOTALS
from .section import Rows, Section, Size, Text, paragraph, table

PAGE = "docs/reference/family-performance.md"
NODES = 9
ORDER = r"""\set buyer random(0, 9)
\set carrier random(0, 3)
\set first random(0, 19)
\set second random(20, 39)
BEGIN ISOLATION LEVEL READ COMMITTED;
SELECT name FROM buyer WHERE seller = :seller AND id = :buyer;
SELECT id, sold FROM article WHERE seller = :seller AND code IN (:first, :second);
INSERT INTO purchase (seller, buyer, carrier) VALUES (:seller, :buyer, :carrier) RETURNING id \gset
INSERT INTO item (seller, purchase, article) VALUES (:seller, :id, :first);
UPDATE article SET sold = sold + 1 WHERE seller = :seller AND id = :first;
INSERT INTO item (seller, purchase, article) VALUES (:seller, :id, :second);
UPDATE article SET sold = sold + 1 WHERE seller = :seller AND id = :second;
UPDATE purchase SET items = 2 WHERE seller = :seller AND id = :id;
COMMIT;
"""
COUNTS = """SELECT ARRAY[coalesce(sum(executions - failures) FILTER (WHERE statement = 'COMMIT'), 0),
        sum(node_trips), sum(shards_written)]::float8[]
    FROM meridian.statements WHERE statement !~ 'meridian'"""
WORK = """SELECT coalesce(array_agg(work), '{}')
    FROM (SELECT sum(reads + writes)::float8 AS work FROM meridian.hot_ranges WHERE shard > 1 GROUP BY leader) led"""
HEAD = ["CPU µs", "busiest node, µs", "capacity", "node trips", "shards written"]
# The command lines of clients.
Load = list[list[str]]


def sellers(size: Size) -> int:
    return 18 if size.small_warehouses else 360


def warehouses(size: Size) -> int:
    return 1 if size.small_warehouses else 18


def clients_a_node(size: Size) -> int:
    return 1 if size.small_warehouses else CLIENTS_A_NODE


def configure(cluster: Meridian, *settings: str) -> None:
    sql(cluster.urls[0], *(f"SET CLUSTER SETTING {setting}" for setting in settings))


@contextlib.contextmanager
def nine_nodes(port: int) -> Iterator[Meridian]:
    with Meridian(port) as cluster:
        # Each node stands for a machine.
        cluster.variables = {node: {"MERIDIAN_MACHINE": f"machine{node}"} for node in range(NODES)}
        start(cluster, NODES)
        yield cluster


def follow_advice(url: str) -> None:
    advice = "SELECT array_agg(statement ORDER BY step) FROM meridian.locality_advice"
    if left := sql(url, *sql(url, advice), advice):
        raise RuntimeError(f"advice is left: {left}")


@contextlib.contextmanager
def running(load: Load) -> Iterator[None]:
    clients = [subprocess.Popen(command, stdout=subprocess.DEVNULL) for command in load]
    try:
        yield
        if any(client.poll() is not None for client in clients):
            raise RuntimeError("a client has failed")
    finally:
        for client in clients:
            client.kill()
            client.wait()


def await_placer(size: Size, cluster: Meridian) -> None:
    """Lets the placer deal out a running load, until the nodes have even work or the time is over; then stops it."""
    url, began = cluster.urls[0], time.monotonic()
    # Nodes that share their cores are all as full as each other. With this limit, only even work leaves none full.
    configure(cluster, "placement.automatic = on", f"shards.requests_max = {max(20, int(sum(sql(url, WORK)) / NODES))}")
    even_seconds = 0
    while even_seconds < 10 and time.monotonic() < began + (5 if size.small_warehouses else 9 * size.seconds):
        time.sleep(2)
        work = sql(url, WORK)
        even_seconds = even_seconds + 2 if len(work) == NODES and max(work) < 1.3 * statistics.mean(work) else 0
    print(f"After {time.monotonic() - began:.0f} s the leaders serve {sorted(sql(url, WORK))} rows a second.")
    configure(cluster, *BY_HAND)
    time.sleep(2)


def reading(cluster: Meridian) -> list[float]:
    """Commits, trips and written shards, and then the processor microseconds of each node."""
    times = (cluster.processes[f"node{node}"].cpu_times() for node in range(cluster.size))
    return [*sql(cluster.urls[0], COUNTS), *((spent.user + spent.system) * 1e6 for spent in times)]


def costs(size: Size, cluster: Meridian, load: Load, by_placer: bool = False) -> list[float]:
    """Of one transaction: the time of all nodes and of the busiest, its trips, and its written shards."""

    def after_a_turn(earlier: list[float]) -> list[float]:
        time.sleep(size.seconds)
        until("a transaction commits", lambda: reading(cluster)[0] > earlier[0])
        return reading(cluster)

    with running(load):
        after_a_turn(reading(cluster))
        if by_placer:
            await_placer(size, cluster)
        readings = [reading(cluster)]
        for _ in range(size.turns):
            readings.append(after_a_turn(readings[-1]))
    found = []
    for first, last in itertools.pairwise(readings):
        commits, trips, shards, *times = (end - begin for begin, end in zip(first, last, strict=True))
        found.append([value / commits for value in (sum(times), max(times), trips, shards)])
    return [statistics.median(values) for values in zip(*found, strict=True)]


def in_schema(url: str, schema: str) -> str:
    return f"{url}?options=-csearch_path%3D{schema}"


def create_shop(url: str, count: int) -> None:
    sql(url, *(statement.replace(":sellers", str(count)) for statement in statements_of("sellers-schema.sql")))


def check_shop(url: str) -> None:
    totals = sql(url, "SELECT meridian.check_table('purchase'), meridian.check_table('item')", TOTALS)
    if len({total or 0 for total in totals}) > 1:
        raise RuntimeError(f"orders of two items have left these totals: {totals}")


def orders(cluster: Meridian, url: str, clients: int, seller: str) -> list[str]:
    """`seller` is an expression of pgbench, in which `:n` is a large random number."""
    script = cluster.folder / f"order{hash(seller)}.sql"
    script.write_text(f"\\set n random(0, 999999999)\n\\set seller {seller}\n{ORDER}")
    flags = ["-n", "-Mprepared", "--max-tries=100", "-T3600", f"-c{clients}", f"-f{script}"]
    return [f"{PROGRAMS}/pgbench", *flags, url]


def anywhere(size: Size, cluster: Meridian, seller: str) -> Load:
    return [orders(cluster, url, clients_a_node(size), seller) for url in cluster.urls]


def routed(size: Size, cluster: Meridian) -> Load:
    """Each node gets the clients of the sellers that it leads."""
    homes = sql(cluster.urls[0], """SELECT json_object_agg(sql_address, ids) FROM (
        SELECT sql_address, array_agg(id) AS ids FROM seller, meridian.node_of('seller', id) GROUP BY 1) homes""")
    load = []
    for address, ids in homes.items():
        arms = " ".join(f"WHEN :n % {len(ids)} = {at} THEN {seller}" for at, seller in enumerate(ids))
        clients = max(1, round(NODES * clients_a_node(size) * len(ids) / sellers(size)))
        load.append(orders(cluster, f"postgresql://root@{address}/defaultdb", clients, f"CASE {arms} END"))
    return load


def create_split_shop(size: Size, cluster: Meridian) -> None:
    url, count = cluster.urls[0], sellers(size)
    configure(cluster, *BY_HAND)
    create_shop(url, count)
    # The hidden index of a foreign key needs a name to be split.
    sql(url, "CREATE INDEX ON purchase (carrier)",
        f"""SELECT meridian.split_at(name, n * {count} / 3)
            FROM unnest(ARRAY['buyer', 'article', 'purchase', 'item']) name, generate_series(0, 2) n""",
        "SELECT meridian.split_at(indexname) FROM pg_indexes WHERE schemaname = 'public' AND indexname !~ 'pkey'")
    lead_everywhere(url, NODES)


def undeclared(size: Size, cluster: Meridian) -> Rows:
    create_split_shop(size, cluster)
    rows = {"undeclared": costs(size, cluster, anywhere(size, cluster, f":n % {sellers(size)}"))}
    check_shop(cluster.urls[0])
    return rows


def by_hand(size: Size, cluster: Meridian) -> Rows:
    url, count = cluster.urls[0], sellers(size) // NODES
    configure(cluster, *BY_HAND)
    schemas = [f"part{part}" for part in range(NODES)]
    for schema in schemas:
        sql(url, f"CREATE SCHEMA {schema}")
        create_shop(in_schema(url, schema), count)
        sql(url, *(f"ALTER SEQUENCE {schema}.{name}_id_seq CACHE 1000" for name in ("purchase", "item")),
            f"SELECT meridian.split_at('{schema}.carrier', 0)")
    lead_everywhere(url, NODES)
    homes = [sql(url, f"SELECT sql_address FROM meridian.node_of('{schema}.seller', 0)") for schema in schemas]
    each = clients_a_node(size)
    places = {
        "by hand": Counter(in_schema(node, schemas[(at + 1 + client) % NODES])
                           for at, node in enumerate(cluster.urls) for client in range(each)),
        "by hand, routed": Counter({in_schema(f"postgresql://root@{home}/defaultdb", schema): each
                                    for home, schema in zip(homes, schemas, strict=True)}),
    }
    rows = {name: costs(size, cluster, [orders(cluster, at, clients, f":n % {count}") for at, clients in own.items()])
            for name, own in places.items()}
    for schema in schemas:
        check_shop(in_schema(url, schema))
    return rows


def advised(size: Size, cluster: Meridian) -> Rows:
    url, count = cluster.urls[0], sellers(size)
    create_shop(url, count)
    follow_advice(url)
    skewed = anywhere(size, cluster, f"CASE WHEN random(0, 1) = 0 THEN {count // 2} ELSE :n % {count} END")
    rows = {
        "advised": costs(size, cluster, anywhere(size, cluster, f":n % {count}"), by_placer=True),
        "advised, routed": costs(size, cluster, routed(size, cluster)),
        "advised, one seller has half of the load": costs(size, cluster, skewed, by_placer=True),
    }
    check_shop(url)
    return rows


def measure_shop(size: Size, port: int) -> Rows:
    rows: Rows = {}
    for number, part in enumerate((undeclared, by_hand, advised)):
        with nine_nodes(port + number % 2 * 50) as cluster:
            rows |= part(size, cluster)
    return rows


def measure_tpcc(size: Size, port: int) -> Rows:
    rows: Rows = {}
    for number, name in enumerate(("undeclared", "advised")):
        with nine_nodes(port + number * 50) as cluster:
            url = cluster.urls[0]
            run(BINARY, "workload", "init", "tpcc", "--small", f"--warehouses={warehouses(size)}", f"--url={url}")
            if name == "advised":
                follow_advice(url)
            command = [BINARY, "workload", "run", "tpcc", "--isolation=read-committed",
                       f"--url={','.join(cluster.urls)}"]
            flags = ["--duration=3600s", f"--clients={NODES * clients_a_node(size)}",
                     f"--seed={random.getrandbits(32)}"]
            rows[name] = costs(size, cluster, [command + flags], by_placer=True)
            # This run fails unless the consistency conditions hold.
            run(*command, "--duration=0s")
    return rows


def show(size: Size, rows: Rows, summary: str) -> Text:
    first = rows["undeclared"][1]
    lines: list[list[str | float]] = [[name, *own[:2], first / own[1], *own[2:]] for name, own in rows.items()]
    method = f"The figures are of one transaction, as medians of {size.turns} turns of {size.seconds} s."
    return Text([paragraph(f"{method} {summary}"), table(["layout", *HEAD], lines)])


def show_shop(size: Size, rows: Rows) -> Text:
    shares = [rows[f"by hand{clients}"][1] / rows[f"advised{clients}"][1] for clients in ("", ", routed")]
    return show(size, rows, f"With {sellers(size)} sellers, the advised shop has {shares[0]:.2f} times the capacity of "
                            f"that sharded by hand, and {shares[1]:.2f} times if both are routed.")


def show_tpcc(size: Size, rows: Rows) -> Text:
    return show(size, rows, f"There are {warehouses(size)} small warehouses.")


SHOP = Section(measure_shop, show_shop, PAGE, patience=4)
TPCC = Section(measure_tpcc, show_tpcc, PAGE, patience=4)
