"""A section's sizes, its numbers, and their text."""

import textwrap
from collections.abc import Callable, Iterable, Sequence
from dataclasses import dataclass
from typing import NamedTuple

# The numbers of each row, by its name. Where two servers are compared, PostgreSQL's come first.
Rows = dict[str, list[float]]


@dataclass(frozen=True)
class Size:
    # Each server gets this many turns of this many seconds for a rate.
    turns: int
    seconds: int
    pgbench_scale: int
    large_scale: int
    warehouses: int
    # A thirtieth of each warehouse's rows.
    small_warehouses: bool
    invoices: int
    tpch_scale: float
    tasks: int
    cold_megabytes: int
    migrated_rows: int
    shards: int
    # A section that takes more seconds is stopped, and fails.
    limit: int


SIZES = {
    "smoke": Size(turns=1, seconds=1, pgbench_scale=1, large_scale=1, warehouses=1, small_warehouses=True,
                  invoices=2_000, tpch_scale=0.01, tasks=2_000, cold_megabytes=1, migrated_rows=2_000, shards=20,
                  limit=300),
    "short": Size(turns=3, seconds=10, pgbench_scale=5, large_scale=30, warehouses=2, small_warehouses=False,
                  invoices=120_000, tpch_scale=0.1, tasks=240_000, cold_megabytes=288, migrated_rows=200_000,
                  shards=10_000, limit=600),
    "long": Size(turns=5, seconds=20, pgbench_scale=5, large_scale=100, warehouses=2, small_warehouses=False,
                 invoices=600_000, tpch_scale=1, tasks=1_000_000, cold_megabytes=384, migrated_rows=1_000_000,
                 shards=10_000, limit=3600),
}


@dataclass
class Text:
    # Paragraphs and tables.
    parts: list[str]


class Section(NamedTuple):
    # Its second argument is the first of 150 ports.
    measure: Callable[[Size, int], Rows]
    show: Callable[[Size, Rows], Text]
    # Only the sections of this default page run without being named.
    page: str = "docs/reference/performance.md"
    # It may take so many times the limit of its size.
    patience: int = 1


def paragraph(text: str) -> str:
    return textwrap.fill(text, 120, break_long_words=False, break_on_hyphens=False)


def turns_of(size: Size) -> str:
    return f"Rates are the medians of {size.turns} turns of {size.seconds} s."


def number(value: float) -> str:
    """More digits than about three would be noise."""
    return f"{value:,.0f}" if value >= 100 else f"{value:.1f}" if value >= 10 else f"{value:.2f}"


def table(head: Sequence[str], rows: Iterable[Sequence[str | float]]) -> str:
    def line(cells: Sequence[str | float]) -> str:
        return "| " + " | ".join(cell if isinstance(cell, str) else number(cell) for cell in cells) + " |"

    return "\n".join([line(head), "|" + "---|" * len(head), *map(line, rows)])


def ratio(values: Sequence[float], unit: str = "s") -> float:
    """Meridian's time over PostgreSQL's for the same work, so that lower is better in every table."""
    return values[0] / values[1] if unit == "tps" else values[1] / values[0]


def comparison(subject: str, unit: str, rows: Rows) -> str:
    head = [subject, f"PostgreSQL, {unit}", "Meridian", "time ratio"]
    return table(head, ([name, *values[:2], ratio(values, unit)] for name, values in rows.items()))


def rates_and_costs(rows: Rows) -> str:
    head = ["workload", "PostgreSQL, tps", "Meridian", "time ratio", "PostgreSQL, CPU µs", "Meridian"]
    return table(head, ([name, *values[:2], ratio(values, "tps"), *values[2:]] for name, values in rows.items()))
