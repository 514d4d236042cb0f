"""The recorded lists beside this file. Their lines are words, and each file's head says which."""

from collections.abc import Iterator
from pathlib import Path
from typing import NamedTuple

from deal import Deal, draw, is_item, variant_of

FOLDER = Path(__file__).parent
ALL_RECORDS = "*"


def lines(name: str, fields: int) -> Iterator[list[str]]:
    for line in (FOLDER / name).read_text().splitlines():
        if line and not line.startswith("#"):
            if len(words := line.split(maxsplit=fields - 1)) != fields:
                raise ValueError(f"a line of {FOLDER / name} needs {fields} fields: {line}")
            yield words


class Entry(NamedTuple):
    """A line of `known` or `unfit`."""

    variants: str
    subject: str
    record: str
    reason: str

    def covers(self, deal: Deal, subject: str) -> bool:
        return subject == self.subject and deal.marks.issuperset(self.variants.split(","))

    def must_fail(self, deal: Deal, subject: str) -> bool:
        """A further variant, or a threshold that is left alone, can hide a fault."""
        own = {variant_of(item) for item in self.variants.split(",") if is_item(item)}
        is_exact = own == set(deal.variants) and (deal.varies_all_thresholds or not deal.for_nodes)
        return self.covers(deal, subject) and is_exact


def entries(name: str) -> list[Entry]:
    return [Entry(*words) for words in lines(name, 4)]


def recorded_deals() -> dict[str, list[Deal]]:
    deals: dict[str, list[Deal]] = {}
    for file, variants, seed in lines("deals", 3):
        deals.setdefault(file, []).append(Deal(tuple(variants.split(",")), int(seed)))
    return deals


def record_deal(file: str, deal: Deal) -> None:
    old = (FOLDER / "deals").read_text().splitlines()
    head = [line for line in old if line.startswith("#")]
    rest = {line for line in old if line not in head} | {f"{file} {deal} {deal.seed}"}
    (FOLDER / "deals").write_text("".join(f"{line}\n" for line in [*head, *sorted(rest)]))


def deals_of_turn(turn: int) -> dict[str, Deal]:
    """A file takes turns between its deals and a run without variants, which judges all of its records."""
    drawn = {file: (deals, draw(file, turn) % (len(deals) + 1)) for file, deals in recorded_deals().items()}
    return {file: deals[index] for file, (deals, index) in drawn.items() if index < len(deals)}
