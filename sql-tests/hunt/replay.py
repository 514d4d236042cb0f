"""The oracle: PostgreSQL runs a round's transactions in an order that their clients could have seen."""

import time
from collections.abc import Callable, Iterator
from dataclasses import dataclass, field, replace
from enum import Enum

import psycopg
from cluster import Database
from faults import Fault, State, difference, sqlstate

ORDERS_MAX = 200
# An order that is passed over costs no statement, but ten rivals have billions of them.
CANDIDATES_MAX = 100_000


class Outcome(Enum):
    COMMITTED = "committed"
    # No ledger row tells, so the replay tries both.
    UNKNOWN = "unknown"
    # For a reason that lies in the schema or the rows. PostgreSQL must refuse it too.
    REFUSED = "refused"


@dataclass
class Transaction:
    user: str
    # In PostgreSQL's spelling, each with Meridian's answer if that is to be compared.
    statements: list[tuple[str, str | None]] = field(default_factory=list)
    outcome: Outcome = Outcome.COMMITTED
    error: str = ""
    # PostgreSQL must refuse it with the same SQLSTATE.
    is_exact: bool = False
    # It took effect between these times. Meridian's commit wait puts its timestamp between them too.
    began: float = field(default_factory=time.monotonic)
    ended: float = 0
    # Unknown for a job, and for a commit whose answer was lost.
    timestamp: str | None = None

    def __str__(self) -> str:
        texts = "; ".join(f"{text} -> {answer}" if answer else text for text, answer in self.statements)
        return f"{self.began:.3f}..{self.ended:.3f} {self.outcome.value} {self.error or self.timestamp or ''}: {texts}"


class Misfit(Fault):
    """An order fails at this place, and so does every order that is the same up to there."""

    def __init__(self, check: str, details: str, place: int) -> None:
        super().__init__(check, details)
        self.place = place


def answer_of(cursor: psycopg.Cursor[tuple[object, ...]]) -> str:
    rows = sorted("|".join(map(str, row)) for row in cursor) if cursor.description else []
    return " ".join([cursor.statusmessage or "", *rows])


def places(order: list[Transaction], new: Transaction) -> range:
    """The positions at which `new` respects real time."""
    first = max((n + 1 for n, other in enumerate(order) if other.ended < new.began), default=0)
    last = min((n for n, other in enumerate(order) if new.ended < other.began), default=len(order))
    return range(first, last + 1)


def likeliest_places(order: list[Transaction], new: Transaction) -> list[int]:
    """The nearest to the order of the answers come first: a write that has waited for a change is answered after it."""
    by_answer = sum(other.ended <= new.ended for other in order)
    return sorted(places(order, new), key=lambda place: abs(place - by_answer))


def orders(history: list[Transaction]) -> Iterator[list[Transaction]]:
    """Those with a timestamp keep its order. Each of the others takes every place in turn.

    This is a limited discrepancy search: orders with fewer transactions out of their likeliest place come first.
    """

    def insert(order: list[Transaction], loose: list[Transaction], displaced: int) -> Iterator[list[Transaction]]:
        if not 0 <= displaced <= len(loose):
            return
        if not loose:
            yield order
            return
        new, *rest = loose
        choices = [[*order[:place], new, *order[place:]] for place in likeliest_places(order, new)]
        if new.outcome is Outcome.UNKNOWN:
            choices.insert(1, order)
        for rank, choice in enumerate(choices):
            yield from insert(choice, rest, displaced - (rank > 0))

    effective = [each for each in history if each.outcome is not Outcome.REFUSED]
    stamped = sorted((each for each in effective if each.timestamp), key=lambda each: each.timestamp or "")
    # The last one varies first. The longest is most likely the change, whose place matters most.
    loose = sorted((each for each in effective if not each.timestamp), key=lambda each: each.ended - each.began)
    for displaced in range(len(loose) + 1):
        yield from insert(stamped, loose, displaced)


def begin_as(db: Database, user: str) -> None:
    # A trigger's plans outlive a change of a column's type, and then fail in a session that has run them before.
    db.execute(f"DISCARD PLANS; SET LOCAL ROLE {user}")


def run(db: Database, transaction: Transaction) -> str:
    """Returns the first answer that differs, or nothing."""
    begin_as(db, transaction.user)
    for text, ours in transaction.statements:
        theirs = answer_of(db.execute(text))
        if ours not in (None, theirs):
            return f"{text} answers {ours}, but {theirs} on PostgreSQL"
    db.execute("RESET ROLE")
    return ""


def refusal(db: Database, transaction: Transaction) -> str:
    """PostgreSQL's SQLSTATE for the transaction, or nothing. It has no effect."""
    try:
        with db.transaction(force_rollback=True):
            begin_as(db, transaction.user)
            for text, _ in transaction.statements:
                db.execute(text)
    except psycopg.Error as error:
        return sqlstate(error)
    return ""


def is_refused(db: Database, transaction: Transaction) -> bool:
    """A statement may break several rules, and each server names the one that it checks first."""
    state = refusal(db, transaction)
    return state == transaction.error[:5] if transaction.is_exact else bool(state)


def widened(refused: Transaction, order: list[Transaction]) -> Transaction:
    """A change that has no timestamp may have taken effect before its place in `order`, and caused the refusal."""
    ends = [each.ended for each in order if not each.timestamp and each.began < refused.ended]
    return replace(refused, ended=max([refused.ended, *ends]))


def check_order(db: Database, order: list[Transaction], refused: list[Transaction]) -> None:
    doubted = [(each, places(order, widened(each, order))) for each in refused]
    for place, transaction in enumerate([*order, Transaction("root")]):
        doubted = [(each, at) for each, at in doubted if place not in at or not is_refused(db, each)]
        try:
            if wrong := run(db, transaction):
                raise Misfit("answer", wrong, place)
        except psycopg.Error as error:
            raise Misfit(f"acceptance {sqlstate(error)}", f"PostgreSQL says {error} to {transaction}", place) from None
    for transaction, _ in doubted:
        raise Fault(f"refusal {transaction.error[:5]}", f"PostgreSQL does not refuse so: {transaction}")


def search(history: list[Transaction], attempt: Callable[[list[Transaction]], None]) -> None:
    """Attempts orders until one has no fault. Without one, it raises the fault of the likeliest that came furthest."""
    faults: list[Fault] = []
    dead_ends: list[list[int]] = []
    for number, order in enumerate(orders(history)):
        if len(faults) == ORDERS_MAX or number == CANDIDATES_MAX:
            ending = f"\n    the replay gave up after {len(faults)} orders, so another may fit"
            break
        identities = [id(each) for each in order]
        if any(identities[: len(start)] == start for start in dead_ends):
            continue
        try:
            attempt(order)
            return
        except Fault as fault:
            faults.append(fault)
            if isinstance(fault, Misfit):
                dead_ends.append(identities[: fault.place + 1])
    else:
        ending = ""
    if not faults:
        raise Fault("timestamps", "their order contradicts real time")
    furthest = max(faults, key=lambda each: each.place if isinstance(each, Misfit) else len(history))
    furthest.args = (f"{furthest}{ending}",)
    raise furthest


def replay(db: Database, history: list[Transaction], present: State, read: Callable[[], State]) -> None:
    """Commits the first order after which `read` finds `present`."""

    def attempt(order: list[Transaction]) -> None:
        with db.transaction():
            check_order(db, order, [each for each in history if each.outcome is Outcome.REFUSED])
            if differences := difference(read(), present):
                raise Fault("present", differences)

    search(history, attempt)
