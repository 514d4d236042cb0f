"""Lets features, faults and small thresholds meet on real processes, and compares every copy with PostgreSQL's replay.

The status is 1 after a failure that sql-tests/variants/known does not list.
"""

import argparse
import os
import sys
import time
from collections.abc import Callable
from pathlib import Path

from events import EVENTS
from feature import features, kinds_of_jobs, kinds_without_a_feature
from plan import Plan, can_meet, draw, legal_pairs
from play import Result, play
from servers.postgres import Postgres

ROOT = Path(__file__).parents[2]
KNOWN = ROOT / "sql-tests/variants/known"
FINDINGS = Path(os.environ.get("CARGO_TARGET_DIR", ROOT / "target")) / "hunt"
# From so many seeds on, a run must have met every pair and seen every kind of job.
LONG_RUN = 1500
# PostgreSQL's port lies so far behind the first.
POSTGRES = 99


def known_failures() -> dict[str, str]:
    """The cause of each signature."""
    lines = (line.split(maxsplit=3) for line in KNOWN.read_text().splitlines() if line.startswith("hunt "))
    return {f"{event} {check}": cause for _, event, check, cause in lines}


def shrink(plan: Plan, fails_alike: Callable[[Plan], bool]) -> Plan:
    while smaller := next(filter(fails_alike, plan.smaller()), None):
        plan = smaller
    return plan


def gaps(results: list[Result]) -> list[str]:
    unmet = legal_pairs().difference(*(result.met for result in results))
    unseen = kinds_of_jobs().difference(*(result.kinds_of_jobs for result in results))
    return [*(f"never met: {a} and {b}" for a, b in sorted(unmet)), *(f"no job: {kind}" for kind in sorted(unseen))]


def hunt(plan: Plan, port: int, may_shrink: bool) -> Result:
    print(plan, flush=True)
    began, folder = time.monotonic(), FINDINGS / str(plan.seed)
    result = play(plan, port, port + POSTGRES, folder)
    if not result.signature:
        counts = ", ".join(f"{count} {outcome}" for outcome, count in sorted(result.counts.items()))
        print(f"  all copies are equal after {time.monotonic() - began:.0f} s; transactions: {counts}")
        print(f"  jobs: {', '.join(sorted(result.kinds_of_jobs))}", flush=True)
    elif cause := known_failures().get(result.signature):
        print(f"  known failure {result.signature}: {cause}; see {folder}", flush=True)
    else:
        print(f"  FAILURE {result.signature}\n  {result.details}\n  see {folder}", flush=True)
        if may_shrink:
            small = folder / "shrunk"
            plan = shrink(plan, lambda each: play(each, port, port + POSTGRES, small).signature == result.signature)
            plan.save(folder / "shrunk.json")
            print(f"  it shrinks to {plan}", flush=True)
    return result


def main() -> int:
    parser = argparse.ArgumentParser(prog="hunt", description=__doc__)
    parser.add_argument("seed", type=int, nargs="?", help="a new one by default")
    parser.add_argument("seeds", type=int, nargs="?", default=1)
    parser.add_argument("--with", dest="wanted", nargs="+", default=[], choices=[*features(), *EVENTS], metavar="NAME",
                        help="features and events that each seed has")
    parser.add_argument("--replay", nargs="+", type=Path, default=[], metavar="PLAN",
                        help="play saved plans; with seeds, play their rounds under each of those")
    parser.add_argument("--list", action="store_true", help="only print the plans")
    parser.add_argument("--no-shrinking", action="store_true")
    parser.add_argument("--port", type=int, default=16600, help="the first of 100 ports")
    options = parser.parse_args()
    if kinds := kinds_without_a_feature():
        sys.exit(f"no file in sql-tests/hunt/features covers: {', '.join(sorted(kinds))}")
    if not can_meet(options.wanted):
        sys.exit("these features and events exclude each other")
    first = int(time.time()) if options.seed is None else options.seed
    seeds, saved = range(first, first + options.seeds), [Plan.load(file) for file in options.replay]
    if options.seed is not None:
        saved = [plan.reseeded(seed) for plan in saved for seed in seeds]
    plans = saved or [draw(seed, options.wanted) for seed in seeds]
    if options.list:
        print(*plans, sep="\n")
        return 0
    with Postgres() as postgres:
        postgres.start(options.port + POSTGRES, "fsync=off", "shared_buffers=64MB", "wal_level=logical")
        results = [hunt(plan, options.port, not options.no_shrinking) for plan in plans]
    problems = gaps(results) if len(plans) >= LONG_RUN and not (options.wanted or saved) else []
    for plan, result in zip(plans, results, strict=True):
        if result.signature not in ("", *known_failures()):
            problems.append(f"seed {plan.seed}: {result.signature}")
    print(*problems, f"hunt: {len(problems)} problems in {len(plans)} seeds", sep="\n")
    return int(bool(problems))


if __name__ == "__main__":
    sys.exit(main())
