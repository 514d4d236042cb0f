"""A phase is one command that passes or fails."""

import os
import re
from collections.abc import Mapping, Sequence
from dataclasses import dataclass, field
from pathlib import Path

ROOT = Path(__file__).resolve().parents[2]
SHARED = ROOT.parent / "shared"
TARGET = (ROOT / os.environ.get("CARGO_TARGET_DIR", "target")).resolve()

# The tiers: `make test` runs the first, `make test-all` the first two, and CI these three.
QUICK, FULL, CI = TIERS = ("quick", "full", "ci")
# The tier of `make drills`, which runs on the release build. It has what CI has no time for.
DRILLS = "drills"

# The `cores` of a phase that has no time limits. It fills the others' gaps, at the lowest priority.
SPARE = 0.0
# The `cores` of a phase with tight time limits.
ALL_CORES = float("inf")

# The time limits of phases. Spare work gets only the gaps, and may last until the others have ended.
MINUTES_MAX, SPARE_MINUTES_MAX, DRILL_MINUTES_MAX = 35, 65, 120


@dataclass(frozen=True)
class Phase:
    name: str
    tier: str
    # A line for bash. `$port` is the first of 200 ports that no other running phase has.
    command: str
    # The cores that it keeps busy on average. Phases run side by side while their sum fits the machine.
    cores: float
    # The built files that it runs.
    programs: Sequence[Path] = ()
    # Git's pathspecs of the files that it reads. With `None`, a pass says nothing about the next run.
    reads: Sequence[str] | None = None
    # The phases that must pass before it starts.
    after: Sequence[str] = ()
    folder: Path = ROOT
    variables: Mapping[str, str] = field(default_factory=dict)
    # It runs Rust's test harness, which passes also if a filter leaves no test.
    counts_tests: bool = False
    # A failure is shown, but does not fail the run.
    is_advisory: bool = False
    # A time limit instead of that of its tier.
    minutes_max: float | None = None

    @property
    def seconds_max(self) -> float:
        if self.minutes_max:
            return 60 * self.minutes_max
        if self.tier == DRILLS:
            return 60 * DRILL_MINUTES_MAX
        return 60 * (SPARE_MINUTES_MAX if self.cores == SPARE else MINUTES_MAX)

    @property
    def slug(self) -> str:
        return re.sub(r"\W+", "-", self.name).strip("-")
