"""Tries each key word in each place of a name, and each option of each statement, beside PostgreSQL.

    grammar.py ORACLE_PORT MERIDIAN_PORT [places] [options]

places.txt and options.txt have the statements, and explain their notation.
"""

import re
import sys
from collections.abc import Iterator
from pathlib import Path

HERE = Path(__file__).resolve().parent
sys.path.insert(0, str(HERE.parent / "random-scripts"))

from client import FAIL, SUCCESS, Answer, Server, Session, scratch_database  # noqa: E402

SYNTAX_ERROR = "42601"
NOT_SUPPORTED = "0A000"
REFUSED = "!"


def section(file: str, name: str) -> list[str]:
    """The entries below `[name]`. An indented line continues an entry."""
    text = (HERE / file).read_text().split(f"\n[{name}]\n")[1].split("\n[")[0]
    return [line for line in re.sub(r"\n +", " ", text).splitlines() if line and not line.startswith("#")]


def check_place(oracle: Session, subject: Session, entry: str, words: list[str]) -> Iterator[str]:
    place, _, excepted = entry.partition(" -- except ")
    ordinary = oracle.run(place.replace("@", "ordinary"))
    if ordinary.state == SYNTAX_ERROR:
        yield f"{place}: PostgreSQL takes no name here"
    wrong = []
    for word in words:
        statement = place.replace("@", word)
        theirs = oracle.run(statement)
        # Otherwise PostgreSQL does not read the word as a name.
        if (theirs.state, theirs.lines) == (ordinary.state, ordinary.lines):
            ours = subject.run(statement)
            if (ours.state, ours.lines) != (theirs.state, theirs.lines):
                wrong.append(word)
    if unexpected := sorted(set(wrong) ^ set(excepted.split())):
        yield f"{place}: {' '.join(unexpected)}"


def check_places(oracle: Session, subject: Session) -> Iterator[str]:
    words = oracle.run("SELECT word FROM pg_get_keywords()").lines[:-1]
    for entry in section("places.txt", "run"):
        yield from check_place(oracle, subject, entry, words)
    # A failed block parses statements and runs none.
    for session in oracle, subject:
        session.run(f"BEGIN; {FAIL}")
    for entry in section("places.txt", "parse"):
        yield from check_place(oracle, subject, entry, words)
    for session in oracle, subject:
        session.require("ROLLBACK")


def variants(entry: str) -> Iterator[str]:
    """The entry with each choice of each group, while the other groups have their first."""
    groups = [part.split("|") for part in re.split("[{}]", entry)]
    first = [group[0] for group in groups]
    yield "".join(first)
    for at, group in enumerate(groups):
        for choice in group[1:]:
            yield "".join([*first[:at], choice, *first[at + 1 :]])


def attempt(session: Session, statements: list[str]) -> Answer:
    """Runs all statements, and returns the first error."""
    answers = [session.run(statement) for statement in statements]
    return next((answer for answer in answers if answer.state != SUCCESS), answers[-1])


def check_options(oracle: Session, subject: Session) -> Iterator[str]:
    for session in oracle, subject:
        for statement in section("options.txt", "objects"):
            session.require(statement)
    in_blocks = [f"BEGIN; {entry}; ROLLBACK" for entry in section("options.txt", "in a block")]
    for entry in in_blocks + section("options.txt", "alone"):
        for variant in variants(entry):
            statements = variant.replace(REFUSED, "").split("; ")
            theirs, ours = attempt(oracle, statements), attempt(subject, statements)
            if theirs.state != SUCCESS:
                yield f"{variant}: PostgreSQL gives {theirs.error}"
            elif ours.state != (NOT_SUPPORTED if REFUSED in variant else SUCCESS):
                yield f"{variant}: {ours.state} {ours.error}"


def main() -> int:
    checks = {"places": check_places, "options": check_options}
    faults = 0
    with (
        scratch_database(Server(int(sys.argv[1]), "postgres")) as theirs,
        scratch_database(Server(int(sys.argv[2]), "defaultdb")) as ours,
    ):
        for name in sys.argv[3:] or checks:
            for fault in checks[name](theirs["root "], ours["root "]):
                print(fault, flush=True)
                faults += 1
    print(f"{faults} faults")
    return 1 if faults else 0


if __name__ == "__main__":
    sys.exit(main())
