"""All that a seed decides. Only the interleaving of sessions is left to chance."""

import itertools
import json
from collections.abc import Iterable, Iterator, Sequence
from dataclasses import asdict, dataclass, replace
from pathlib import Path
from random import Random

from events import EVENTS, calm
from feature import features
from shop import KEYS, LEVELS, WRITERS

CALM = calm.__name__
Pair = tuple[str, str]


@dataclass(frozen=True)
class Plan:
    seed: int
    # Each round has a feature, which makes one of its changes, and an event, which meets that change.
    rounds: list[Pair]
    key_type: str
    # Rows of each tenant in a table.
    ids: int
    # One for each writer.
    levels: list[str]
    nodes: int
    has_stream: bool
    has_standby: bool
    # For MERIDIAN_VARIANTS.
    variants: str
    # Only saved plans set the next four. This is `gc.ttl` in seconds, until the event `collect`. Backups begin then.
    ttl: int = 0
    # No change may be refused as unsupported.
    is_strict: bool = False
    # Changes come in the order of their files, and an event strikes a change's own node as soon as its job runs.
    is_scripted: bool = False
    # Another seed also draws another order of the rounds.
    may_reorder: bool = False
    # A lone change of a table may be asynchronous or scheduled, and its job's record must tell its outcome.
    follows_jobs: bool = False

    @property
    def features(self) -> list[str]:
        return sorted({feature for feature, _ in self.rounds})

    @property
    def events(self) -> list[str]:
        return sorted({event for _, event in self.rounds} - {CALM})

    def __str__(self) -> str:
        rounds = ", ".join(feature if event == CALM else f"{feature} + {event}" for feature, event in self.rounds)
        return f"seed {self.seed}: {rounds}"

    def reseeded(self, seed: int) -> "Plan":
        """The same rounds with other changes, tables and victims. Every third seed adds a standby."""
        rounds = Random(seed).sample(self.rounds, len(self.rounds)) if self.may_reorder else self.rounds
        has_standby = self.has_standby or seed % 3 == 0
        return replace(self, seed=seed, rounds=rounds, is_scripted=False, has_standby=has_standby)

    def smaller(self) -> Iterator["Plan"]:
        """The plans that lack one feature, and then those that lack one event."""
        for dropped in self.features:
            rest = [(feature, event) for feature, event in self.rounds if feature != dropped]
            if rest and can_meet([name for pair in rest for name in pair if name != CALM], is_whole=True):
                yield replace(self, rounds=rest)
        # Without `collect`, a plan with a short `gc.ttl` would have no backups to restore.
        for dropped in (event for event in self.events if not (self.ttl and event == "collect")):
            yield replace(self, rounds=[(each, CALM if event == dropped else event) for each, event in self.rounds])

    def save(self, file: Path) -> None:
        fields = ",\n".join(f"  {json.dumps(name)}: {json.dumps(value)}" for name, value in asdict(self).items())
        file.write_text(f"{{\n{fields}\n}}\n")

    @staticmethod
    def load(file: Path) -> "Plan":
        fields = json.loads(file.read_text())
        return Plan(**fields | {"rounds": [tuple(pair) for pair in fields["rounds"]]})


def needs_of(names: Iterable[str]) -> set[str]:
    return {need for name in names if name in EVENTS for need in EVENTS[name].needs}


def can_meet(names: Sequence[str], is_whole: bool = False) -> bool:
    """`True` if no feature or event excludes another. A whole plan must also have the features that its events need."""
    everything = {*names, *needs_of(names)}
    excluded = {other for name in everything & features().keys() for other in features()[name].excludes}
    return not everything & excluded and not (is_whole and everything - set(names))


def pairs_of(feature_names: Iterable[str], event_names: Iterable[str]) -> set[Pair]:
    ordered = sorted(feature_names)
    return {*itertools.combinations(ordered, 2), *itertools.product(ordered, event_names)}


def legal_pairs() -> set[Pair]:
    return {pair for pair in pairs_of(features(), EVENTS) if can_meet(pair)}


def draw(seed: int, wanted: Sequence[str] = ()) -> Plan:
    """Three to five features and up to three events. Those in `wanted` are among them."""
    random, chosen = Random(seed), list(wanted)

    def choose(names: Iterable[str], count: int) -> list[str]:
        candidates = list(names)
        # Each name draws its own rank, so a new feature changes only the seeds that choose it.
        for name in sorted(candidates, key=lambda name: Random(f"{seed} {name}").random()):
            if name not in chosen and len(set(chosen) & set(candidates)) < count and can_meet([*chosen, name]):
                chosen.append(name)
        return [name for name in chosen if name in candidates]

    events = choose(EVENTS, random.choice([0, 1, 2, 2, 3, 3]))
    chosen += sorted(needs_of(events) - set(chosen))
    changers = choose(features(), random.randint(3, 5)) * 2
    fillers = [CALM, *(event for event in events * 2 if EVENTS[event].recurs)]
    strikes = [*events, *random.choices(fillers, k=len(changers) - len(events))]
    rounds = list(zip(random.sample(changers, len(changers)), strikes, strict=True))
    random.shuffle(rounds)
    if "upgrade" in events:
        # A site of the last release can't follow a newer primary, so the sites exchange roles only after the upgrade.
        rounds.sort(key=lambda pair: pair[1] != CALM and EVENTS[pair[1]].needs_standby)
    rounds.sort(key=lambda pair: pair[1] != CALM and EVENTS[pair[1]].is_last)
    return Plan(
        seed=seed,
        rounds=rounds,
        key_type=random.choice(list(KEYS)),
        ids=random.choice([30, 30, 30, 30, 300]),
        levels=random.choices(LEVELS, k=WRITERS),
        nodes=max([random.choice([3, 3, 3 if "recover" in events else 4]), *(EVENTS[event].nodes for event in events)]),
        has_stream=random.random() < 0.6,
        has_standby=random.random() < 0.2 or any(EVENTS[event].needs_standby for event in events),
        variants=f"small,seed={seed}" if random.random() < 0.5 else "",
        follows_jobs=random.random() < 0.5,
    )
