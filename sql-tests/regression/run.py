"""Prints the share of the statements in PostgreSQL's regression scripts that Meridian answers as PostgreSQL does.

psql runs each script on both servers, in one database and in the order of the schedule. The outputs are compared
statement by statement, including notices. Errors are compared by SQLSTATE, unless the script asks psql for their text.
Without ORDER BY, rows may come in any order, and under a LIMIT only their number is compared. EXPLAIN is not counted.
sql-tests/differential starts the two servers. The status is 0 for any share.
"""

import argparse
import os
import sys
import tempfile
from collections.abc import Sequence
from pathlib import Path
from typing import TextIO

import commands
from answers import Server, verdicts

# This script creates the tables that most others read.
SETUP = "test_setup"
UNMEASURED = Path(__file__).with_name("unmeasured")


def find_folder(tree: Path) -> Path:
    for folder in (tree / "src/test/regress", tree):
        if any(folder.glob("sql/*.sql")):
            return folder.resolve()
    sys.exit(f"{tree} has no scripts in src/test/regress/sql or sql; https://www.postgresql.org/ftp/source/ has them")


def scheduled(folder: Path) -> list[str]:
    schedule = folder / "parallel_schedule"
    if not schedule.exists():
        return sorted(file.stem for file in folder.glob("sql/*.sql"))
    lines = schedule.read_text().splitlines()
    return [name for line in lines if line.startswith("test:") for name in line.split()[1:]]


def choose(folder: Path, named: Sequence[str], is_published: bool) -> list[str]:
    present = {file.stem for file in folder.glob("sql/*.sql")}
    if unknown := [name for name in named if name not in present]:
        sys.exit(f"there is no script {folder}/sql/{unknown[0]}.sql")
    names = list(dict.fromkeys([*present & {SETUP}, *(named or scheduled(folder))]))
    if is_published:
        unmeasured = [line for line in UNMEASURED.read_text().splitlines() if not line.startswith("#")]
        names = [name for name in names if name not in " ".join(unmeasured).split()]
    if absent := [name for name in names if name not in present]:
        print(f"skipped: {len(absent)} scripts of the schedule are not in {folder}/sql: {' '.join(absent)}")
    return [name for name in names if name in present]


def score(name: str, postgres: Server, meridian: Server, differences: TextIO) -> list[bool]:
    """Returns for each statement of the script that counts whether the answers are the same."""
    text = (postgres.source / f"sql/{name}.sql").read_bytes().decode(errors="surrogateescape")
    script = list(commands.read(text, {"abs_srcdir": postgres.source, "abs_builddir": postgres.scratch}))
    theirs, ours = postgres.run(script), meridian.run(script)
    results = dict(verdicts(script, theirs, ours))
    for number in (number for number, is_same in results.items() if not is_same):
        line = text.count("\n", 0, script[number].tokens[0].start()) + 1
        answers = ["-- PostgreSQL", *theirs[number], "-- Meridian", *ours.get(number, ["(not reached)"])]
        print(f"== {name}.sql:{line}", script[number].text, *answers, "", file=differences, sep="\n", flush=True)
    return list(results.values())


def main() -> None:
    parser = argparse.ArgumentParser(prog="sql-tests/differential regression", description=__doc__)
    parser.add_argument("--ports", nargs=2, type=int, required=True, help=argparse.SUPPRESS)
    parser.add_argument("tree", type=Path, help="PostgreSQL's source tree, or any folder with scripts in sql/")
    parser.add_argument("scripts", nargs="*", help=f"only these, after {SETUP}; some need the tables of earlier ones")
    parser.add_argument("--published", action="store_true", help="only the scripts behind the manual's figure")
    parser.add_argument("--differences", metavar="FILE", default=os.devnull, help="write the differing answers there")
    options = parser.parse_intermixed_args()
    folder = find_folder(options.tree.expanduser())
    names, results = choose(folder, options.scripts, options.published), []
    with (
        tempfile.TemporaryDirectory(prefix="meridian-regression-") as scratch,
        open(options.differences, "w", errors="surrogateescape") as differences,
    ):
        Path(scratch, "results").mkdir()
        postgres = Server("PostgreSQL", options.ports[0], folder, Path(scratch))
        meridian = postgres._replace(name="Meridian", port=options.ports[1])
        postgres.create_database()
        meridian.create_database()
        for name in names:
            same = score(name, postgres, meridian, differences)
            print(f"{name:<28}{sum(same):>5} of {len(same)}", flush=True)
            results += same
    if not results:
        sys.exit("no statement was compared")
    share = 100 * sum(results) / len(results)
    print(f"{sum(results)} of {len(results)} statements in {len(names)} scripts give the same result: {share:.1f} %")


if __name__ == "__main__":
    try:
        main()
    except OSError as error:
        sys.exit(str(error))
