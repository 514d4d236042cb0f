#!/usr/bin/python3
"""Measures the figures of docs/reference/performance.md, and writes them there.
`make figures` runs this.

Without names it runs all sections of that page, in about half an hour on two cores. The other sections write to their
feature's page, and `headlines` and `growth` to the README. The pages are written after each section, and a
section that fails keeps its earlier figures.
Needs what `tools/setup figures` installs. MERIDIAN_BIN chooses the binary.
"""

import argparse
import contextlib
import dataclasses
import datetime
import faulthandler
import json
import multiprocessing
import os
import re
import signal
import sys
import tempfile
import time
from pathlib import Path
from typing import TypedDict

import psutil
from pairs.pair import run
from sections import (
    clusters,
    cold_rows,
    dead_entries,
    families,
    family_scans,
    first_reads,
    growth,
    headlines,
    migrations,
    neighbours,
    own_time,
    regions,
    scale,
    tenants,
    threads,
    tpch,
    transactions,
    upkeep,
)
from sections.section import SIZES, Rows, Section, Size, Text, paragraph
from servers.meridian import BINARY
from servers.postgres import PROGRAMS

ROOT = Path(__file__).resolve().parents[1]
RESULTS = ROOT / "benches/figures.json"
PAGE = "docs/reference/performance.md"
SECTIONS = {
    "headlines": headlines.HEADLINES,
    "growth": growth.GROWTH,
    "spread": clusters.SPREAD,
    "scale": scale.SCALE,
    "threads": threads.THREADS,
    "pgbench": transactions.PGBENCH,
    "tpcc": transactions.TPCC,
    "tenants": tenants.TENANTS,
    "first-reads": first_reads.FIRST_READS,
    "large": cold_rows.LARGE,
    "tpch": tpch.TPCH,
    "dead-entries": dead_entries.DEAD_ENTRIES,
    "migrations": migrations.MIGRATIONS,
    "slow-disk": cold_rows.SLOW_DISK,
    "failover": clusters.FAILOVER,
    "own-time": own_time.OWN_TIME,
    "regions": regions.REGIONAL,
    "shards": clusters.SHARDS,
    "priorities": neighbours.PRIORITIES,
    "encryption": clusters.ENCRYPTION,
    "backups": upkeep.BACKUPS,
    "lost-node": upkeep.LOST_NODE,
    "schemas": upkeep.SCHEMAS,
    "family-shop": families.SHOP,
    "family-tpcc": families.TPCC,
    "family-scans": family_scans.SCANS,
}
OF_PAGE = [name for name, section in SECTIONS.items() if section.page == PAGE]


class Result(TypedDict):
    # A sentence on the build, and one on the machine.
    origin: str
    size: dict[str, float]
    rows: Rows


def origin(build: str) -> str:
    version = re.fullmatch(r"meridian (\S+) \((.*)\)", run(BINARY, "version").strip())
    if not version:
        sys.exit(f"{BINARY} does not tell whether its code is laid out")
    layout = "with" if version[2] == "code laid out" else "without"
    postgres = run(f"{PROGRAMS}/postgres", "--version").split()[2]
    processors = Path("/proc/cpuinfo").read_text()
    model = re.search(r"model name\s*: (.*)", processors)
    machine = "virtual machine" if " hypervisor" in processors else "machine"
    return (
        f"Meridian {version[1]} was measured in {datetime.date.today():%B %Y}, as {build}, "
        f"**{layout} the code layout**. Servers and clients shared a {machine} with "
        f"{len(os.sched_getaffinity(0))} cores ({model[1] if model else os.uname().machine}) and "
        f"{psutil.virtual_memory().total / 2**30:.0f} GB of memory. PostgreSQL was {postgres}."
    )


def measure_apart(section: Section, size: Size, port: int) -> Rows | None:
    """Runs the section in a process and a folder of its own, so that neither a failure nor a hang reaches the next."""
    with tempfile.TemporaryDirectory(prefix="meridian-figures-") as folder:
        # PostgreSQL runs as another user.
        os.chmod(folder, 0o755)
        output = Path(folder, "rows.json")

        def measure() -> None:
            os.environ["TMPDIR"] = tempfile.tempdir = folder
            # A section that is about to be stopped shows where it stands.
            faulthandler.dump_traceback_later(size.limit * section.patience - 1)
            output.write_text(json.dumps(section.measure(size, port)))

        child = multiprocessing.get_context("fork").Process(target=measure)
        child.start()
        try:
            child.join(size.limit * section.patience)
        finally:
            if child.is_alive():
                print("The section is stopped.", file=sys.stderr)
                family = [psutil.Process(child.pid), *psutil.Process(child.pid).children(recursive=True)]
                for process in family:
                    with contextlib.suppress(psutil.NoSuchProcess):
                        process.kill()
                child.join()
                psutil.wait_procs(family[1:], timeout=10)
        return json.loads(output.read_text()) if child.exitcode == 0 else None


def text_of(name: str, result: Result) -> Text:
    return SECTIONS[name].show(Size(**result["size"]), result["rows"])  # type: ignore[arg-type]


def origins(results: dict[str, Result], names: list[str]) -> list[str]:
    """One paragraph, unless the sections were measured on different builds or machines."""
    groups: dict[str, list[str]] = {}
    for name in names:
        groups.setdefault(results[name]["origin"], []).append(f"`{name}`")
    return [paragraph(text if len(groups) == 1 else f"For {', '.join(own)}: {text}") for text, own in groups.items()]


def blocks(results: dict[str, Result]) -> dict[tuple[str, str], list[str]]:
    """The paragraphs and tables of each pair of markers, by page and name."""
    texts = {name: text_of(name, results[name]) for name in SECTIONS if name in results}
    found = {}
    # A page names the build and the machine again only where they change.
    last_origin: dict[str, str] = {}
    for name, text in texts.items():
        page, source = SECTIONS[name].page, results[name]["origin"]
        is_named = name in OF_PAGE or last_origin.get(page) == source
        found[page, name] = ([] if is_named else origins(results, [name])) + text.parts
        last_origin[page] = source
    if measured := [name for name in OF_PAGE if name in texts]:
        found[PAGE, "origin"] = origins(results, measured)
    return found


def pages_with(results: dict[str, Result]) -> dict[str, str]:
    pages: dict[str, str] = {}
    for (page, name), parts in blocks(results).items():
        opening, closing = f"<!-- figures: {name} -->\n", "<!-- end of figures -->\n"
        before, _, rest = (pages.get(page) or (ROOT / page).read_text()).partition(opening)
        if closing not in rest:
            sys.exit(f"{page} lacks the markers of {name}")
        pages[page] = "\n".join([before + opening, *(part + "\n" for part in parts), rest[rest.index(closing):]])
    return pages


def write(results: dict[str, Result]) -> None:
    # The numbers are saved first, so that a fault in a page loses none.
    entries = (f"{json.dumps(name)}: {json.dumps(result)}" for name, result in results.items())
    RESULTS.write_text("{\n" + ",\n".join(entries) + "\n}\n")
    for page, text in pages_with(results).items():
        (ROOT / page).write_text(text)


def parse() -> argparse.Namespace:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("sections", nargs="*", metavar="SECTION", help=", ".join(SECTIONS))
    size = parser.add_mutually_exclusive_group()
    size.add_argument("--long", action="store_const", const="long", dest="size", default="short",
                      help="longer turns, TPC-H at scale 1, pgbench at scale 100")
    size.add_argument("--smoke", action="store_const", const="smoke", dest="size",
                      help="tiny sizes that test this command; implies --print")
    mode = parser.add_mutually_exclusive_group()
    mode.add_argument("--print", action="store_true", help="print the figures, and change no file")
    mode.add_argument("--pages", action="store_true", help=f"measure nothing; write the pages from {RESULTS.name}")
    mode.add_argument("--check", action="store_true", help=f"measure nothing; compare the pages with {RESULTS.name}")
    parser.add_argument("--build", help="describes the binary, as in 'a release build'; the default is by its folder")
    parser.add_argument("--turns", type=int, choices=range(1, 100), metavar="N", help="the turns behind each median")
    parser.add_argument("--port", type=int, default=16200, help="the first of 150 ports")
    options = parser.parse_args()
    options.print |= options.size == "smoke"
    if unknown := set(options.sections) - set(SECTIONS):
        parser.error(f"no such section: {', '.join(sorted(unknown))}")
    if not (options.pages or options.check):
        if not os.access(BINARY, os.X_OK):
            parser.error(f"{BINARY} is not built; run `make release`")
        profile = Path(BINARY).parent.name
        if not (options.build or options.print or profile in ("release", "demo")):
            parser.error(f"the folder of {BINARY} does not tell its profile; describe it with --build")
        options.build = options.build or f"a {profile} build"
    return options


def main() -> None:
    options = parse()
    results: dict[str, Result] = json.loads(RESULTS.read_text()) if RESULTS.exists() else {}
    if options.check:
        stale = [page for page, text in pages_with(results).items() if text != (ROOT / page).read_text()]
        sys.exit(f"run `benches/figures.py --pages` for {', '.join(stale)}" if stale else 0)
    if options.pages:
        write(results)
        return
    signal.signal(signal.SIGTERM, lambda *_: sys.exit(143))
    size, source, failed = SIZES[options.size], origin(options.build), []
    size = dataclasses.replace(size, turns=options.turns or size.turns)
    for name in options.sections or OF_PAGE:
        began = time.monotonic()
        rows = measure_apart(SECTIONS[name], size, options.port)
        print(f"== {name}: {'FAILED after ' if rows is None else ''}{time.monotonic() - began:.0f} s\n", flush=True)
        if rows is None:
            failed.append(name)
            continue
        rounded = {row: [float(f"{value:.5g}") for value in values] for row, values in rows.items()}
        results[name] = Result(origin=source, size=dataclasses.asdict(size), rows=rounded)
        if not options.print:
            write(results)
        print(*text_of(name, results[name]).parts, sep="\n\n", end="\n\n", flush=True)
    if failed:
        sys.exit(f"failed: {' '.join(failed)}")


if __name__ == "__main__":
    main()
