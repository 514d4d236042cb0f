"""The orders that a shop takes on small machines: on PostgreSQL, and while a cluster grows from three nodes to nine."""

import contextlib
import os
import statistics
import subprocess
import tempfile
from collections.abc import Iterator
from pathlib import Path

import psutil
from servers.group import sql
from servers.meridian import Meridian
from servers.postgres import PROGRAMS, Postgres

from . import families, scale
from .contest import statements_of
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


def confine(server: psutil.Process, group: Path) -> None:
    quota = int(CORES * PERIOD_MICROS)
    if (group / "cpu.cfs_quota_us").exists():
        (group / "cpu.cfs_period_us").write_text(str(PERIOD_MICROS))
        (group / "cpu.cfs_quota_us").write_text(str(quota))
    else:
        (group / "cpu.max").write_text(f"{quota} {PERIOD_MICROS}")
    for process in [server, *server.children(recursive=True)]:
        # One of PostgreSQL's may have ended meanwhile.
        with contextlib.suppress(ProcessLookupError):
            (group / "cgroup.procs").write_text(str(process.pid))


def turn_seconds(size: Size) -> int:
    return 2 if size.small_warehouses else 20


def turn(size: Size, urls: list[str], script: Path, warm_up: int = 0) -> tuple[float, float, int]:
    """Orders a second, the seconds of the longest order, and the number of orders that the client had to retry."""
    seconds = turn_seconds(size)
    with tempfile.TemporaryDirectory() as logs:
        command = [f"{PROGRAMS}/pgbench", "-n", "-Mprepared", "--max-tries=100", f"-T{warm_up + seconds}",
                   f"-f{script}",
                   # Two that start in the same microsecond would otherwise draw the same keys.
                   "--random-seed=rand",
                   f"-c{1 if size.small_warehouses else CLIENTS_A_NODE}", "--log", f"--log-prefix={logs}/orders"]
        clients = [subprocess.Popen([*command, url], stdout=subprocess.DEVNULL, stderr=subprocess.PIPE, text=True)
                   for url in urls]
        errors = "".join(client.communicate()[1] for client in clients)
        orders = [line.split() for log in Path(logs).iterdir() for line in log.read_text().splitlines()]
    # A line has the order's microseconds, or the word for its failure, and ends with its retries.
    if any(client.returncode for client in clients) or not all(order[2].isdigit() for order in orders):
        raise RuntimeError(f"an order has failed:\n{errors}")
    longest = max(int(order[2]) for order in orders) / 1e6
    # Clients finish their last orders after the turn, and more clients would gain more by that.
    ends = [int(order[4]) + int(order[5]) / 1e6 for order in orders]
    began = warm_up + min(end - int(order[2]) / 1e6 for end, order in zip(ends, orders, strict=True))
    rate = sum(began < end <= began + seconds for end in ends) / seconds
    return rate, longest, sum(order[-1] != "0" for order in orders)


def create_shop(size: Size, url: str, script: Path, by_tenant: bool) -> None:
    """Also writes pgbench's script of an order."""
    if by_tenant:
        families.create_shop(url, families.sellers(size))
        script.write_text(f"\\set seller random(0, {families.sellers(size) - 1})\n{families.ORDER}")
    else:
        sql(url, *statements_of("shop-schema.sql"))
        script.write_text(scale.ORDER)


def on_postgres(size: Size, port: int, by_tenant: bool) -> float:
    """The rate of a primary with two quorum standbys, under the clients of three nodes."""
    with machines() as groups, Postgres() as postgres:
        url, script = postgres.start_quorum(port), postgres.folder / "order.sql"
        create_shop(size, url, script, by_tenant)
        for server, group in zip(postgres.processes.values(), groups, strict=False):
            confine(server, group)
        # Each turn connects anew, and PostgreSQL's new processes take a good part of so small a quota.
        warm_up = turn_seconds(size) // 2
        return statistics.median(turn(size, [url] * 3, script, warm_up)[0] for _ in range(size.turns))


def grow(size: Size, port: int, by_tenant: bool) -> list[float]:
    """The rates on three nodes and on nine, the worst rate on nine, the longest order, and the retries."""
    with machines() as groups, Meridian(port) as cluster:
        cluster.variables = {node: {"MERIDIAN_MACHINE": f"machine{node}"} for node in range(NODES)}
        cluster.start_with_own_time(3)
        url, script = cluster.urls[0], cluster.folder / "order.sql"
        create_shop(size, url, script, by_tenant)
        if by_tenant:
            families.follow_advice(url)
        for node in range(3):
            confine(cluster.processes[f"node{node}"], groups[node])
        before = [turn(size, cluster.urls, script) for _ in range(size.turns)]
        for node in range(3, NODES):
            cluster.start_node(node)
        cluster.size = NODES
        cluster.await_nodes(NODES)
        for node in range(3, NODES):
            confine(cluster.processes[f"node{node}"], groups[node])
        after = [turn(size, cluster.urls, script) for _ in range(3 * size.turns)]
        families.check_shop(url)
        # The first third of the turns on nine nodes is the placer's time.
        three, nine = ([rate for rate, _, _ in turns] for turns in (before, after[size.turns:]))
        return [statistics.median(three), statistics.median(nine), min(nine),
                max(longest for _, longest, _ in before + after), sum(retried for _, _, retried in before + after)]


def measure(size: Size, port: int) -> Rows:
    shops = [("serial keys", port, False), ("by tenant", port + 50, True)]
    return {name: [on_postgres(size, at + 40, by_tenant), *grow(size, at, by_tenant)] for name, at, by_tenant in shops}


def show(size: Size, rows: Rows) -> Text:
    head = ["shop", "PostgreSQL, orders/s", "3 nodes", "9 nodes", "their worst turn", "longest order, s", "retried"]
    lines: list[list[str | float]] = [[name, *values, f"{retried:.0f}"] for name, (*values, retried) in rows.items()]
    method = (f"Each server has {CORES} cores. Rates are the medians of {size.turns} turns of {turn_seconds(size)} s, "
              f"and on nine nodes of the last {2 * size.turns} of {3 * size.turns}. The last two columns cover all "
              "of Meridian's turns. PostgreSQL warms up before each of its own. "
              "The servers run one after the other, so a shared machine's speed can differ.")
    return Text([table(head, lines), paragraph(method)])


GROWTH = Section(measure, show, "README.md", patience=6)
