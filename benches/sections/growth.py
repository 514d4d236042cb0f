"""The orders that a shop takes while its cluster of small machines grows from three nodes to nine."""

import contextlib
import os
import statistics
import subprocess
import tempfile
from collections.abc import Iterator
from pathlib import Path

from servers.group import sql
from servers.meridian import Meridian
from servers.postgres import PROGRAMS

from . import families, scale
from .contest import start, statements_of
from .section import Rows, Section, Size, Text, paragraph, table

NODES = 9
CLIENTS_A_NODE = 12
# Nine nodes and their clients fit on two cores.
CORES = 0.16
# A short period keeps a throttled node's pauses short.
PERIOD_MICROS = 12_500


def own_cpu_group() -> Path:
    """The folder of this process's group in the cpu controller of cgroup v1, or else in cgroup v2."""
    lines = [line.split(":", 2) for line in Path("/proc/self/cgroup").read_text().splitlines()]
    for _, controllers, path in lines:
        if "cpu" in controllers.split(","):
            return Path("/sys/fs/cgroup/cpu" + path)
    # In version 2, a group with processes can't share out its time, so the machines go beside it.
    return Path("/sys/fs/cgroup" + lines[-1][2]).parent if lines[-1][2] != "/" else Path("/sys/fs/cgroup")


@contextlib.contextmanager
def machines() -> Iterator[list[Path]]:
    """A control group for each node. The nodes must have ended before the groups can go."""
    with contextlib.ExitStack() as stack:
        groups = [own_cpu_group() / f"meridian-growth-{os.getpid()}-{node}" for node in range(NODES)]
        for group in groups:
            group.mkdir()
            stack.callback(group.rmdir)
        yield groups


def confine(cluster: Meridian, node: int, group: Path) -> None:
    quota = int(CORES * PERIOD_MICROS)
    if (group / "cpu.cfs_quota_us").exists():
        (group / "cpu.cfs_period_us").write_text(str(PERIOD_MICROS))
        (group / "cpu.cfs_quota_us").write_text(str(quota))
    else:
        (group / "cpu.max").write_text(f"{quota} {PERIOD_MICROS}")
    (group / "cgroup.procs").write_text(str(cluster.processes[f"node{node}"].pid))


def turn_seconds(size: Size) -> int:
    return 2 if size.small_warehouses else 20


def turn(size: Size, cluster: Meridian, script: Path) -> tuple[float, float, int]:
    """Orders a second, the seconds of the longest order, and the number of orders that the client had to retry."""
    seconds = turn_seconds(size)
    with tempfile.TemporaryDirectory() as logs:
        command = [f"{PROGRAMS}/pgbench", "-n", "-Mprepared", "--max-tries=100", f"-T{seconds}", f"-f{script}",
                   # Two that start in the same microsecond would otherwise draw the same keys.
                   "--random-seed=rand",
                   f"-c{1 if size.small_warehouses else CLIENTS_A_NODE}", "--log", f"--log-prefix={logs}/orders"]
        clients = [subprocess.Popen([*command, url], stdout=subprocess.DEVNULL, stderr=subprocess.PIPE, text=True)
                   for url in cluster.urls]
        errors = "".join(client.communicate()[1] for client in clients)
        orders = [line.split() for log in Path(logs).iterdir() for line in log.read_text().splitlines()]
    # A line has the order's microseconds, or the word for its failure, and ends with its retries.
    if any(client.returncode for client in clients) or not all(order[2].isdigit() for order in orders):
        raise RuntimeError(f"an order has failed:\n{errors}")
    longest = max(int(order[2]) for order in orders) / 1e6
    return len(orders) / seconds, longest, sum(order[-1] != "0" for order in orders)


def grow(size: Size, port: int, is_advised: bool) -> list[float]:
    """The rates on three nodes and on nine, the worst rate on nine, the longest order, the retries and the shards."""
    with machines() as groups, Meridian(port) as cluster:
        cluster.variables = {node: {"MERIDIAN_MACHINE": f"machine{node}"} for node in range(NODES)}
        start(cluster, 3)
        url, script = cluster.urls[0], cluster.folder / "order.sql"
        if is_advised:
            families.create_shop(url, families.sellers(size))
            families.follow_advice(url)
            script.write_text(f"\\set seller random(0, {families.sellers(size) - 1})\n{families.ORDER}")
        else:
            sql(url, *statements_of("shop-schema.sql"))
            script.write_text(scale.ORDER)
        for node in range(3):
            confine(cluster, node, groups[node])
        before = [turn(size, cluster, script) for _ in range(size.turns)]
        for node in range(3, NODES):
            cluster.start_node(node)
        cluster.size = NODES
        cluster.await_nodes(NODES)
        for node in range(3, NODES):
            confine(cluster, node, groups[node])
        after = [turn(size, cluster, script) for _ in range(3 * size.turns)]
        families.check_shop(url)
        # The first third of the turns on nine nodes is the placer's time.
        three, nine = ([rate for rate, _, _ in turns] for turns in (before, after[size.turns:]))
        return [statistics.median(three), statistics.median(nine), min(nine),
                max(longest for _, longest, _ in before + after), sum(retried for _, _, retried in before + after),
                sql(url, "SELECT count(*) - 1 FROM meridian.shards")]


def measure(size: Size, port: int) -> Rows:
    return {"serial keys": grow(size, port, is_advised=False), "advised": grow(size, port + 50, is_advised=True)}


def show(size: Size, rows: Rows) -> Text:
    head = ["shop", "3 nodes, tps", "9 nodes", "gain", "worst turn over the median", "longest order, s", "retried",
            "shards"]
    lines: list[list[str | float]] = [
        [name, three, nine, nine / three, worst / nine, longest, f"{retried:.0f}", f"{shards:.0f}"]
        for name, (three, nine, worst, longest, retried, shards) in rows.items()
    ]
    method = (f"Each node has {CORES} cores. Rates are the medians of {size.turns} turns of {turn_seconds(size)} s on "
              f"three nodes, and of the last {2 * size.turns} of {3 * size.turns} turns on nine.")
    return Text([paragraph(method), table(head, lines)])


GROWTH = Section(measure, show, "docs/operate/scaling.md", patience=4)
