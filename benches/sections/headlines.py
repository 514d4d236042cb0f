"""The README's five figures: clients behind HAProxy, in runs of a minute, with their range."""

import re
import statistics
from pathlib import Path
from urllib.parse import urlsplit

from pairs.pair import until
from servers.group import Group, load_pgbench, pgbench, sql
from servers.meridian import HTTP, SQL, Meridian

from . import families
from .clusters import BEAT, pauses_of
from .contest import contest, start
from .scale import BY_HAND
from .section import Rows, Section, Size, Text, paragraph, table

RECIPE = Path(__file__).parents[2] / "deploy/balancer/haproxy.cfg"
OF_LEADER = "the busiest node's processor time, over a single leader's"
ROWS = {
    "tpcb": ("pgbench's TPC-B, 16 clients, three nodes", "time, over that of PostgreSQL with two quorum standbys"),
    "undeclared": ("a shop's order on nine nodes", OF_LEADER),
    "advised": ("the same, [stored by tenant](docs/operate/tenants.md)", "the same"),
    "routed": ("the same, with clients at their tenant's node", "the same"),
    "pauses": ("kill -9 of a busy leader", "seconds without writes"),
}


def seconds(size: Size) -> int:
    return 1 if size.small_warehouses else 60


def balancer(group: Group, port: int, url: str, servers: list[str]) -> str:
    """Starts HAProxy by the manual's recipe, and returns `url` with its address."""
    recipe = re.sub(r"(?m)^ +server .*\n", "", RECIPE.read_text()).replace("0.0.0.0:5432", f"127.0.0.1:{port}")
    (group.folder / "haproxy.cfg").write_text(recipe + "".join(f"    server s{n} {s}\n" for n, s in enumerate(servers)))
    group.spawn("haproxy", "/usr/sbin/haproxy", "-db", "-f", "haproxy.cfg")
    balanced = url.replace(f":{urlsplit(url).port}/", f":{port}/")
    until("HAProxy serves", lambda: sql(balanced, "SELECT true"))
    return balanced


def balancer_of(cluster: Meridian) -> str:
    servers = [f"{cluster.at(SQL, node)} port {cluster.port + HTTP + node}" for node in range(cluster.size)]
    return balancer(cluster, cluster.port + 48, cluster.urls[0], servers)


def tpcb(size: Size, port: int) -> list[float]:
    with contest(port) as both:
        both.load(lambda url: load_pgbench(url, size.pgbench_scale))
        group, url = both.postgres
        urls = balancer(group, port + 49, url, [f"127.0.0.1:{urlsplit(url).port} no-check"]), balancer_of(both.cluster)
        runs = [[pgbench([url], 16, seconds(size)) for url in urls] for _ in range(size.turns)]
        return [theirs / ours for theirs, ours in runs]


def busiest(size: Size, cluster: Meridian, load: families.Load, by_placer: bool = False) -> list[float]:
    """The busiest node's microseconds for an order, in each run."""
    runs = families.turns(size, cluster, load, seconds(size), by_placer)
    families.check_shop(cluster.urls[0])
    return [run[1] for run in runs]


def shop(size: Size, port: int) -> Rows:
    count = families.sellers(size)

    def orders(cluster: Meridian, url: str) -> families.Load:
        return [families.orders(cluster, url, cluster.size * families.clients_a_node(size), f":n % {count}")]

    with Meridian(port) as cluster:
        start(cluster, 3)
        families.configure(cluster, *BY_HAND)
        families.create_shop(cluster.urls[0], count)
        cluster.lead_at_first_node()
        leader = statistics.median(busiest(size, cluster, orders(cluster, cluster.urls[0])))
    with families.nine_nodes(port + 50) as cluster:
        families.create_split_shop(size, cluster)
        rows = {"undeclared": busiest(size, cluster, orders(cluster, balancer_of(cluster)))}
    with families.nine_nodes(port) as cluster:
        families.create_shop(cluster.urls[0], count)
        families.follow_advice(cluster.urls[0])
        rows["advised"] = busiest(size, cluster, orders(cluster, balancer_of(cluster)), by_placer=True)
        rows["routed"] = busiest(size, cluster, families.routed(size, cluster))
    return {name: [run / leader for run in runs] for name, runs in rows.items()}


def measure(size: Size, port: int) -> Rows:
    return {"tpcb": tpcb(size, port), **shop(size, port + 50), **pauses_of(size, port, {"pauses": BEAT})}


def show(size: Size, rows: Rows) -> Text:
    lines = ([*ROWS[name], f"{statistics.median(runs):.2f}", f"{min(runs):.2f} to {max(runs):.2f}"]
             for name, runs in rows.items())
    return Text([
        table(["work", "measure", "median", "range"], lines),
        paragraph(f"Lower is better. Each row is of {size.turns} runs of {seconds(size)} s, or of {size.turns} kills. "
                  "In the first three, clients connect through HAProxy."),
    ])


HEADLINES = Section(measure, show, "README.md", patience=10)
