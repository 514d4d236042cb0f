"""Runs the scenarios side by side, under one Prometheus. sql-tests/drills/alerts has the usage."""

import argparse
import importlib
import os
import shutil
import signal
import sys
import tempfile
import time
import traceback
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack
from pathlib import Path

from nodes import Site
from prometheus import ALERTS, PREFIX, Prometheus
from scenario import SCENARIOS, Run, Scenario, Skipped

# The longest scenarios come first.
MODULES = ["machines", "sites", "work", "access"]
PORTS = 200


def chosen(names: list[str]) -> list[Scenario]:
    for module in MODULES:
        importlib.import_module(module)
    provoked = {alert for scenario in SCENARIOS for alert in scenario.alerts}
    if unmatched := provoked ^ set(ALERTS):
        sys.exit(f"these alerts lack a provocation or a rule: {', '.join(sorted(unmatched))}")
    wanted = {name.removeprefix(PREFIX) for name in names}
    if unknown := wanted - provoked - {scenario.name for scenario in SCENARIOS}:
        sys.exit(f"neither an alert nor a scenario: {', '.join(sorted(unknown))}")
    return [scenario for scenario in SCENARIOS if not wanted or wanted & {scenario.name, *scenario.alerts}]


def play(site: Site, folder: Path, scenario: Scenario) -> int | None:
    """The number of alerts that have fired, or None after a failure."""
    began = time.monotonic()
    try:
        with ExitStack() as endings:
            run = Run(site, folder / scenario.name, endings)
            scenario.play(run)
        assert run.fired == set(scenario.alerts), f"declared or provoked alone: {run.fired ^ set(scenario.alerts)}"
    except Skipped as reason:
        print(f"skipped: {scenario.name}: {reason}", flush=True)
        return None if "MERIDIAN_NO_SKIPS" in os.environ else 0
    except Exception as error:
        frames = traceback.extract_tb(error.__traceback__)
        steps = "".join(traceback.format_list([frame for frame in frames if frame.name == scenario.name]))
        print(f"FAILED: {scenario.name}: {error!r}\n{steps}", flush=True)
        return None
    shutil.rmtree(run.folder)
    print(f"-- {scenario.name}: {time.monotonic() - began:.0f} s", flush=True)
    return len(run.fired)


def main() -> None:
    parser = argparse.ArgumentParser()
    parser.add_argument("meridian")
    parser.add_argument("prometheus")
    parser.add_argument("port", type=int)
    parser.add_argument("at_once", type=int)
    parser.add_argument("--isolated", action="store_true")
    parser.add_argument("names", nargs="*")
    given = parser.parse_intermixed_args()
    scenarios = chosen(given.names)
    folder = Path(tempfile.mkdtemp(prefix="meridian-alerts-")).resolve()
    prometheus = Prometheus(given.prometheus, folder / "prometheus", given.port)
    site = Site(given.meridian, prometheus, iter(range(given.port + 1, given.port + PORTS)), [], given.isolated)

    def stop() -> None:
        for process in site.processes:
            process.kill()
        prometheus.stop()

    def interrupt(*_: object) -> None:
        stop()
        print(f"interrupted; the logs are in {folder}", flush=True)
        os._exit(1)

    signal.signal(signal.SIGTERM, interrupt)
    signal.signal(signal.SIGINT, interrupt)
    try:
        with ThreadPoolExecutor(given.at_once) as pool:
            counts = list(pool.map(lambda scenario: play(site, folder, scenario), scenarios))
    finally:
        stop()
    if None in counts:
        sys.exit(f"failed; the logs are in {folder}")
    shutil.rmtree(folder)
    print(f"ok: {sum(filter(None, counts))} of {len(ALERTS)} alerts were silent, were provoked, and have fired")


main()
