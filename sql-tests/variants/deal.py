"""A deal is the variants of one run, with their forms and a seed."""

import hashlib
from collections.abc import Callable, Sequence
from dataclasses import dataclass
from typing import TypeVar

T = TypeVar("T")

# A node takes these from MERIDIAN_VARIANTS.
OF_NODES = ("small", "eager", "plain", "again", "checked")
FORMS = {
    "wrapped": ("partitioned", "family", "trigger", "policy", "regional"),
    "stored": ("view", "function", "atomic", "plpgsql", "expression"),
    "aged": ("caches", "restart", "retention"),
    "migrated": ("step", "job", "block", "locked", "deferred"),
}
VARIANTS = (*OF_NODES, "remote", *FORMS)
# Stands for two or three variants that the seed chooses.
MIXED = "mixed"
# These narrow the tunables and shortcuts down, by a part of their names.
FILTERS = ("only=", "except=")
# One node instead of three, which takes about half of the processor time.
ONE_NODE = "nodes=1"


def draw(*keys: object) -> int:
    """A number that depends on nothing else, so that a seed keeps its meaning when records and files come and go."""
    return int.from_bytes(hashlib.blake2b(repr(keys).encode(), digest_size=8).digest(), "big")


def pick(choices: Sequence[T], *keys: object) -> T:
    return choices[draw(*keys) % len(choices)]


def variant_of(item: str) -> str:
    return item.partition(":")[0]


def is_item(item: str) -> bool:
    variant, _, form = item.partition(":")
    return variant in VARIANTS and (not form or form in FORMS.get(variant, ()))


def is_deal(word: str) -> bool:
    return all(is_item(item) or item in (MIXED, ONE_NODE) or item.startswith(FILTERS) for item in word.split(","))


@dataclass(frozen=True)
class Deal:
    # As in ("small", "wrapped:family", "except=BATCH").
    items: tuple[str, ...]
    seed: int

    def __str__(self) -> str:
        return ",".join(self.items)

    @property
    def variants(self) -> list[str]:
        return [variant_of(item) for item in self.items if is_item(item)]

    @property
    def marks(self) -> set[str]:
        """The words by which a rule or a list can name this deal."""
        return {*self.items, *self.variants, f"seed={self.seed}"}

    @property
    def nodes(self) -> int:
        """Shards have three replicas, so a fourth node has none."""
        return 4 if "remote" in self.variants else 1 if ONE_NODE in self.items else 3

    def form(self, variant: str) -> str:
        return next((item.partition(":")[2] for item in self.items if variant_of(item) == variant), "")

    @property
    def varies_all_thresholds(self) -> bool:
        """One tiny threshold can hide the code behind another, so an even seed varies only half of them."""
        return self.seed % 2 == 1 and not any(item.startswith(FILTERS) for item in self.items)

    @property
    def for_nodes(self) -> str:
        """The value of MERIDIAN_VARIANTS."""
        items = [item for item in self.items if item in OF_NODES or item.startswith(FILTERS)]
        return ",".join([*items, f"seed={self.seed}"] if items and self.seed % 2 == 0 else items)

    def settled(self, subject: str, fits: Callable[[str], bool]) -> "Deal":
        """Chooses what is open, and drops what does not fit. Five seeds in a row give a subject each form."""
        items = [item for item in self.items if item != MIXED]
        if MIXED in self.items:
            # `plain` turns off what `eager` would take.
            rival = pick(("plain", "eager"), self.seed, subject)
            others = [variant for variant in VARIANTS if variant != rival and variant not in self.variants]
            others.sort(key=lambda variant: draw(self.seed, subject, variant))
            items += others[: pick((2, 3), subject, self.seed)]
        if "remote" in items and ONE_NODE in items:
            items.remove(ONE_NODE)
        # The regions need three nodes, each with replicas.
        barred = "wrapped:regional" if {"remote", ONE_NODE} & set(items) else ""
        chosen = []
        for item in items:
            forms = [f"{item}:{form}" for form in FORMS.get(item, ())] or [item]
            if fitting := [form for form in forms if form != barred and fits(form)]:
                chosen.append(fitting[(draw(subject, item) + self.seed) % len(fitting)])
        return Deal(tuple(sorted(chosen)), self.seed)
