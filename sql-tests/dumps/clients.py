"""Runs psql, and reads the text of pg_dump."""

import re
import subprocess
from pathlib import Path

# The entries of a dump by their headings.
Dump = dict[str, list[str]]
SECONDS_MAX = 900


def run(*command: str | Path) -> subprocess.CompletedProcess[str]:
    return subprocess.run(command, capture_output=True, encoding="utf-8", timeout=SECONDS_MAX, check=False)


class Session:
    """A psql that stays connected."""

    def __init__(self, database: str) -> None:
        pipe = subprocess.PIPE
        command = ["psql", "-Xq", "-o", "/dev/null", "-v", "VERBOSITY=verbose", database]
        self.psql = subprocess.Popen(command, stdin=pipe, stdout=pipe, stderr=subprocess.STDOUT, encoding="utf-8")

    def error_of(self, statement: str) -> str:
        """The SQLSTATE and message of the first error; empty without one."""
        assert self.psql.stdin and self.psql.stdout
        self.psql.stdin.write(f"{statement};\n\\echo @@\n")
        self.psql.stdin.flush()
        said = ""
        for line in self.psql.stdout:
            if line == "@@\n":
                return said.partition("ERROR:  ")[2].partition("\n")[0]
            said += line
        raise ConnectionError(f"{statement}: {said}")

    def close(self) -> None:
        self.psql.communicate()


def entries(text: str) -> Dump:
    """Leaves out what may differ: the order of entries, rows and default grants, the version, and the random key."""
    text = re.sub(r"(?m)^(\\(un)?restrict |SET default_table|-- PostgreSQL database dump).*\n", "", text)
    dump: Dump = {}
    for entry in re.split(r"(?m)^-- (?=Name: |Data for Name: )", text)[1:]:
        # PostgreSQL lays CASE out otherwise in the defaults of arguments and the conditions of triggers.
        if re.match(".*; Type: (FUNCTION|TRIGGER);", entry):
            entry = re.sub(r" ?\n *(?=CASE|WHEN|ELSE|END)", " ", entry)
        heading, *lines = (line for line in entry.split("\n") if line not in ("", "--"))
        is_set = heading.startswith("Data") or "Type: DEFAULT ACL;" in heading
        dump.setdefault(heading, []).extend(sorted(lines) if is_set else lines)
    return dump
