"""What the hunt finds, and the errors that are no finding."""

from collections import Counter
from collections.abc import Collection, Mapping

import psycopg

# A conflict, or a machine that is too busy, explains these at any time.
PASSING = ("40001", "40P01", "40003", "53000", "57P03")
# A node that dies, stands still or changes its role explains these.
OF_OUTAGES = ("08", "57P01", "58000")
# It also explains this error, since advisory locks end with their node's lease.
LOST_LOCKS = "55000 the advisory locks of this session were lost"
# After these the statement may have taken effect.
IN_DOUBT = ("08", "40003", "57", "58")
# These follow from the schema and the rows, so PostgreSQL must refuse the statement too.
REFUSALS = ("22", "23", "2B", "42", "44", "55000", "P0")
UNSUPPORTED, TOO_OLD = "0A000", "72000"
# The errors of a copy that lags by more than `gc.ttl`.
OVERTAKEN = {"past": (TOO_OLD,), "stream": (TOO_OLD, "55000")}

# The lines of each table, and of each query of facts.
State = Mapping[str, Counter[str]]


class Fault(Exception):
    """`check` is short and the same in each run, so that shrinking and the list of known failures can match it."""

    def __init__(self, check: str, details: object) -> None:
        super().__init__(f"{check}: {details}")
        self.check = check


def sqlstate(error: psycopg.Error) -> str:
    return error.sqlstate or "08006"


def described(error: psycopg.Error) -> str:
    return f"{sqlstate(error)} {error.diag.message_primary or error}"


def difference(expected: State, found: State, but: Collection[str] = ()) -> str:
    """Empty if the states are equal."""
    lines = []
    for name in sorted({*expected, *found} - set(but)):
        theirs, ours = expected.get(name, Counter()), found.get(name, Counter())
        for words, rows in ("lacks", theirs - ours), ("has too many", ours - theirs):
            if rows:
                lines.append(f"\n    {name} {words}, {rows.total()} in all: {[row[:160] for row in sorted(rows)[:4]]}")
    return "".join(lines)


def expect_equal(check: str, expected: State, found: State, but: Collection[str] = ()) -> None:
    if differences := difference(expected, found, but):
        raise Fault(check, differences)
