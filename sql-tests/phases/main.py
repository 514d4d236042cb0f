"""Runs tiers of phases on the demo build, or one test on the dev build. CONTRIBUTING.md describes both."""

import argparse
import fcntl
import os
import signal
import sys

import cargo
import one
from catalog import rust_tests, scripts
from passes import Passes
from phase import ROOT, TARGET, TIERS
from runner import Runner


def run_tiers(tiers: list[str]) -> int:
    folder, server = TARGET / "phases", TARGET / "demo/meridian"
    folder.mkdir(parents=True, exist_ok=True)
    with (folder / "lock").open("w") as lock:
        try:
            fcntl.flock(lock, fcntl.LOCK_EX | fcntl.LOCK_NB)
        except BlockingIOError:
            sys.exit(f"another run uses the logs in {folder}, and the same ports")
        os.environ["MERIDIAN_BIN"] = str(server)
        phases = [*rust_tests(cargo.build_all_tests(), server), *scripts(server)]
        passes = Passes(ROOT, folder, trusts_earlier=not os.environ.get("AGAIN"))
        runner = Runner([phase for phase in phases if phase.tier in tiers], passes, len(os.sched_getaffinity(0)))
        return int(not runner.run())


def main() -> int:
    parser = argparse.ArgumentParser(prog="sql-tests/test", description=__doc__)
    commands = parser.add_subparsers(dest="command", required=True)
    commands.add_parser("tiers", help="run all phases of these tiers").add_argument("tiers", nargs="+", choices=TIERS)
    single = commands.add_parser("one", help="run a Rust test, an SQL file, a drill or a phase")
    single.add_argument("name")
    single.add_argument("arguments", nargs=argparse.REMAINDER)
    options = parser.parse_args()
    if options.command == "one" and not options.name.strip():
        parser.error("name a test, as in: make t T=views.slt")
    for number in (signal.SIGINT, signal.SIGTERM, signal.SIGHUP):
        signal.signal(number, signal.default_int_handler)
    try:
        return run_tiers(options.tiers) if options.command == "tiers" else one.run(options.name, options.arguments)
    except KeyboardInterrupt:
        return 130


if __name__ == "__main__":
    sys.exit(main())
