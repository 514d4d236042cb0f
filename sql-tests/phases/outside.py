"""Runs cases of faults that lie beside the clone. docs/internals/checking.md says how they are judged."""

import argparse
import os
import re
import shutil
import signal
import subprocess
import sys
import tempfile
import time
from collections.abc import Mapping, Sequence
from contextlib import closing, suppress
from enum import Enum, auto
from functools import cache
from pathlib import Path

import cases
from cases import GROUPS, MENDED, OPERATING, RELEASES, REPORTS, WAITING, WRONG, WRONG_18, Case
from phase import ROOT

PG_PORT, HTTP_PORT = os.environ.get("PG_PORT", "23532"), os.environ.get("HTTP_PORT", "23180")
CLIENT = {"PGHOST": "127.0.0.1", "PGPORT": PG_PORT, "PGUSER": "root", "PGDATABASE": "defaultdb"}
ROLES = {"committed": "default_transaction_isolation = 'read committed'", "of_18": "postgres_version = 18"}
IMPORTS_FROM_18 = "1330-import-widens-createrole"

START_SECONDS, STOP_SECONDS = 120, 30
# The folders' own runners end a case within a minute.
RUNNER_SECONDS = 180
OPERATING_SECONDS = 1800
# A case that fails after so long has hung, and may have left statements, jobs or settings behind.
HANG_SECONDS = 15


class Outcome(Enum):
    PASSES = auto()
    FAILS = auto()
    NO_RESULT = auto()


def execute(command: Sequence[str | Path], variables: Mapping[str, str], seconds: int) -> tuple[int | None, str]:
    """The exit status, which is `None` after the time limit, and the output. Ends all that the command has started."""
    with tempfile.TemporaryFile("w+", errors="replace") as output:
        process = subprocess.Popen(
            command, cwd=ROOT, env={**os.environ, **variables},
            stdin=subprocess.DEVNULL, stdout=output, stderr=output, preexec_fn=os.setpgrp,
        )
        try:
            status = process.wait(seconds)
        except subprocess.TimeoutExpired:
            status = None
        finally:
            with suppress(ProcessLookupError):
                os.killpg(process.pid, signal.SIGKILL)
            process.wait()
        output.seek(0)
        return status, output.read().strip()


@cache
def python_with_psycopg() -> str:
    folder = Path(os.environ.get("XDG_CACHE_HOME") or Path.home() / ".cache", "meridian/psycopg")
    python = folder / "bin/python"
    if not python.exists() or subprocess.call([python, "-c", "import psycopg"], stderr=subprocess.DEVNULL):
        subprocess.check_call([sys.executable, "-m", "venv", "--clear", folder])
        subprocess.check_call([folder / "bin/pip", "install", "--quiet", "psycopg[binary]"])
    return str(python)


class Cluster:
    """A demo cluster that starts when a case needs it. After `close`, the next case gets a new one."""

    def __init__(self, binary: Path) -> None:
        self.binary = binary
        self.server: subprocess.Popen[bytes] | None = None

    def start(self) -> None:
        self.folder, self.roles = Path(tempfile.mkdtemp()), {"root"}
        log, ports = self.folder / "log", ["--pg-port", PG_PORT, "--http-port", HTTP_PORT]
        with log.open("w") as output:
            command = [str(self.binary), "demo", "--data", str(self.folder / "cluster"), *ports]
            self.server = subprocess.Popen(command, stdin=subprocess.DEVNULL, stdout=output, stderr=output)
        end = time.monotonic() + START_SECONDS
        while not re.search(r"^ready:", log.read_text(errors="replace"), re.MULTILINE):
            if self.has_ended() or time.monotonic() > end:
                sys.exit(f"the cluster has not started:\n{self.last_words()}")
            time.sleep(0.1)

    def admit(self, role: str) -> None:
        if self.server is None:
            self.start()
        if role not in self.roles:
            statements = f"CREATE ROLE {role} SUPERUSER LOGIN; ALTER ROLE {role} SET {ROLES[role]}"
            subprocess.check_call(["psql", "-Xqc", statements], env=os.environ | CLIENT, timeout=RUNNER_SECONDS)
            self.roles.add(role)

    def has_ended(self) -> bool:
        return self.server is not None and self.server.poll() is not None

    def last_words(self) -> str:
        return "\n".join((self.folder / "log").read_text(errors="replace").splitlines()[-5:])

    def close(self) -> None:
        if self.server is not None:
            self.server.terminate()
            with suppress(subprocess.TimeoutExpired):
                self.server.wait(STOP_SECONDS)
            self.server.kill()
            self.server.wait()
            self.server = None
            shutil.rmtree(self.folder)


def run_on_cluster(case: Case, cluster: Cluster) -> tuple[Outcome, str]:
    role = "of_18" if case.kind == WRONG_18 else "committed" if case.is_read_committed else "root"
    cluster.admit(role)
    if case.kind == REPORTS:
        arguments, variables = [case.name], {**CLIENT, "PYTHON": python_with_psycopg()}
    else:
        arguments, variables = [CLIENT["PGHOST"], PG_PORT, role, CLIENT["PGDATABASE"], case.name], {"SHOW": "1"}
    status, output = execute([case.path.with_name("run"), *arguments], variables, RUNNER_SECONDS)
    if cluster.has_ended():
        return Outcome.FAILS, f"the cluster has ended:\n{cluster.last_words()}"
    match status, re.findall(rf"^(ok|differs|fails) {re.escape(case.name)}(?::|$)", output, re.MULTILINE):
        case 0, ["ok"]:
            return Outcome.PASSES, output
        case 1, ["differs" | "fails"]:
            return Outcome.FAILS, output
    return Outcome.NO_RESULT, f"{output}\nexit status {status}"


def run_operating(case: Case, binary: Path) -> tuple[Outcome, str]:
    """The case's exit status is its result, and a failure must say why."""
    # Without its libraries a case would end as if it had found its fault.
    subprocess.check_call([case.path.parents[2] / "open/tools/pyenv", "-c", "import psycopg"])
    command: list[str | Path] = [case.path]
    if case.name == IMPORTS_FROM_18:
        command[:0] = ["sql-tests/beside-18", "sh", "-c", 'PG_BIN=$POSTGRES_BIN exec "$0"']
    status, output = execute(command, {"MERIDIAN_BIN": str(binary)}, OPERATING_SECONDS)
    print(output)
    if status == 0:
        return Outcome.PASSES, ""
    return Outcome.FAILS if status == 1 and output else Outcome.NO_RESULT, f"exit status {status}"


def judge(case: Case, outcome: Outcome) -> tuple[bool, str]:
    """`true` if the outcome is acceptable, and the words that introduce the case's name."""
    if outcome is Outcome.NO_RESULT:
        return False, "gives no result:"
    if case.is_unsteady:
        return True, "ok" if outcome is Outcome.PASSES else "note: fails, but is unsteady:"
    if case.waits_for is None:
        return (True, "ok") if outcome is Outcome.PASSES else (False, "fails:")
    if outcome is Outcome.FAILS:
        return True, "waits"
    if case.kind in (WRONG, WRONG_18):
        return False, "passes now; take it from .ci/waiting:"
    # The sessions of a program race, so one pass may be luck.
    return True, "note: has passed; if it always does, take it from .ci/waiting:"


def run(chosen: Sequence[Case], binary: Path) -> list[str]:
    """Returns a line for each case whose outcome is not acceptable."""
    faults = []
    with closing(Cluster(binary)) as cluster:
        for case in chosen:
            began = time.monotonic()
            outcome, output = run_operating(case, binary) if case.kind == OPERATING else run_on_cluster(case, cluster)
            seconds = time.monotonic() - began
            is_acceptable, words = judge(case, outcome)
            print(f"{words} {case.name} ({seconds:.1f} s)")
            if not is_acceptable:
                print(output)
                faults.append(f"{words} {case.name}")
            if outcome is not Outcome.PASSES and (not is_acceptable or seconds > HANG_SECONDS or cluster.has_ended()):
                cluster.close()
    return faults


def main() -> int:
    parser = argparse.ArgumentParser(prog=".ci/outside", description=__doc__)
    parser.add_argument("binary", type=Path)
    parser.add_argument("shared", type=Path, help="the folder that has `faults`")
    parser.add_argument("choices", nargs="*", default=[MENDED, WAITING], metavar="choice",
                        help=f"a case's name or number, or a group: {', '.join(GROUPS)}; by default the first two")
    parser.add_argument("--lists", type=Path, default=ROOT / ".ci", help="the folder of `waiting` and the other lists")
    options = parser.parse_args()
    folder = options.shared.resolve() / "faults"
    if not folder.is_dir():
        sys.exit(f"skipped: there is no folder {folder}; {cases.ORIGIN}")
    if missing := [release for release in RELEASES if not (folder / release).is_dir()]:
        sys.exit(f"there is no folder {folder / missing[0]}")
    signal.signal(signal.SIGTERM, signal.default_int_handler)
    known, faults, count = list(cases.find(folder, options.lists)), [], 0
    # Each choice has a cluster of its own, since open cases leave things behind that would break others.
    for choice in options.choices:
        chosen = [case for case in known if choice in (case.group, case.name, case.name.split("-")[0])]
        if not chosen and choice not in GROUPS:
            sys.exit(f"there is no case {choice}")
        faults += run(chosen, options.binary.resolve())
        count += len(chosen)
    print(*faults, f"{count - len(faults)} of {count} cases are as expected", sep="\n")
    return int(bool(faults))


if __name__ == "__main__":
    sys.exit(main())
