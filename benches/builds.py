#!/usr/bin/python3
"""The processor time of a transaction on two builds, which take turns on three nodes each.

    builds.py BEFORE [--turns N] [--seconds N]

Both binaries must be of one profile, and both with the code layout or both without. MERIDIAN_BIN chooses the second.
Needs pgbench, and Debian's python3-psycopg and python3-psutil.
"""

import argparse
import statistics

from sections.contest import settle, start
from servers.group import load_pgbench, pgbench, row
from servers.meridian import Meridian

PORT = 16800
LOADS = (("select-only", 8), ("simple-update", 8), ("tpcb-like", 8), ("tpcb-like", 1))


def microseconds(cluster: Meridian, script: str, clients: int, seconds: int) -> float:
    before = cluster.processor_seconds()
    rate = pgbench(cluster.urls[:1], clients, seconds, "-b", script)
    return (cluster.processor_seconds() - before) * 1e6 / (rate * seconds)


def compare(clusters: list[Meridian], script: str, clients: int, turns: int, seconds: int) -> None:
    costs: list[list[float]] = [[], []]
    # The first turn fills the caches. The order alternates, so that a drift hits both alike.
    for turn in range(turns + 1):
        for side in (turn % 2, 1 - turn % 2):
            costs[side].append(microseconds(clusters[side], script, clients, seconds))
    before, now = costs[0][1:], costs[1][1:]
    low, median, high = statistics.quantiles(new / old for old, new in zip(before, now, strict=True))
    medians = (f"{statistics.median(side):.1f}" for side in (before, now))
    row(script, clients, *medians, f"{median:.2f}", f"{low:.2f} to {high:.2f}")


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("before", help="the binary to compare with")
    parser.add_argument("--turns", type=int, default=11)
    parser.add_argument("--seconds", type=int, default=2, help="those of a turn")
    options = parser.parse_args()
    with Meridian(PORT, options.before) as before, Meridian(PORT + 50) as now:
        for cluster in (before, now):
            start(cluster, 3)
            load_pgbench(cluster.urls[0])
            cluster.lead_at_first_node()
            settle(cluster)
        row("workload", "clients", "before, CPU µs", "now", "median ratio", "quartiles")
        row(*["---"] * 6)
        for script, clients in LOADS:
            compare([before, now], script, clients, options.turns, options.seconds)


if __name__ == "__main__":
    main()
