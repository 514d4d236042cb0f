"""The README's figures of three nodes: TPC-B behind HAProxy, in runs of a minute, and a leader's death."""

import re
import statistics
from pathlib import Path
from urllib.parse import urlsplit

from pairs.pair import until
from servers.group import Group, load_pgbench, pgbench, sql
from servers.meridian import HTTP, SQL, Meridian

from .clusters import BEAT, pauses_of
from .contest import contest
from .section import Rows, Section, Size, Text, number, paragraph, table

RECIPE = Path(__file__).parents[2] / "deploy/balancer/haproxy.cfg"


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


def tpcb(size: Size, port: int) -> Rows:
    with contest(port) as both:
        sql(both.meridian.url, "SET CLUSTER SETTING results.cache_percent = DEFAULT")
        both.load(lambda url: load_pgbench(url, size.pgbench_scale))
        group, url = both.postgres
        urls = balancer(group, port + 49, url, [f"127.0.0.1:{urlsplit(url).port} no-check"]), balancer_of(both.cluster)
        runs = [[pgbench([url], 16, seconds(size)) for url in urls] for _ in range(size.turns)]
        return {"postgres": [theirs for theirs, _ in runs], "meridian": [ours for _, ours in runs]}


def measure(size: Size, port: int) -> Rows:
    return tpcb(size, port) | pauses_of(size, port + 50, {"pauses": BEAT})


def show(size: Size, rows: Rows) -> Text:
    cells = {name: f"{number(statistics.median(runs))} ({number(min(runs))} to {number(max(runs))})"
             for name, runs in rows.items()}
    lines = [["pgbench's TPC-B, 16 clients through HAProxy, tps", cells["postgres"], cells["meridian"]],
             ["seconds without writes after kill -9 of a busy leader", "", cells["pauses"]]]
    return Text([
        table(["work", "PostgreSQL with two quorum standbys", "Meridian on three nodes"], lines),
        paragraph(f"These are the median and the range of {size.turns} runs of {seconds(size)} s, "
                  f"or of {size.turns} kills."),
    ])


HEADLINES = Section(measure, show, "README.md", patience=4)
