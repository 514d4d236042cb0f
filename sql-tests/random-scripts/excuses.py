"""Reads a list of known differences, and reports the findings that it does not cover."""

import re
from collections.abc import Iterable
from pathlib import Path


def report(findings: Iterable[str], known: Path, version: str, is_whole_run: bool) -> int:
    """Returns the number of faults. In a whole run, a pattern that matches no finding is one too.

    The file has reasons, each followed by indented regular expressions. `@15` or `@18` limits one to that version.
    """
    lines = [line.strip() for line in known.read_text().splitlines() if line.startswith(" ")]
    patterns = [line for line in (line.removeprefix(f"@{version} ") for line in lines) if not line.startswith("@")]
    unused, faults, excused = set(patterns), 0, 0
    for finding in findings:
        if matching := {pattern for pattern in patterns if re.search(pattern, finding)}:
            unused -= matching
            excused += 1
        else:
            faults += 1
            print(finding, flush=True)
    for pattern in sorted(unused) if is_whole_run else []:
        faults += 1
        print(f"{known.name}: the pattern matches nothing: {pattern}")
    print(f"{excused} known differences, {faults} faults")
    return faults
