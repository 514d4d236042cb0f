"""What runs under variants: SQL files, isolation specs and generators, each by its usual runner."""

import hashlib
import os
import re
import subprocess
from collections import Counter
from collections.abc import Iterator, Mapping, Sequence
from contextlib import closing
from dataclasses import dataclass, field
from pathlib import Path
from typing import NamedTuple

import rules
from cluster import ROOT, binary
from deal import Deal, variant_of
from relay import Relay
from stage import ENTRANCES
from wire import INTERNAL_ERROR, Session

FOLDERS = {".slt": ROOT / "sql-tests/sql", ".spec": ROOT / "sql-tests/isolation"}
GRAMMARS = ("queries", "routines", "variables", "families", "ddl", "large", "thresholds")
# The arguments of sql-tests/differential.
GENERATORS = {
    "statements": "300 {seed} 1",
    "cache": "cache 2000 {seed}",
    **{f"scripts:{grammar}": f"scripts {{seed}} 1 {grammar}" for grammar in GRAMMARS},
}
RUN_SECONDS = 3600
# The name of a failure that belongs to no record.
WHOLE = "whole"
# What `slt` reports for a lost connection, after which it runs no further record.
NO_CONNECTION = "?????: "
RECORD = re.compile(r"^(?:statement|query)\b[^\n]*\n(.*?)(?=\n----|\n\n|\n?\Z)", re.DOTALL | re.MULTILINE)


def digest(text: str) -> str:
    return hashlib.sha256(" ".join(text.split()).encode(errors="surrogateescape")).hexdigest()[:8]


def url(port: int) -> str:
    return f"host=127.0.0.1 port={port} user=root dbname=defaultdb"


def output_of(command: Sequence[str | Path], variables: Mapping[str, str]) -> tuple[bool, str]:
    """Whether it has passed, and what it has printed."""
    environment = {**os.environ, **variables}
    with subprocess.Popen(command, env=environment, stdout=subprocess.PIPE, stderr=subprocess.STDOUT) as runner:
        try:
            output = runner.communicate(timeout=RUN_SECONDS)[0]
        except subprocess.TimeoutExpired:
            return False, f"it has not ended within {RUN_SECONDS} s"
        finally:
            # A generator that is killed leaves its PostgreSQL on the port that the next one needs.
            runner.terminate()
    return runner.returncode == 0, output.decode(errors="replace")


@dataclass
class Outcome:
    records: int = 0
    left_out: Counter[str] = field(default_factory=Counter)
    # The reports of the failures, by a name that outlives edits elsewhere in the file.
    failures: dict[str, str] = field(default_factory=dict)
    # The names of the records that were judged. With `None`, all were.
    judged: set[str] | None = None


class Subject:
    name = ""
    # The text in which variants can look ahead.
    script = ""

    def why_unfit(self, item: str) -> str | None:
        return None

    def run(self, deal: Deal, relay: Relay, port: int) -> Outcome:
        raise NotImplementedError


class Record(NamedTuple):
    # The digest of its SQL. Later records with the same SQL have a number behind it.
    name: str
    sql: str


def records(script: str) -> Iterator[tuple[int, Record]]:
    """Each record with its first line."""
    seen, line, at = Counter[str](), 1, 0
    for match in RECORD.finditer(script):
        line, at = line + script.count("\n", at, match.start()), match.start()
        seen[name := digest(match[1])] += 1
        yield line, Record(name if seen[name] == 1 else f"{name}.{seen[name]}", match[1])


def differs_only_in_order(report: str) -> bool:
    lines = report.partition("[Diff] (-expected|+actual)\n")[2].splitlines()
    expected, actual = (sorted(line[1:].split() for line in lines if line.startswith(sign)) for sign in "-+")
    return bool(expected) and expected == actual


def differs_only_in_wording(report: str) -> bool:
    return bool(re.match(r".*\n\t\(regex\) (?!XX)(\w{5}): .*\nbut got error:\n\t\(sqlstate \1\)", report))


def is_right_anyway(deal: Deal, sql: str, report: str) -> bool:
    may_reorder = bool(rules.REORDERS & deal.marks) and not rules.is_sorted(sql)
    may_reword = bool(rules.REWORDS & deal.marks)
    return (may_reorder and differs_only_in_order(report)) or (may_reword and differs_only_in_wording(report))


class SqlFile(Subject):
    def __init__(self, path: Path) -> None:
        self.path, self.script = path, path.read_text(errors="replace")
        self.is_own = path.parent == FOLDERS[".slt"]
        self.name = path.name if self.is_own else str(path)

    def why_unfit(self, item: str) -> str | None:
        return rules.why_not_in_file(item, self.script)

    def run(self, deal: Deal, relay: Relay, port: int) -> Outcome:
        # Under `auto`, timing would decide which answers come from the cache. Variants see only query strings, and
        # a recorded deal must not depend on the route that CI deals.
        command = [str(binary().with_name("slt")), "run", f"{url(port)} options='-c result_cache=on'", str(self.path)]
        has_passed, output = output_of(command, {"MERIDIAN_ROUTE": "simple"})
        place = re.escape(str(self.path))
        found = re.findall(rf"^MERIDIAN_ROUTE=simple: (.*?)\nat {place}:(\d+)$", output, re.DOTALL | re.MULTILINE)
        reports = {int(line): report for report, line in found}
        judged: set[str] = set()
        outcome, own_rules = Outcome(judged=judged), rules.Rules(deal)
        for line, record in records(self.script):
            outcome.records += 1
            own_rules.learn(record.sql)
            report, reason = reports.pop(line, ""), own_rules.why_not_judged(record.sql)
            if reason and INTERNAL_ERROR not in report and NO_CONNECTION not in report:
                outcome.left_out[reason] += 1
                continue
            judged.add(record.name)
            if report and not is_right_anyway(deal, record.sql, report):
                outcome.failures[record.name] = f"line {line}: {report}"
        if reports or not (has_passed or found):
            outcome.failures[WHOLE] = output
        return outcome


class Spec(Subject):
    def __init__(self, path: Path) -> None:
        self.path, self.script = path, path.read_text()
        self.name = path.name if path.parent == FOLDERS[".spec"] else str(path)

    def why_unfit(self, item: str) -> str | None:
        if variant_of(item) in ("stored", "migrated") or item in ("aged:restart", "aged:retention"):
            return "its sessions are always in transactions"
        return rules.why_not_in_file(item, self.script)

    def run(self, deal: Deal, relay: Relay, port: int) -> Outcome:
        urls = ";".join(url(port + entrance) for entrance in ENTRANCES)
        # Some specs ask for weaker levels. Here all run at the strongest, once each node has heard of it.
        for entrance in ENTRANCES:
            with closing(Session.of_root(port + entrance)) as root:
                root.require("SET CLUSTER SETTING isolation.weakest = 'serializable'")
        outcome = Outcome()
        for variables in ({}, {"HIDDEN_RETRIES": "1"}):
            has_passed, output = output_of([binary().with_name("slt"), "specs", urls, self.path], variables)
            counted = re.search(r" WRONG of (\d+)", output)
            outcome.records += int(counted[1]) if counted else 0
            if not has_passed or not counted:
                outcome.failures[WHOLE] = output
        return outcome


class Generator(Subject):
    def __init__(self, name: str) -> None:
        self.name = name

    def why_unfit(self, item: str) -> str | None:
        return "its sessions cannot be made again" if item == "aged:restart" else None

    def run(self, deal: Deal, relay: Relay, port: int) -> Outcome:
        command = [str(ROOT / "sql-tests/differential"), *GENERATORS[self.name].format(seed=deal.seed).split()]
        ports = {"MERIDIAN_PORT": str(port), "POSTGRES_PORT": str(port + 9)}
        has_passed, output = output_of(command, {**ports, "RUNNING_LOG": str(relay.cluster.log)})
        outcome = Outcome(records=relay.statements)
        for report in re.split(r"^(?=-- seed \d+, statement |\w+, seed \d+, )", output, flags=re.MULTILINE)[1:]:
            outcome.failures[digest(report.partition("\n")[0])] = report
        if not has_passed and not outcome.failures:
            outcome.failures[WHOLE] = output
        return outcome


def named(word: str) -> list[Subject]:
    """A generator, a file's name or path, or one of the groups `files`, `specs`, `scripts` and `generators`."""
    if word in ("files", "specs"):
        suffix = ".slt" if word == "files" else ".spec"
        return [subject for path in sorted(FOLDERS[suffix].glob(f"*{suffix}")) for subject in named(path.name)]
    if generators := [name for name in GENERATORS if word in (name, name.partition(":")[0], "generators")]:
        return [Generator(name) for name in generators]
    path = Path(word).absolute() if "/" in word else FOLDERS.get(Path(word).suffix, ROOT) / word
    if not path.is_file():
        return []
    return [Spec(path) if path.suffix == ".spec" else SqlFile(path)]
