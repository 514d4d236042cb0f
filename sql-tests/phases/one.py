"""`make t`: finds a test by its name, and builds only what that needs, on the incremental build."""

import os
import re
import subprocess
import sys
from collections.abc import Iterator, Sequence
from pathlib import Path

import cargo
import catalog
from cargo import Target
from phase import ROOT, TARGET
from runner import FIRST_PORT

# Simulations and tests with time limits are better run on the build of `make test`.
PROFILE = "demo" if os.environ.get("PROFILE") == "demo" else "dev"
SERVER = TARGET / ("debug" if PROFILE == "dev" else PROFILE) / "meridian"
TEST_FUNCTION = re.compile(r"#\[(?:tokio::)?test\b[^{]*?\bfn (\w+)")
# A macro that makes tests gets their names as words.
TEST_MACRO = re.compile(r"#\[(?:tokio::)?test\b[^{]*?\bfn \$")
MACRO_ARGUMENTS = re.compile(r"^\w+! ?[({](.*?)(?:\);|^})$", re.MULTILINE | re.DOTALL)


def test_names(target: Target) -> Iterator[str]:
    """A guess from the sources, since only a built program can list its tests."""
    for file in target.source.parent.rglob("*.rs"):
        text = file.read_text()
        if "test]" not in text and "test(" not in text:
            continue
        modules = [name for name in file.relative_to(target.source.parent).with_suffix("").parts if name != "mod"]
        if file == target.source and target.kind == "test":
            modules = []
        names = TEST_FUNCTION.findall(text)
        if TEST_MACRO.search(text):
            names += re.findall(r"\w+", " ".join(MACRO_ARGUMENTS.findall(text)))
        inner = ["tests"] if "mod tests {" in text else []
        yield from ("::".join([*modules, *inner, name]) for name in names)


def build_server(*others: str) -> None:
    cargo.build("the server", PROFILE, ["build", *cargo.WORKSPACE, *(f"--bin={b}" for b in ("meridian", *others))])
    os.environ["MERIDIAN_BIN"] = str(SERVER)


def run_rust_tests(targets: Sequence[Target], arguments: Sequence[str]) -> int:
    statuses = []
    for target in targets:
        if target.label == "sql-tests/tests":
            build_server()
        program = cargo.build(target.label, PROFILE, ["test", "--no-run", *target.selection])[target.source]
        # Unoptimised futures need more stack than a test's thread has by default.
        variables = {"RUST_MIN_STACK": str(64 << 20), **os.environ, **target.variables}
        if b": test" in subprocess.check_output([program, "--list", *arguments]):
            statuses.append(subprocess.call([program, *arguments], cwd=target.folder, env=variables))
    if not statuses:
        sys.exit(f"no test, SQL file, drill or phase matches '{' '.join(arguments)}'; CONTRIBUTING.md has examples")
    return int(any(statuses))


def run(name: str, arguments: Sequence[str]) -> int:
    if name.endswith((".slt", ".spec")) and arguments:
        build_server("slt")
        return subprocess.call([ROOT / "sql-tests/variants/run", *name.split(), *arguments])
    if name.endswith(".slt"):
        files = [Path(file) if "/" in file else ROOT / "sql-tests/sql" / file for file in name.split()]
        if missing := [file for file in files if not file.is_file()]:
            sys.exit(f"there is no file {missing[0]}")
        build_server("slt")
        return subprocess.call([SERVER.with_name("slt"), "demo", *files])
    drill = ROOT / "sql-tests/drills" / name.removeprefix("sql-tests/").removeprefix("drills/")
    if drill.is_file() and os.access(drill, os.X_OK):
        build_server("slt", "bank")
        return subprocess.call([drill, *arguments])
    if phase := next((phase for phase in catalog.phases(SERVER, {}) if name in (phase.name, phase.slug)), None):
        if SERVER in phase.programs:
            build_server(*catalog.CLIENTS)
        command = f'port={FIRST_PORT}; {phase.command} "$@"'
        return subprocess.call(["bash", "-ec", command, name, *arguments], cwd=phase.folder)
    targets = cargo.targets()
    label, *filters = name.split()
    if named := [target for target in targets if target.label == label]:
        return run_rust_tests(named, [*filters, *arguments])
    return run_rust_tests([t for t in targets if any(name in test for test in test_names(t))], [name, *arguments])
