#!/usr/bin/python3
"""The cost of encryption at rest: TPC-B on three nodes, with and without a key.

Two clusters take turns, in alternating order, so that a slow minute of the machine hits both. The last columns are the
median changes between such turns. Needs pgbench, python3-psycopg and python3-psutil. MERIDIAN_BIN chooses the binary.
"""

import argparse
import statistics

from servers.group import load_pgbench, pgbench, row
from servers.meridian import Meridian


def turn(meridian: Meridian, clients: int, seconds: int) -> tuple[float, float]:
    """Transactions a second, and the processor microseconds of one."""
    before = meridian.processor_seconds()
    rate = pgbench(meridian.urls[:1], clients, seconds)
    return rate, (meridian.processor_seconds() - before) * 1e6 / (rate * seconds)


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--clients", nargs="+", type=int, default=[1, 8])
    parser.add_argument("--turns", type=int, default=10)
    parser.add_argument("--seconds", type=int, default=5, help="of each turn")
    parser.add_argument("--port", type=int, default=17200, help="the first of 80 ports")
    options = parser.parse_args()
    with Meridian(options.port) as plain, Meridian(options.port + 40) as encrypted:
        encrypted.encrypt(3)
        for meridian in (plain, encrypted):
            meridian.start(3)
            load_pgbench(meridian.urls[0])
            meridian.lead_at_first_node()
        row("clients", "plain, tps", "encrypted", "plain, CPU µs", "encrypted", "change of tps", "of CPU")
        for clients in options.clients:
            turns: dict[Meridian, list[tuple[float, float]]] = {plain: [], encrypted: []}
            for number in range(options.turns):
                for meridian in (plain, encrypted) if number % 2 else (encrypted, plain):
                    turns[meridian].append(turn(meridian, clients, options.seconds))
            medians = [statistics.median(t[part] for t in results) for part in (0, 1) for results in turns.values()]
            pairs = list(zip(turns[plain], turns[encrypted], strict=True))
            changes = [statistics.median(ours[part] / base[part] - 1 for base, ours in pairs) for part in (0, 1)]
            row(clients, *(f"{value:,.0f}" for value in medians), *(f"{change:+.1%}" for change in changes))


if __name__ == "__main__":
    main()
