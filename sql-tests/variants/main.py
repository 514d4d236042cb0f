"""Runs tests in circumstances that must change no answer. docs/internals/checking.md has the variants.

A word is a deal or a subject. Without deals, each variant runs alone, and then `mixed`. Without subjects, all run.

  deals     small   wrapped:family   remote,stored,checked   mixed   small,only=exec/src,except=BATCH
  subjects  views.slt   g2.spec   PATH   files   specs   generators   statements   cache   scripts   scripts:ddl
"""

import argparse
import os
import signal
import sys
import tempfile
from collections import Counter, defaultdict
from contextlib import closing
from dataclasses import dataclass, field
from itertools import groupby
from pathlib import Path
from typing import NamedTuple

import crossings
import lists
import subjects
from cluster import has_variants
from deal import MIXED, VARIANTS, Deal, is_deal
from lanes import in_lanes
from stage import stage
from subjects import Outcome, SqlFile, Subject
from wire import INTERNAL_ERROR, Fault

REPORT_CHARACTERS = 1500
PORTS_OF_A_LANE = 20


def processor_seconds() -> float:
    return sum(os.times()[:4])


@dataclass
class Row:
    """The sums of a deal, as it was asked for."""

    runs: int = 0
    records: int = 0
    left_out: Counter[str] = field(default_factory=Counter)
    changes: Counter[str] = field(default_factory=Counter)
    known: int = 0
    new: int = 0
    seconds: float = 0

    def add(self, other: "Row") -> None:
        self.runs += other.runs
        self.records += other.records
        self.left_out += other.left_out
        # A sum of counters would drop the variants that have changed nothing.
        self.changes.update(other.changes)
        self.known += other.known
        self.new += other.new
        self.seconds += other.seconds

    def __str__(self) -> str:
        share = max(1 - self.left_out.total() / max(self.records, 1), 0)
        sums = f"{self.runs:>5} {self.records:>8} {share:>6.1%} {self.changes.total():>8}"
        return f"{sums} {self.known:>6} {self.new:>5} {self.seconds:>9.0f} s"


class Job(NamedTuple):
    subject: Subject
    asked: Deal
    # The name of its row.
    title: str


class Result(NamedTuple):
    row: Row
    text: str
    has_failed: bool = False
    # The deal as it has run, if every variant has changed something and no record has failed.
    clean_deal: Deal | None = None


class Lane:
    """Runs one cluster at a time."""

    def __init__(self, port: int, crossed: Path) -> None:
        self.port, self.crossed = port, crossed
        self.known, self.unfit = lists.entries("known"), lists.entries("unfit")
        self.unvaried_failures: dict[str, set[str]] = {}

    def why_unfit(self, subject: Subject, item: str, seed: int) -> str | None:
        whole = (entry for entry in self.unfit if entry.record == lists.ALL_RECORDS)
        listed = (entry.reason for entry in whole if entry.covers(Deal((item,), seed), subject.name))
        return subject.why_unfit(item) or next(listed, None)

    def play(self, subject: Subject, deal: Deal) -> tuple[Outcome, dict[str, int]]:
        """Also returns how much each variant of the client has changed."""
        try:
            with stage(deal, subject.script, self.port, self.crossed) as relay:
                outcome = subject.run(deal, relay, self.port)
        except (Fault, OSError) as error:
            return Outcome(failures={subjects.WHOLE: str(error)}, judged=set()), {}
        # Both counts may have the same record, so the larger one stands for both.
        outcome.left_out = max(outcome.left_out, relay.left_out, key=Counter.total)
        for sql, fault in relay.faults.items():
            outcome.failures.setdefault(subjects.digest(sql), f"{fault}\n[beside] {sql}")
        return outcome, {variant.name: variant.changes for variant in relay.variants}

    def fails_anyway(self, subject: Subject) -> set[str]:
        """Other projects' files have records that fail without variants, too."""
        if not isinstance(subject, SqlFile) or subject.is_own:
            return set()
        if subject.name not in self.unvaried_failures:
            self.unvaried_failures[subject.name] = set(self.play(subject, Deal((), 1))[0].failures)
        return self.unvaried_failures[subject.name]

    def run(self, job: Job) -> Result:
        subject, asked, _ = job
        deal = asked.settled(subject.name, lambda item: not self.why_unfit(subject, item, asked.seed))
        if not deal.variants:
            reasons = (self.why_unfit(subject, item, asked.seed) for item in asked.items)
            reason = next(filter(None, reasons), "no form fits")
            count = len(list(subjects.records(subject.script)))
            row = Row(records=count, left_out=Counter({reason: count}))
            return Result(row, f"left out  {asked} {subject.name}: {reason}")
        began = processor_seconds()
        outcome, changes = self.play(subject, deal)
        row = Row(1, outcome.records, outcome.left_out, Counter(changes), seconds=processor_seconds() - began)
        complaints = self.judge(subject, deal, outcome, row)
        words = f"{deal} {subject.name} --seeds {deal.seed}"
        line = f"{'FAILED' if complaints else 'ok':<9} {words} ({outcome.records} records, {row.seconds:.1f} s)"
        if complaints:
            text = "\n\n".join([*complaints, f"repeat with: make variants A='{words}'\n"])
            return Result(row, f"{line}\n{text}", has_failed=True)
        return Result(row, line, clean_deal=deal if not outcome.failures and all(changes.values()) else None)

    def judge(self, subject: Subject, deal: Deal, outcome: Outcome, row: Row) -> list[str]:
        known = {entry.record for entry in self.known if entry.covers(deal, subject.name)}
        unfit = {entry.record: entry.reason for entry in self.unfit if entry.covers(deal, subject.name)}
        complaints = []
        for record, report in outcome.failures.items():
            if record in known:
                row.known += 1
            elif record in unfit and INTERNAL_ERROR not in report:
                outcome.left_out["is listed in `unfit`"] += 1
            elif record in self.fails_anyway(subject):
                outcome.left_out["fails without variants"] += 1
            else:
                row.new += 1
                complaints.append(f"{deal} {subject.name} {record} {report[:REPORT_CHARACTERS].rstrip()}")
        for entry in self.known:
            has_run = outcome.judged is None or entry.record in outcome.judged
            if entry.must_fail(deal, subject.name) and has_run and entry.record not in outcome.failures:
                complaints.append(f"this passes, so take it off the list `known`: {' '.join(entry)}")
        return complaints


class Totals:
    """What the lanes have found together."""

    def __init__(self) -> None:
        self.rows: dict[str, Row] = defaultdict(Row)
        self.has_failed = False

    def add(self, title: str, result: Result) -> None:
        self.rows[title].add(result.row)
        self.has_failed |= result.has_failed

    def report(self) -> None:
        print(f"\n{'variant':<28} runs  records    ran  changes  known   new   processor")
        for title, row in self.rows.items():
            print(f"{title:<27} {row}")
            for reason, count in row.left_out.most_common():
                print(f"    {count} left out: {reason}")
        for title, row in self.rows.items():
            for variant in [variant for variant, count in row.changes.items() if count == 0 and title != MIXED]:
                print(f"FAILED: `{variant}` has found nothing to change")
                self.has_failed = True

    def report_crossings(self, crossed: Path, is_whole: bool) -> None:
        names = crossings.never_crossed(crossed)
        print(f"\n{len(names)} tunables and shortcuts were never crossed")
        for file, constants in groupby(names, lambda name: name.partition(":")[0]):
            print(f"    {file}:", *(name.partition(":")[2] for name in constants))
        if is_whole and names:
            print("FAILED: each needs a test that crosses it, or its reason in sql-tests/variants/uncrossed")
            self.has_failed = True


def seeds(text: str) -> range:
    first, _, last = text.partition("-")
    return range(int(first), int(last or first) + 1)


def main() -> int:
    parser = argparse.ArgumentParser(prog="sql-tests/variants/run", description=__doc__,
                                     formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("words", nargs="*")
    parser.add_argument("--seeds", type=seeds, default="1", help="a seed, or a range such as 1-5")
    parser.add_argument("--port", type=int, default=15920, help=f"the first port; a lane takes {PORTS_OF_A_LANE}")
    parser.add_argument("--lanes", type=int, default=1, help="how many clusters run at once")
    parser.add_argument("--record", action="store_true", help="add the deals that pass to those of CI")
    parser.add_argument("--turn", type=int, help="run the recorded deals of this turn, as CI does")
    parser.add_argument("--list", action="store_true", help="only print the files that the turn deals")
    options = parser.parse_intermixed_args()
    if options.lanes < 1:
        parser.error("a run needs at least one lane")
    if options.turn is not None and options.list:
        print(*lists.deals_of_turn(options.turn))
        return 0
    deals = [word for word in options.words if is_deal(word)]
    names = [word for word in options.words if word not in deals]
    if unknown := [name for name in names if not subjects.named(name)]:
        parser.error(f"{unknown[0]} is neither a deal nor a subject")
    if options.turn is None:
        chosen = [each for name in names or ("files", "specs", "generators") for each in subjects.named(name)]
        work = [Job(subject, Deal(tuple(word.split(",")), seed), word)
                for word in deals or (*VARIANTS, MIXED) for seed in options.seeds for subject in chosen]
        if not options.words:
            # Some thresholds are crossed only where variants meet, or where others are left alone.
            recorded = lists.recorded_deals().items()
            work += [Job(subjects.named(file)[0], deal, MIXED) for file, deals in recorded for deal in deals]
    else:
        work = [Job(subjects.named(file)[0], deal, MIXED) for file, deal in lists.deals_of_turn(options.turn).items()]
    if not has_variants() and any(deal.for_nodes or MIXED in deal.items for _, deal, _ in work):
        parser.error("a release has no variants inside its nodes; the build of `make demo` has")
    signal.signal(signal.SIGTERM, signal.default_int_handler)
    with tempfile.NamedTemporaryFile() as own_crossings:
        crossed = Path(os.environ.get("MERIDIAN_CROSSINGS") or own_crossings.name).absolute()
        lanes = [Lane(options.port + PORTS_OF_A_LANE * number, crossed).run for number in range(options.lanes)]
        totals = Totals()
        with closing(in_lanes(work, lanes)) as results:
            for (subject, _, title), result in results:
                print(result.text, flush=True)
                totals.add(title, result)
                if result.clean_deal and options.record and isinstance(subject, SqlFile) and subject.is_own:
                    lists.record_deal(subject.name, result.clean_deal)
        if options.turn is None and any(deal.for_nodes for _, deal, _ in work):
            totals.report_crossings(crossed, is_whole=not options.words)
        totals.report()
    return int(totals.has_failed)


if __name__ == "__main__":
    sys.exit(main())
