"""Runs tiers of phases on the demo build, drills on the release, or one test on the dev build. See CONTRIBUTING.md."""

import argparse
import fcntl
import os
import signal
import sys
from collections.abc import Iterator, Sequence
from contextlib import contextmanager
from pathlib import Path

import cargo
import catalog
import one
from passes import Passes
from phase import DRILLS, ROOT, TARGET, TIERS, Phase
from runner import Runner

LOGS = TARGET / "phases"


@contextmanager
def alone() -> Iterator[None]:
    LOGS.mkdir(parents=True, exist_ok=True)
    with (LOGS / "lock").open("w") as lock:
        try:
            fcntl.flock(lock, fcntl.LOCK_EX | fcntl.LOCK_NB)
        except BlockingIOError:
            sys.exit(f"another run uses the logs in {LOGS}, and the same ports")
        yield


def run(phases: Sequence[Phase], server: Path) -> int:
    os.environ["MERIDIAN_BIN"] = str(server)
    passes = Passes(ROOT, LOGS, trusts_earlier=not os.environ.get("AGAIN"))
    return int(not Runner(phases, passes, len(os.sched_getaffinity(0))).run())


def run_tiers(tiers: Sequence[str]) -> int:
    server = TARGET / "demo/meridian"
    return run([phase for phase in catalog.phases(server, cargo.build_all_tests()) if phase.tier in tiers], server)


def run_drills(words: Sequence[str]) -> int:
    server = Path(os.environ.get("MERIDIAN_BIN") or TARGET / "release/meridian").absolute()
    drills = [phase for phase in catalog.phases(server, {}) if phase.tier == DRILLS]
    if unknown := [word for word in words if not any(word in phase.slug for phase in drills)]:
        sys.exit(f"no drill has '{unknown[0]}' in its name; sql-tests/phases/catalog.py lists them")
    chosen = [phase for phase in drills if not words or any(word in phase.slug for word in words)]
    needed = {name for phase in chosen for name in (phase.name, *phase.after)}
    return run([phase for phase in drills if phase.name in needed], server)


def main() -> int:
    parser = argparse.ArgumentParser(prog="sql-tests/test", description=__doc__)
    commands = parser.add_subparsers(dest="command", required=True)
    commands.add_parser("build", help="only build what the tiers run")
    commands.add_parser("tiers", help="run all phases of these tiers").add_argument("tiers", nargs="+", choices=TIERS)
    drills = commands.add_parser("drills", help="run the drills on MERIDIAN_BIN, or else on the release")
    drills.add_argument("words", nargs="*", help="only the phases with one of these in their names")
    single = commands.add_parser("one", help="run a Rust test, an SQL file, a drill or a phase")
    single.add_argument("name")
    single.add_argument("arguments", nargs=argparse.REMAINDER)
    options = parser.parse_args()
    if options.command == "one" and not options.name.strip():
        parser.error("name a test, as in: make t T=views.slt")
    for number in (signal.SIGINT, signal.SIGTERM, signal.SIGHUP):
        signal.signal(number, signal.default_int_handler)
    try:
        if options.command == "one":
            return one.run(options.name, options.arguments)
        with alone():
            if options.command == "build":
                cargo.build_all_tests()
                return 0
            return run_tiers(options.tiers) if options.command == "tiers" else run_drills(options.words)
    except KeyboardInterrupt:
        return 130


if __name__ == "__main__":
    sys.exit(main())
