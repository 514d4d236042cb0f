"""Four tools migrate a large table while an application writes, on three Meridian processes and on PostgreSQL.

The status is 1 if a migration or a request fails on Meridian, or a write is lost. Unless --no-times is given, it is
also 1 if a request takes 250 ms, or a migration takes two seconds more than three times as long as on PostgreSQL.
"""

import argparse
import os
import subprocess
import sys
import time
from collections import Counter
from collections.abc import Callable, Iterator
from pathlib import Path
from typing import NamedTuple

import psycopg
from application import Application, fill
from servers.group import row, sql
from servers.meridian import Meridian
from servers.postgres import Postgres

HERE = Path(__file__).resolve().parent
# Each tool's first migration creates the tables. These follow.
MIGRATIONS = ["index", "CHECK", "UNIQUE", "foreign key", "key to bigint"]
REQUEST_SECONDS_MAX = 0.25


class Measure(NamedTuple):
    seconds: float
    longest_request: float
    errors: Counter[str]


def call(folder: str, url: str, *command: str) -> None:
    variables = os.environ | {"DATABASE_URL": url, "DJANGO_SETTINGS_MODULE": "settings"}
    done = subprocess.run(command, cwd=HERE / folder, env=variables, capture_output=True, text=True)
    if done.returncode != 0:
        sys.exit(f"{' '.join(command)} fails on {url}:\n{done.stdout}{done.stderr}")


def tools(python: str) -> dict[str, Callable[[str, int], object]]:
    """Each migrates the database at a URL up to a number."""
    return {
        "Django": lambda url, n: call("django", url, python, "-m", "django", "migrate", "shop", f"{n:04}"),
        "Rails": lambda url, n: call("rails", url, "ruby", "migrate.rb", str(n)),
        "Alembic": lambda url, n: call("alembic", url, python, "-m", "alembic", "upgrade", str(n)),
        # `prisma migrate deploy` sends each file as one query string.
        "Prisma": lambda url, n: sql(url, next((HERE / "prisma").glob(f"{n}_*.sql")).read_text()),
    }


def past_deadlocks(migrate: Callable[[str, int], object]) -> Callable[[str, int], object]:
    """PostgreSQL sometimes aborts a migration in a deadlock with the application. An operator would run it again."""

    def repeat(url: str, number: int) -> object:
        for _ in range(5):
            try:
                return migrate(url, number)
            except (SystemExit, psycopg.Error) as error:
                if "deadlock detected" not in str(error):
                    raise
        return migrate(url, number)

    return repeat


def measure(servers: list[str], name: str, migrate: Callable[[str, int], object], rows: int) -> Iterator[Measure]:
    sql(servers[0], f"CREATE DATABASE {name}")
    urls = [f"{server.rsplit('/', 1)[0]}/{name}" for server in servers]
    migrate(urls[0], 1)
    fill(urls[0], rows)
    with Application(urls, rows) as application:
        time.sleep(1)
        application.take_report()
        for number in range(2, 2 + len(MIGRATIONS)):
            began = time.monotonic()
            migrate(urls[0], number)
            seconds = time.monotonic() - began
            # A request that has waited for the migration ends after it.
            time.sleep(1)
            yield Measure(seconds, *application.take_report())
    if application.has_lost_writes():
        sys.exit(f"{name}: the rows at {urls[0]} are not those that the application wrote")
    sql(servers[0], f"DROP DATABASE {name}")


def faults(theirs: Measure, ours: Measure, judge_times: bool) -> Iterator[str]:
    for error, count in ours.errors.items():
        yield f"{count} requests fail: {error}"
    if judge_times and ours.longest_request >= REQUEST_SECONDS_MAX:
        yield "a request waits too long"
    if judge_times and ours.seconds > 3 * theirs.seconds + 2:
        yield "the migration takes too long"


def main() -> int:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--python", default=sys.executable, help="the interpreter that has Django and Alembic")
    parser.add_argument("--tools", nargs="+", choices=list(tools("")), default=list(tools("")))
    parser.add_argument("--rows", type=int, default=1_000_000)
    parser.add_argument("--no-times", action="store_true", help="for a busy machine or an unoptimised build")
    parser.add_argument("--port", type=int, default=16400, help="the first of 50 ports")
    options = parser.parse_args()
    found = 0
    with Postgres() as postgres, Meridian(options.port) as meridian:
        meridian.start(3)
        both = [postgres.start_quorum(options.port + 40)], meridian.urls
        row("tool", "migration", "PostgreSQL, s", "Meridian", "PostgreSQL, longest request, ms", "Meridian")
        for tool in options.tools:
            migrate = tools(options.python)[tool]
            runs = zip(both, (past_deadlocks(migrate), migrate), strict=True)
            measures = [list(measure(urls, tool.lower(), run, options.rows)) for urls, run in runs]
            for migration, theirs, ours in zip(MIGRATIONS, *measures, strict=True):
                waits = (f"{each.longest_request * 1000:,.0f}" for each in (theirs, ours))
                row(tool, migration, f"{theirs.seconds:.1f}", f"{ours.seconds:.1f}", *waits)
                for fault in faults(theirs, ours, not options.no_times):
                    print(f"{tool}, {migration}: {fault}", flush=True)
                    found += 1
    print(f"{found} faults")
    return 1 if found else 0


if __name__ == "__main__":
    sys.exit(main())
