"""The one list of phases, which start in this order. Each kind begins with its longest, so short ones fill the end."""

import os
import shlex
import subprocess
from collections.abc import Iterator, Mapping, Sequence
from dataclasses import replace
from pathlib import Path
from typing import NamedTuple

import cases
from cargo import Target
from phase import ALL_CORES, CI, DRILLS, FULL, QUICK, ROOT, SHARED, SPARE, Phase

EVERYTHING = (".",)
SCRIPTS = ("benches", "deploy", "sql-tests", "tools", ":!*.rs", ":!sql-tests/phases")
# The programs that drills expect beside the server. `make drills` names them too.
CLIENTS = ("bank", "differential", "slt", "withdraw")


class Part(NamedTuple):
    """The tests of a program whose names contain `pattern`. An empty one takes all that no other part has."""

    pattern: str
    tier: str
    cores: float
    threads: int = 2
    # With more than one, each commit's CI runs only its share of the tests, so that a cold machine keeps the budget.
    turns: int = 1


# A program that is not listed runs whole in the quick tier, so no test can be left out.
UNLISTED = [Part("", QUICK, 1)]
PARTS = {
    "sql-tests/tests": [Part("faults::", FULL, 1.2, threads=3, turns=3), Part("", QUICK, 1, threads=3)],
    "session/tests": UNLISTED,
    "sim-planted/tests": [Part("", FULL, SPARE, turns=8)],
    "sim-nodes/tests": [Part("", FULL, SPARE, turns=3), Part("without_faults_everything_succeeds", QUICK, SPARE)],
    "sim/tests": [Part("", FULL, SPARE, turns=3)],
}
# The other programs read only their own folder and `deploy`.
READ_EVERYTHING = {"cli/src", "sql-tests/tests"}


def dealt(program: Path, filters: list[str], turns: int) -> list[str]:
    """Narrows the filters to the tests whose turn it is. Without MERIDIAN_DEAL, all tests run."""
    deal = os.environ.get("MERIDIAN_DEAL")
    if turns == 1 or deal is None:
        return filters
    lines = subprocess.check_output([program, "--list", "--format=terse", *filters], text=True).splitlines()
    names = [line.removesuffix(": test") for line in lines]
    assert len(names) >= turns, f"{program} has too few tests for {turns} turns"
    return ["--exact", *names[int(deal) % turns :: turns]]


def rust_tests(programs: Mapping[Target, Path], server: Path) -> Iterator[Phase]:
    order = [*PARTS, *(target.label for target in programs)]
    for target in sorted(programs, key=lambda target: order.index(target.label)):
        parts = PARTS.get(target.label, UNLISTED)
        rest = [f"--skip={part.pattern}" for part in parts if part.pattern]
        for part in parts:
            filters = dealt(programs[target], [part.pattern] if part.pattern else rest, part.turns)
            yield Phase(
                f"{target.label} {part.pattern}".rstrip(" :"),
                part.tier,
                shlex.join([str(programs[target]), f"--test-threads={part.threads}", *filters]),
                part.cores,
                programs=[programs[target], *([server] if target.folder.name == "sql-tests" else [])],
                reads=EVERYTHING if target.label in READ_EVERYTHING else [str(target.folder), "deploy"],
                folder=target.folder,
                variables=target.variables,
                counts_tests=True,
            )


def needing(folder: str, phase: Phase) -> Phase:
    """Without this folder of `SHARED`, the phase only says that it was skipped."""
    if (SHARED / folder).is_dir():
        return phase
    note = f"skipped: {phase.name}, since ../shared/{folder} is absent; {cases.ORIGIN}"
    return Phase(phase.name, phase.tier, shlex.join(["echo", note]), SPARE)


def outside(name: str, tier: str, choice: str, cores: float, server: Path) -> Phase:
    command = f'PG_PORT=$port HTTP_PORT=$((port + 100)) .ci/outside "$MERIDIAN_BIN" ../shared {choice}'
    reads = [".ci", "sql-tests/phases/cases.py", "sql-tests/phases/outside.py", "deploy", "docs/operate/production.md"]
    return needing("faults", Phase(name, tier, command, cores, programs=[server, SHARED / "faults"], reads=reads))


def machines(name: str, earlier: str, server: Path) -> Phase:
    """The drill on emulated machines, with a package of the server. `earlier` is its further argument."""
    package = '"$(deploy/debian/build "$MERIDIAN_BIN")"'
    command = f"sql-tests/drills/machines ../shared {package} {earlier}"
    programs = [server, SHARED / "guests"]
    return needing("guests", Phase(name, DRILLS, command, ALL_CORES, programs=programs, reads=[*SCRIPTS, "docs"]))


def engines(name: str, part: str, server: Path) -> Phase:
    """A part of the drill that runs real container engines on an emulated machine."""
    command = f"sql-tests/drills/engines ../shared {part}"
    programs, reads = [server, SHARED / "guests"], [*SCRIPTS, "docs/operate/kubernetes.md"]
    return needing("guests", Phase(name, DRILLS, command, ALL_CORES, programs=programs, reads=reads))


def scripts(server: Path) -> Iterator[Phase]:
    """A check is left to `make drills` unless it says `in_ci`."""

    def check(name: str, command: str, cores: float, pages: Sequence[str] = (), after: Sequence[str] = ()) -> Phase:
        return Phase(name, DRILLS, command, cores, programs=[server], reads=[*SCRIPTS, *pages], after=after)

    def drill(name: str, command: str, cores: float, pages: Sequence[str] = (), after: Sequence[str] = ()) -> Phase:
        return check(name, f"PORT=$port sql-tests/drills/{command}", cores, pages, after)

    def compare(name: str, arguments: str, cores: float, pages: Sequence[str] = ()) -> Phase:
        command = f"POSTGRES_PORT=$port MERIDIAN_PORT=$((port + 1)) sql-tests/differential {arguments}"
        return replace(check(name, command, cores, pages), programs=[server, server.with_name("differential")])

    def in_ci(phase: Phase) -> Phase:
        return replace(phase, tier=CI)

    def beside_18(phase: Phase) -> Phase:
        return replace(phase, command=f"sql-tests/beside-18 env {phase.command}")

    def vary(name: str, arguments: str) -> Phase:
        clients = [server.with_name(client) for client in ("slt", "differential")]
        return replace(check(name, f"sql-tests/variants/run --port $port {arguments}", 1), programs=[server, *clients])

    def simulate(name: str, tier: str, arguments: str) -> Phase:
        return Phase(name, tier, f'"$MERIDIAN_BIN" sim {arguments}', SPARE, programs=[server], reads=())

    yield Phase("the runner of phases", QUICK, "python3 -B -m unittest", 0.2, folder=ROOT / "sql-tests/phases")
    yield Phase("the runner of variants", QUICK, "python3 -B -m unittest discover -s sql-tests/variants", 0.2)
    own_tests = "PYTHONPATH=sql-tests/variants python3 -B -m unittest discover -s sql-tests/regression"
    yield Phase("the scorer of regression scripts", QUICK, own_tests, 0.2)
    yield Phase("the checker of paths", QUICK, "python3 -B -m unittest discover -s tools", 0.2)
    yield simulate("a few seeds", QUICK, "--seed 1 --count 5 --quiet")
    yield simulate("fixed seeds", FULL, "--seed 6 --count 45 --quiet")
    yield replace(simulate("new seeds", FULL, "--for 10s"), reads=None, cores=1)
    yield Phase("the manual's site and links", CI, "make docs", SPARE)
    command = 'PG_PORT=$port HTTP_PORT=$((port + 100)) ../shared/compat/check "$MERIDIAN_BIN"'
    earlier = Phase("earlier releases' data", CI, command, 0.8, programs=[server, SHARED / "compat"], reads=())
    yield needing("compat", earlier)
    yield outside("outside cases that wait", CI, cases.WAITING, 0.8, server)
    yield in_ci(vary("SQL files under their deals", '--turn "${MERIDIAN_DEAL:-0}"'))
    replay = "hunt --port $port --no-shrinking --replay sql-tests/hunt/plans"
    yield in_ci(drill("the hunt's plan for families", f"{replay}/families.json", 0.8))
    yield in_ci(drill("the hunt's plan for alterations", f"{replay}/alterations.json", 0.8))
    own_tests = "PYTHONPATH=benches:sql-tests/power /usr/bin/python3 -B -m unittest discover -s sql-tests/hunt"
    yield Phase("the hunt's own tests", CI, own_tests, 0.2)
    yield in_ci(drill("losses of power", "power --port $port --losses 3", 0.8))
    yield in_ci(drill("flipped bits", "bits 20000 3", 0.6))
    yield in_ci(drill("the oldest glibc", "glibc", 0.1))
    yield in_ci(drill("tutorial", "tutorial", 0.4, ["docs/start/tutorial.md"]))

    yield Phase("build of 0.5", DRILLS, "sql-tests/release-before", SPARE)
    yield drill("rolling upgrade", f"{replay}/upgrade.json", 0.8, after=["build of 0.5"])
    damaged = 'damaged "$(sql-tests/release-before)"'
    yield drill("what 0.5 has damaged", damaged, 0.6, ["docs/reference/differences.md"], after=["build of 0.5"])
    # The last release that knows no encryption must refuse an encrypted folder, and an encrypted backup.
    before = "sql-tests/release-before 86d919e"
    yield Phase("build of 0.3", DRILLS, before, SPARE)
    yield drill("encryption at rest", f'at_rest --services --before "$({before})"', 0.8, after=["build of 0.3"])
    keys = f'MERIDIAN_BEFORE="$({before})" PORT=$port sql-tests/drills/keys'
    yield check("key services", keys, ALL_CORES, after=["build of 0.3"])

    # A release cannot vary its thresholds, so these take the demo build.
    yield Phase("all variants", DRILLS, 'make variants A="--port $port"', 1, minutes_max=600)
    beyond = "small,nodes=1 remote,eager scripts:thresholds --seeds 1-3"
    yield Phase("random scripts beyond thresholds", DRILLS, f'make variants A="--port $port {beyond}"', 1)
    # Without the variant, a load that this machine can bear keeps to the first loop.
    large = "MERIDIAN_CORES=32 MERIDIAN_VARIANTS=plain,only=FILL_IN_ORDER"
    faults = f"{large} make t PROFILE=demo T='sql-tests/tests faults::' A=--test-threads=2"
    yield Phase("faults with 32 cores", DRILLS, faults, ALL_CORES, minutes_max=180)
    yield drill("the hunt's plan for operators", f"{replay}/operators.json", 0.8)
    yield drill("the hunt's long plan for alterations", f"{replay}/alterations-long.json", 0.8)
    yield drill("the hunt's plan for archives", f"{replay}/archives.json", 1)
    drivers = drill("five drivers under contention", "drivers", 1)
    yield replace(drivers, programs=[server, server.with_name("bank")])
    yield drill("packages", "dist", 0.8, ["docs/start/tutorial.md", "docs/develop/testing.md"])
    yield drill("the standby's page", "standby", 0.4, ["docs/operate/standby.md"])
    yield drill("losses of power without the log's syncs", "power --port $port --without-log-syncs", 0.8)
    yield drill("random migrations", f"{replay}/blocks.json", 0.6)
    yield drill("random interleavings", "interleavings --port $port 1 200", 0.5)
    yield drill("jobs and their neighbours", "rivals --port $port 1 30", 0.6)
    yield drill("recipes beside an open writer", f"{replay}/recipes.json", 0.4)
    yield drill("each region away", "absences $port", 0.8)
    yield drill("a region lost for good", "lost-region $port", 0.5)
    yield drill("the hunt's plan for streams", f"{replay}/streams.json", 0.8)
    yield drill("distributed joins", "joins", 1)
    yield drill("the page for production", "production", 0.4, ["docs"])
    yield drill("the audit log", "audit", 0.4)
    yield drill("the console's past", "history", 0.4)
    yield drill("priorities and limits", "priorities", 1)
    yield drill("the debug archive", "debug-zip", 0.4)
    yield drill("a new node", "scaling", 0.4, ["docs/operate/scaling.md"])
    yield drill("a shop on nine nodes", "tenants", 1, ["docs/operate/tenants.md"])
    examples = check("the manual's examples and limits", "PORT=$port sql-tests/manual/run", 1, EVERYTHING)
    yield replace(examples, programs=[server, server.with_name("withdraw")])
    yield drill("the cart's tutorial", "cart", 0.4, ["docs/start/tutorial-cart.md"])
    yield drill("the sources of time", "clocks", 0.4)
    yield drill("chrony's configuration", "chrony", 0.2)

    ports = "POSTGRES_PORT=$port MERIDIAN_PG_PORT=$((port + 1))"
    yield check("migration tools", f"{ports} sql-tests/migrations/run --short", 0.8)
    yield check("applications", "APPLICATIONS_PORT=$port sql-tests/applications/run dbmate sequel minion", 0.8)
    yield compare("rows and calls of random statements", "work 1000 1 --counts", 1, ["docs/internals/cliffs.md"])
    yield compare("every built-in object", "census", 1)
    yield beside_18(compare("every built-in object of 18", "census", 1))
    yield compare("each overload's behaviour", "functions", 1)
    yield compare("one privilege withheld", "privileges", 0.8)
    yield compare("every key word and option", "grammar", 1)
    yield compare("random statements of fixed seeds", "300 1 20", 0.8)
    yield compare("random statements from the cache", "cache 10000 1", 0.8)
    yield compare("random scripts of fixed seeds", "scripts 1 4", 0.8)
    yield vary("random statements in families", "wrapped:family statements --seeds 1-4")
    yield vary("cached statements and random scripts in families", "wrapped:family cache scripts")
    yield compare("errors, effects and locked rows", "evaluation 1 6", 0.8)
    yield compare("every setting by every route", "scripts 1 1 settings", 0.8)
    files = "instead_of.slt composites.slt time_zones.slt"
    yield compare("statements in other surroundings", f"surroundings 1 3 {files}", 0.8)
    yield compare("sqlsmith and random DDL", "fuzz 300 1 2", 0.8)
    yield compare("random dumps", "dumps 1 2", 0.8)
    yield compare("random imports", "imports 1 2", 0.6)
    yield compare("the catalogs' rows", "catalogs", 0.8)
    sample = "regression sql-tests/regression/sample | diff sql-tests/regression/sample/expected -"
    yield compare("a sample of regression scripts", sample, 0.4)
    # A new seed's finding is older than the change under test, and is for the next change to mend.
    yield replace(compare("random statements of new seeds", "60", 0.8), reads=None, is_advisory=True)
    # It draws its own ports, which may be another phase's.
    yield check("the layout's training load", 'tools/layout/train.py "$MERIDIAN_BIN" --seconds 2', ALL_CORES)

    # These have time limits, or need tools that CI does not install.
    yield drill("alerts", "alerts", ALL_CORES)
    yield drill("restarts behind a balancer", "restarts", ALL_CORES)
    yield drill("the operator's pages", "manual", ALL_CORES, ["docs"])
    yield drill("the regions' tutorial", "regions", ALL_CORES, ["docs/start/tutorial-regions.md"])
    yield beside_18(drill("logins by LDAP and tokens", "logins", ALL_CORES))
    yield drill("a move from PostgreSQL and back", "postgres", ALL_CORES, ["docs/start/from-postgresql.md"])
    yield drill("a publisher that was set back", "set_back_publisher", ALL_CORES)
    yield drill("a stream read by psycopg2", "psycopg2", ALL_CORES)
    yield drill("a stream read by Debezium", "debezium", ALL_CORES)
    yield drill("parallel reads by Polars", "polars", ALL_CORES)
    yield drill("real embeddings", "embeddings", ALL_CORES, ["docs"])
    yield drill("backups in S3", "s3", ALL_CORES)
    yield drill("backups in Google Cloud Storage", "gs", ALL_CORES)
    yield drill("backups in Azure by a key", "azure key", ALL_CORES)
    yield drill("backups in Azure by a signature", "azure signature", ALL_CORES)
    for system in ("bookworm", "trixie", "bookworm libclang1-19", "trixie libclang1-19"):
        yield Phase(f"setup on a bare {system}", DRILLS, f"sql-tests/drills/bare-debian {system}", ALL_CORES)
    emulated = drill("SQL files and earlier releases' data on ARM", "arm", ALL_CORES)
    yield replace(emulated, programs=[server, server.with_name("slt")])
    yield drill("the image's trial database", "trial", ALL_CORES)
    yield drill("Compose", "compose", ALL_CORES)
    yield drill("Kubernetes", "kubernetes", ALL_CORES)
    yield drill("the Helm chart", "helm", ALL_CORES)
    from_manifest = 'helm "$(sql-tests/release-before)"'
    yield drill("the upgrade of 0.5's manifest", from_manifest, ALL_CORES, after=["build of 0.5"])
    yield engines("the image under Docker", "docker", server)
    yield engines("the chart under a kubelet", "kubelet", server)
    yield machines("three machines without a time daemon", "", server)
    released = '"$(dirname "$(sql-tests/release-before --release)")"/meridian_*.deb'
    yield machines("the package's upgrade on three machines", released, server)
    on_utc = drill("hypervisors' clocks on UTC", "hypervisors ../shared", ALL_CORES)
    yield needing("faults", replace(on_utc, programs=[server, SHARED / "faults"]))
    yield drill("the console in a browser", "console", ALL_CORES)


def phases(server: Path, programs: Mapping[Target, Path]) -> Iterator[Phase]:
    """All phases of all tiers. `programs` are the built Rust tests."""
    # Clippy often has only one crate to check, so at the end of a run it would leave a core idle.
    yield Phase("clippy", CI, "make clippy", SPARE)
    # Some cases have time limits. Early in a run there is spare work for the cores that they leave idle.
    yield outside("outside cases", CI, cases.MENDED, ALL_CORES, server)
    yield from rust_tests(programs, server)
    yield from scripts(server)
    yield outside("slow outside cases", DRILLS, cases.SLOW, ALL_CORES, server)
    if not (SHARED / "faults").is_dir():
        yield outside("operating cases", DRILLS, cases.OPERATING, ALL_CORES, server)
    # These draw their own ports, which may be another phase's.
    for case in cases.find(SHARED / "faults", ROOT / ".ci"):
        if case.group == cases.OPERATING:
            yield outside(f"operating {case.name}", DRILLS, case.name, ALL_CORES, server)
