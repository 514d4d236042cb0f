"""Builds programs with cargo, always with the same features, so that no crate is compiled twice."""

import json
import os
import shutil
import subprocess
import sys
from collections.abc import Sequence
from pathlib import Path
from typing import NamedTuple

from phase import ROOT

CARGO = os.environ.get("CARGO") or shutil.which("cargo") or "cargo"
# As in the Makefile.
WORKSPACE = ["--workspace", "--exclude", "meridian-benches", "--features", "planted-bugs"]
# With the workspace, `--lib` would build every crate's unit tests. These packages ask for the same features.
BESIDE_ONE_CRATE = ["-p", "meridian", "-p", "meridian-sim-planted", "-p", "meridian-sql-tests"]


class Target(NamedTuple):
    """A target with tests."""

    package: str
    folder: Path
    kind: str
    name: str
    source: Path

    @property
    def label(self) -> str:
        return f"{self.folder.name}/{'tests' if self.kind == 'test' else 'src'}"

    @property
    def selection(self) -> list[str]:
        if self.kind == "lib":
            return [*BESIDE_ONE_CRATE, "-p", self.package, "--lib"]
        return [*WORKSPACE, f"--{self.kind}", self.name]

    @property
    def variables(self) -> dict[str, str]:
        """The surroundings that `cargo test` would give its tests."""
        return {"CARGO": CARGO, "CARGO_MANIFEST_DIR": str(self.folder)}


def targets() -> list[Target]:
    described = subprocess.check_output([CARGO, "metadata", "--no-deps", "--format-version", "1"], cwd=ROOT)
    return [
        Target(package["name"], Path(package["manifest_path"]).parent, own["kind"][0], own["name"],
               Path(own["src_path"]))
        for package in json.loads(described)["packages"]
        for own in package["targets"]
        if own["test"]
    ]


def build(title: str, profile: str, arguments: Sequence[str]) -> dict[Path, Path]:
    """Returns the test programs by their first source file. A failure ends the process."""
    options = ["--profile", profile, "--locked", "--message-format", "json-render-diagnostics"]
    wrapper = {"RUSTC_WRAPPER": str(ROOT / "sql-tests/rustc-for-tests")} if profile == "demo" else {}
    command = ["tools/phase", f"{profile} build of {title}", CARGO, *arguments, *options]
    built = subprocess.run(command, cwd=ROOT, env=os.environ | wrapper, stdout=subprocess.PIPE)
    if built.returncode:
        sys.exit(built.returncode)
    return {
        Path(message["target"]["src_path"]): Path(message["executable"])
        for message in map(json.loads, built.stdout.splitlines())
        if message.get("executable") and message["profile"]["test"]
    }


def build_all_tests() -> dict[Target, Path]:
    programs = build("the tests", "demo", ["build", *WORKSPACE, "--bins", "--tests"])
    return {target: programs[target.source] for target in targets()}
