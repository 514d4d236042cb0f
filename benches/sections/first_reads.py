"""Reads of a table that fits in memory, right after the events that could keep it out of the caches."""

import statistics

from servers.group import sql

from .contest import cases_of, contest, statements_of
from .section import Rows, Section, Size, Text, comparison, paragraph, ratio

PARCELS_MAX = 600_000
PARCELS_OF_ROUTE = 300


def parcels(size: Size) -> int:
    return min(5 * size.invoices, PARCELS_MAX)


def measure(size: Size, port: int) -> Rows:
    def sized(text: str) -> str:
        return text.replace(":parcels", str(parcels(size))).replace(":routes", str(parcels(size) // PARCELS_OF_ROUTE))

    with contest(port) as both:
        both.load(lambda url: sql(url, *map(sized, statements_of("first-reads-schema.sql"))))
        rows: Rows = {}
        for title, text in cases_of("first-reads-cases.sql"):
            name, _, times = title.rpartition(": ")
            *events, timed = sized(text).strip().split(";\n")
            both.statement(events)
            texts = [timed.replace(":n", str(n)) for n in range(int(times))]
            rows[name] = [statistics.median(milliseconds) for milliseconds in both.statement(texts)]
        return rows


def show(size: Size, rows: Rows) -> Text:
    mean = statistics.geometric_mean(map(ratio, rows.values()))
    result = (f"There are {parcels(size):,} parcels, and a fetch has {PARCELS_OF_ROUTE} of them. "
              f"Meridian takes {mean:.2f} times PostgreSQL's time in the geometric mean.")
    return Text([paragraph(result), comparison("work", "ms", rows)])


FIRST_READS = Section(measure, show, patience=2)
