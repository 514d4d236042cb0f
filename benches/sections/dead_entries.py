"""The first live entry of an index, after most entries before it were deleted or moved."""

import statistics
from functools import partial

from servers.group import sql

from .contest import contest
from .section import Rows, Section, Size, Text, comparison, paragraph

CHANGES = {
    "DELETE": "DELETE FROM {table} WHERE due < {bound}",
    "UPDATE": "UPDATE {table} SET due = due + {tasks} WHERE due < {bound}",
}
TRIES = 100


def fill(url: str, table: str, tasks: int) -> None:
    # The factor is prime, so the index has another order than the table.
    sql(
        url,
        f"CREATE TABLE {table} (id bigint PRIMARY KEY, due bigint NOT NULL, title text)",
        f"INSERT INTO {table} SELECT n, n * 104729 % {tasks}, md5(n::text) FROM generate_series(1::bigint, {tasks}) n",
        f"CREATE INDEX ON {table} (due)",
        f"ANALYZE {table}",
    )


def measure(size: Size, port: int) -> Rows:
    rows = {}
    with contest(port) as both:
        for name, change in CHANGES.items():
            table = f"task_{name.lower()}"
            both.load(partial(fill, table=table, tasks=size.tasks))
            text = change.format(table=table, tasks=size.tasks, bound=size.tasks * 2 // 3)
            rows[f"the {name}"] = [milliseconds for [milliseconds] in both.statement([text])]
            for server in both.servers:
                sql(server.url, f"VACUUM ANALYZE {table}")
            tries = both.statement([f"SELECT id, title FROM {table} ORDER BY due LIMIT 1"] * TRIES)
            rows[f"first try after the {name}"] = [times[0] for times in tries]
            rows[f"mean of {TRIES} tries after the {name}"] = [statistics.mean(times) for times in tries]
    return rows


def show(size: Size, rows: Rows) -> Text:
    return Text([paragraph(f"The table has {size.tasks:,} rows."), comparison("statement", "ms", rows)])


DEAD_ENTRIES = Section(measure, show)
