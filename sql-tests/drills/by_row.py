"""by_row.py SLT URL FILE...: runs SQL test files with their tables REGIONAL BY ROW, and expects the recorded answers.

The database at URL has regions. Each CREATE TABLE of a file gets the locality, unless the table cannot have one.
Records that show plans or Meridian's own tables may differ. So may those in by_row.known, which says why.
"""

import hashlib
import re
import subprocess
import sys
import tempfile
from pathlib import Path

LOCALITY = " LOCALITY REGIONAL BY ROW"
KNOWN = Path(__file__).with_suffix(".known")

# Strings, quoted names and comments are single tokens, so that their parentheses and semicolons do not count.
TOKEN = re.compile(r"""'(?:[^']|'')*'|"[^"]*"|(\$\w*\$).*?\1|--[^\n]*|\w+|\S""", re.DOTALL)
# A locality may follow the list of columns, or that of PARTITION BY.
PLAIN_TABLE = re.compile(r"CREATE TABLE (IF NOT EXISTS )?\S+( \. \S+)? \( .*\)$", re.DOTALL | re.IGNORECASE)
OTHER_KIND = re.compile(r"\) (INHERITS|INTERLEAVE|AS|WITH)\b|\b(LOCALITY|pg_temp)\b", re.IGNORECASE)
RECORD = re.compile(r"^((?:statement|query)\b[^\n]*\n)(.*?)(?=\n----|\n\n|\n?\Z)", re.DOTALL | re.MULTILINE)
SHOWS_LAYOUT = re.compile(r"\bEXPLAIN\b|\bmeridian\.|\bctid\b", re.IGNORECASE)

CLEAN = r"""
SELECT format('DROP SCHEMA IF EXISTS %I CASCADE', nspname) FROM pg_namespace
WHERE nspname NOT LIKE 'pg\_%' AND nspname NOT IN ('information_schema', 'meridian') \gexec
SELECT format('DROP EXTENSION %I', extname) FROM pg_extension WHERE extname NOT IN ('plpgsql', 'meridian') \gexec
CREATE SCHEMA public;
GRANT USAGE ON SCHEMA public TO PUBLIC;
"""


def with_localities(sql: str) -> str:
    """The statements with a locality after each plain CREATE TABLE. Line numbers stay."""
    tokens = [token for token in TOKEN.finditer(sql) if not token[0].startswith("--")]
    statements: list[list[re.Match[str]]] = [[]]
    for token in tokens:
        if token[0] == ";":
            statements.append([])
        else:
            statements[-1].append(token)
    for statement in reversed(statements):
        text = " ".join(token[0] for token in statement)
        if PLAIN_TABLE.match(text) and not OTHER_KIND.search(text):
            sql = sql[: statement[-1].end()] + LOCALITY + sql[statement[-1].end() :]
    return sql


def differences(slt: str, url: str, file: Path, folder: Path) -> tuple[int, dict[str, str]]:
    """Runs one file. Returns the number of its regional tables, and each failure by a name that outlives edits."""
    text = RECORD.sub(lambda record: record[1] + with_localities(record[2]), file.read_text())
    changed = folder / file.name
    changed.write_text(text)
    run = subprocess.run([slt, "run", url, changed], capture_output=True, text=True, check=False)
    subprocess.run(["psql", "-Xq", url], input=CLEAN, capture_output=True, text=True, check=True)
    parts = re.split(rf"^at {re.escape(str(changed))}:(\d+)\n", run.stdout, flags=re.MULTILINE)
    if run.returncode != 0 and len(parts) == 1:
        sys.exit(f"{file} did not run: {run.stdout}{run.stderr}")
    lines = text.splitlines(keepends=True)
    failures = {}
    for report, line in zip(parts[:-1:2], parts[1::2], strict=True):
        record = RECORD.search("".join(lines[int(line) - 1 :]))
        sql = record[2] if record else line
        if not SHOWS_LAYOUT.search(sql):
            failures[f"{file.name} {hashlib.sha256(sql.encode()).hexdigest()[:8]}"] = f"line {line}: {report.strip()}"
    return text.count(LOCALITY), failures


def main() -> int:
    slt, url, *files = sys.argv[1:]
    known = {" ".join(line.split()[:2]) for line in KNOWN.read_text().splitlines()}
    tables, wrong = 0, 0
    with tempfile.TemporaryDirectory() as folder:
        for file in files:
            count, failures = differences(slt, url, Path(file), Path(folder))
            tables += count
            for name in sorted(failures.keys() - known):
                print(f"DIFFERS {name}, {failures[name]}\n", flush=True)
                wrong += 1
    print(f"{len(files)} files with {tables} tables REGIONAL BY ROW: {wrong} records differ")
    return int(wrong > 0 or tables == 0)


if __name__ == "__main__":
    sys.exit(main())
