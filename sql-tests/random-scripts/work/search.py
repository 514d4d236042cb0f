"""Runs generated statements, shrinks those with a finding, and groups them by kind."""

import random
import re
import textwrap
from collections import Counter
from itertools import islice
from typing import NamedTuple

from client import SUCCESS

from .databases import Pair
from .meter import TIMED_OUT, Work
from .tree import Kind, Tree, statement
from .verdict import Limits, differ, explained_kinds, grows_faster, too_many_fetches

SWITCHES = "SELECT name FROM pg_settings WHERE name LIKE 'enable%' AND setting = 'on' ORDER BY 1"
RETIMINGS = 3
VACUUM_EVERY = 500
# Without its rules, the planner may choose a plan that takes minutes.
SWITCHED_TIMEOUT_MS = 200


class Finding(NamedTuple):
    measure: str
    theirs: Work
    ours: Work
    remark: str = ""


def title(measure: str, kind: Kind) -> str:
    return f"{measure}: {' '.join(sorted(kind)) or 'plain'}"


class Search:
    def __init__(self, small: Pair, large: Pair, limits: Limits, switching: bool) -> None:
        self.small, self.large, self.limits = small, large, limits
        self.known = explained_kinds()
        self.found = Counter[tuple[str, Kind]]()
        self.explained = Counter[tuple[str, Kind]]()
        self.totals = Counter[str]()
        # PostgreSQL's switches take away whole methods, after which few of Meridian's own rules apply.
        shared = small.postgres.column(SWITCHES)
        self.chance_off = {name: 0.05 if name in shared else 0.3 for name in small.meridian.column(SWITCHES) if switching}

    def work(self, text: str) -> Finding | None:
        large = theirs, ours = self.large.measure(text)
        if theirs.answer.state == TIMED_OUT:
            return None
        if differ(*large) or theirs.answer.state != SUCCESS:
            return Finding("answer", *large)
        meridian = self.large.meridian
        # Each fetch follows an entry that was read, so most statements need no second run.
        if too_many_fetches(theirs, ours.rows) and self.limits.excess(*large) != "rows":
            ours.fetches = meridian.fetches(self.large.prepare(meridian, text))
        if self.limits.excess(*large) == "calls":
            # The node's background tasks call the store too.
            ours.calls = min(ours.calls, meridian.measure(self.large.prepare(meridian, text)).calls)
        for _ in range(RETIMINGS if ours.answer.state == SUCCESS else 0):
            excess = self.limits.excess(*large)
            if excess == "time" or (excess is None and "ms" in self.limits.suspects(*large)):
                self.large.retime(text, large)
        if measure := self.limits.excess(*large):
            return Finding(measure, *large)
        if suspects := self.limits.suspects(*large):
            # Calls are counted by node, so each size's counters miss the other's.
            self.small.meridian.latest = meridian.latest = None
            small = self.small.measure(text)
            if "ms" in suspects:
                self.small.retime(text, small)
            if any(grows_faster(measure, small, large) for measure in suspects):
                return Finding("growth", *large, f"at {self.small.rows} rows: {small[0]} against {small[1]}")
        self.totals["runs timed out"] += ours.answer.state == TIMED_OUT
        return None

    def switched(self, text: str, off: list[str]) -> Finding | None:
        """Compares the answers at the small size, without some of the planner's rules."""
        ours = self.small.meridian
        (timeout,) = ours.column("SHOW statement_timeout")
        settings = "".join(f"SET {name} = off; " for name in off)
        ours.session.require(f"{settings}SET statement_timeout = {SWITCHED_TIMEOUT_MS}")
        a, b = self.small.on_both(lambda meter: Work(*meter.run(self.small.prepare(meter, text))))
        while ours.session.run(f"SET statement_timeout = '{timeout}'; {settings.replace('= off', '= on')}").state == TIMED_OUT:
            pass
        self.totals["runs timed out"] += b.answer.state == TIMED_OUT
        return Finding("switched answer", a, b, f"at {self.small.rows} rows: {settings}") if differ(a, b) else None

    def shrink(self, tree: Tree, finding: Finding, off: list[str]) -> tuple[Tree, Finding]:
        tried = set[str]()
        while True:
            for candidate in tree.smaller():
                if (text := str(candidate)) in tried:
                    continue
                tried.add(text)
                again = self.switched(text, off) if finding.measure == "switched answer" else self.work(text)
                if again and again.measure == finding.measure:
                    tree, finding = candidate, again
                    break
            else:
                return tree, finding

    def examine(self, seed: int, tree: Tree, off: list[str]) -> None:
        """Compares the answers without the switches in `off`, or else the work."""
        features = tree.features()
        if reported := next((key for key in self.found if key[1] and key[1] <= features), None):
            self.found[reported] += 1
            self.totals["skipped as of a reported kind"] += 1
            return
        self.totals["statements run with switches" if off else "statements run"] += 1
        finding = self.switched(str(tree), off) if off else self.work(str(tree))
        if not finding:
            return
        if known := next((key for key in self.known if key[0] == finding.measure and key[1] <= features), None):
            self.explained[known] += 1
            return
        tree, finding = self.shrink(tree, finding, off)
        self.found[finding.measure, tree.features()] += 1
        self.report(seed, tree, finding)

    def report(self, seed: int, tree: Tree, finding: Finding) -> None:
        lines = [re.sub(" +", " ", str(tree).strip()), finding.remark]
        last = self.large.requests(str(tree))[-1]
        works = finding.theirs, finding.ours
        for meter, work, other in zip(self.large.meters, works, reversed(works)):
            lines.append(f"{type(meter).__name__}: {work}")
            if finding.measure.endswith("answer"):
                own = Counter(work.answer.lines) - Counter(other.answer.lines)
                lines += [f"  {line}" for line in (list(own) or work.answer.lines)[:5]]
            else:
                lines += [f"  {line[:160]}" for line in meter.plan(last)]
        print(f"{title(finding.measure, tree.features())} (seed {seed})")
        print(textwrap.indent("\n".join(filter(None, lines)), "  "), flush=True)

    def run(self, seeds: range, only: Kind) -> bool:
        """Whether every finding has a reason."""
        trees = ((seed, statement(seed)) for seed in seeds)
        chosen = ((seed, tree) for seed, tree in trees if not only or only & tree.features())
        while turn := list(islice(chosen, VACUUM_EVERY)):
            for seed, tree in turn:
                chance = random.Random(f"switches {seed}")
                if off := [name for name, share in self.chance_off.items() if chance.random() < share]:
                    self.examine(seed, tree, off)
            self.small.vacuum()
            # The runs at the large size follow each other, so one's last counters are the next one's first.
            self.large.meridian.latest = None
            for seed, tree in turn:
                self.examine(seed, tree, [])
            self.large.vacuum()
        for heading, kinds in (("with a reason", self.explained), ("without a reason", self.found)):
            print(f"{len(kinds)} kinds {heading}")
            for key, count in kinds.most_common():
                print(f"{count:7} {title(*key)}")
        print(", ".join(f"{count} {what}" for what, count in self.totals.items()))
        return not self.found
