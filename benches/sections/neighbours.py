"""A role of high priority beside many clients of low priority, with the loads of benches/priorities.py."""

from priorities import HIGH, LOW, LOW_CLIENTS, SETUP, high_p99, low_clients
from servers.group import sql
from servers.meridian import Meridian

from .contest import start
from .section import Rows, Section, Size, Text, paragraph, table


def measure(size: Size, port: int) -> Rows:
    with Meridian(port) as node:
        start(node, 1)
        sql(node.urls[0], *SETUP, "ALTER ROLE web SET priority = high", "ALTER ROLE reports SET priority = low")
        rows = {name: [high_p99(node, script, size.seconds)[0]] for name, script in HIGH.items()}
        for heavy in LOW.values():
            with low_clients(node, heavy):
                for name, script in HIGH.items():
                    rows[name].append(high_p99(node, script, size.seconds)[0])
        return rows


def show(size: Size, rows: Rows) -> Text:
    setup = f"One node runs {LOW_CLIENTS} clients of low priority. Each p99 is of {size.seconds} s."
    head = ["high role's p99", "alone, ms", *(f"beside {name}" for name in LOW)]
    return Text([paragraph(setup), table(head, ([name, *values] for name, values in rows.items()))])


PRIORITIES = Section(measure, show, "docs/operate/priorities.md")
