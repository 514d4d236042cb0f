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
from dataclasses import dataclass, field
from itertools import groupby
from pathlib import Path

import crossings
import lists
import subjects
from cluster import has_variants
from deal import MIXED, VARIANTS, Deal, is_deal
from stage import stage
from subjects import Outcome, SqlFile, Subject
from wire import INTERNAL_ERROR, Fault

REPORT_CHARACTERS = 1500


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

    def __str__(self) -> str:
        share = max(1 - self.left_out.total() / max(self.records, 1), 0)
        sums = f"{self.runs:>5} {self.records:>8} {share:>6.1%} {self.changes.total():>8}"
        return f"{sums} {self.known:>6} {self.new:>5} {self.seconds:>9.0f} s"


class Runs:
    def __init__(self, port: int, crossed: Path) -> None:
        self.port, self.crossed = port, crossed
        self.known, self.unfit = lists.entries("known"), lists.entries("unfit")
        self.rows: dict[str, Row] = defaultdict(Row)
        self.unvaried_failures: dict[str, set[str]] = {}
        self.has_failed = False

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

    def run(self, subject: Subject, asked: Deal, title: str) -> Deal | None:
        """Returns the deal as it has run, if every variant has changed something and no record has failed."""
        row = self.rows[title]
        deal = asked.settled(subject.name, lambda item: not self.why_unfit(subject, item, asked.seed))
        if not deal.variants:
            reasons = (self.why_unfit(subject, item, asked.seed) for item in asked.items)
            reason = next(filter(None, reasons), "no form fits")
            count = len(list(subjects.records(subject.script)))
            row.records += count
            row.left_out[reason] += count
            print(f"left out  {asked} {subject.name}: {reason}", flush=True)
            return None
        began = processor_seconds()
        outcome, changes = self.play(subject, deal)
        seconds = processor_seconds() - began
        is_clean = not outcome.failures and all(changes.values())
        complaints = self.judge(subject, deal, outcome, row)
        row.runs, row.records, row.seconds = row.runs + 1, row.records + outcome.records, row.seconds + seconds
        row.left_out += outcome.left_out
        row.changes.update(changes)
        words = f"{deal} {subject.name} --seeds {deal.seed}"
        print(f"{'FAILED' if complaints else 'ok':<9} {words} ({outcome.records} records, {seconds:.1f} s)", flush=True)
        if complaints:
            print(*complaints, f"repeat with: make variants A='{words}'\n", sep="\n\n", flush=True)
            self.has_failed = True
        return deal if is_clean and not complaints else None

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

    def report_crossings(self, is_whole: bool) -> None:
        names = crossings.never_crossed(self.crossed)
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
    parser.add_argument("--port", type=int, default=15920, help="the first of 20 ports")
    parser.add_argument("--record", action="store_true", help="add the deals that pass to those of CI")
    parser.add_argument("--turn", type=int, help="run the recorded deals of this turn, as CI does")
    parser.add_argument("--list", action="store_true", help="only print the files that the turn deals")
    options = parser.parse_intermixed_args()
    if options.turn is not None and options.list:
        print(*lists.deals_of_turn(options.turn))
        return 0
    deals = [word for word in options.words if is_deal(word)]
    names = [word for word in options.words if word not in deals]
    if unknown := [name for name in names if not subjects.named(name)]:
        parser.error(f"{unknown[0]} is neither a deal nor a subject")
    if options.turn is None:
        chosen = [each for name in names or ("files", "specs", "generators") for each in subjects.named(name)]
        work = [(subject, Deal(tuple(word.split(",")), seed), word)
                for word in deals or (*VARIANTS, MIXED) for seed in options.seeds for subject in chosen]
        if not options.words:
            # Some thresholds are crossed only where variants meet, or where others are left alone.
            recorded = lists.recorded_deals().items()
            work += [(subjects.named(file)[0], deal, MIXED) for file, deals in recorded for deal in deals]
    else:
        work = [(subjects.named(file)[0], deal, MIXED) for file, deal in lists.deals_of_turn(options.turn).items()]
    if not has_variants() and any(deal.for_nodes or MIXED in deal.items for _, deal, _ in work):
        parser.error("a release has no variants inside its nodes; the build of `make demo` has")
    signal.signal(signal.SIGTERM, signal.default_int_handler)
    with tempfile.NamedTemporaryFile() as own_crossings:
        runs = Runs(options.port, Path(os.environ.get("MERIDIAN_CROSSINGS") or own_crossings.name).absolute())
        for subject, asked, title in work:
            deal = runs.run(subject, asked, title)
            if deal and options.record and isinstance(subject, SqlFile) and subject.is_own:
                lists.record_deal(subject.name, deal)
        if options.turn is None and any(deal.for_nodes for _, deal, _ in work):
            runs.report_crossings(is_whole=not options.words)
        runs.report()
    return int(runs.has_failed)


if __name__ == "__main__":
    sys.exit(main())
