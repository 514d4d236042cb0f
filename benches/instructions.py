#!/usr/bin/python3
"""The instructions that one node runs for statements by key, planning, PL/pgSQL and a row of COPY, by callgrind.

    instructions.py BINARY... [--profiles FOLDER]

The binaries must be of one profile, and without the code layout. Needs valgrind and pgbench.
Only the threads of SQL connections count: they also step the replica, and the others' work depends on timing.
COPY hands work to other threads, so all of them count for it.
"""

import argparse
import re
import shutil
import subprocess
import tempfile
import time
from pathlib import Path

PORT = 16900
URL = f"postgresql://root@127.0.0.1:{PORT + 1}/defaultdb"
PEER, TIME_MASTER = f"127.0.0.1:{PORT}", f"127.0.0.1:{PORT + 3}"
TRANSACTIONS, COPIED_ROWS = 1000, 50_000
REPORT = (
    "SELECT a.v, count(*) FROM t a JOIN t b ON b.k = a.v LEFT JOIN t c ON c.v = b.v WHERE a.k > :k AND b.v IN (1, 2) "
    "AND EXISTS (SELECT FROM t d WHERE d.k = a.k + 1) GROUP BY a.v ORDER BY 2 LIMIT 5"
)
# Each statement has its protocol. EXPLAIN in the simple one is parsed and planned each time, and runs nothing.
STATEMENTS = {
    "select by key": ("prepared", "SELECT v FROM t WHERE k = :k"),
    "update by key": ("prepared", "UPDATE t SET v = v + 1 WHERE k = :k"),
    "plan of a select by key": ("simple", "EXPLAIN (COSTS OFF) SELECT v FROM t WHERE k = :k"),
    "plan of a report": ("simple", f"EXPLAIN (COSTS OFF) {REPORT}"),
    "routine": ("prepared", "SELECT total(:k)"),
}
SCHEMA = """
CREATE TABLE t (k int PRIMARY KEY, v int); INSERT INTO t SELECT g, 0 FROM generate_series(1, 50) g;
CREATE FUNCTION total(id int) RETURNS text LANGUAGE plpgsql AS $$
DECLARE r t; amount numeric(9, 2) := 0; seen int[];
BEGIN
    SELECT * INTO r FROM t WHERE k = id;
    FOR i IN 1..20 LOOP
        amount := amount + i * r.k;
        IF i % 2 = 0 THEN seen := seen || i; END IF;
    END LOOP;
    RETURN amount || ' ' || cardinality(seen);
END $$"""


def call(*command: object) -> None:
    subprocess.run(list(map(str, command)), check=True, capture_output=True, timeout=300)


def spawn(command: list[str]) -> subprocess.Popen[bytes]:
    return subprocess.Popen(command, stdout=subprocess.DEVNULL, stderr=subprocess.DEVNULL)


def patiently(*command: object) -> None:
    """A node takes a while to start under valgrind."""
    for _ in range(120):
        try:
            return call(*command)
        except subprocess.CalledProcessError:
            time.sleep(1)
    raise SystemExit(f"no answer to {command}")


def instructions(profile: Path) -> int:
    found = re.search(r"^totals: (\d+)", profile.read_text(), re.MULTILINE)
    return int(found[1]) if found else 0


def count(pid: int, folder: Path, protocol: str, statement: str) -> list[Path]:
    """Returns the profiles of the threads that the connection has run on."""
    script = folder / "script.sql"
    script.write_text(f"\\set k random(1, 50)\n{statement}\n")
    pgbench = ("pgbench", "--no-vacuum", f"--protocol={protocol}", "--random-seed=1", "--file", script, URL)
    call(*pgbench, "--transactions", 200)
    earlier = set(folder.glob("profile.*"))
    call("callgrind_control", "--zero", pid)
    call(*pgbench, "--transactions", TRANSACTIONS)
    call("callgrind_control", "--dump", pid)
    profiles = set(folder.glob("profile.*")) - earlier
    return [one for one in profiles if "meridian_pgwire_server" in one.read_text()]


def count_copy(pid: int, folder: Path) -> int:
    """Returns the instructions of all threads for one COPY."""
    rows = folder / "rows.tsv"
    rows.write_text("".join(f"{k}\t{k % 97}\trow {k}\n" for k in range(COPIED_ROWS)))
    call("psql", URL, "-c", "CREATE TABLE copied (k int PRIMARY KEY, v int, name text)")
    earlier = set(folder.glob("profile.*"))
    call("callgrind_control", "--zero", pid)
    call("psql", URL, "-c", f"\\copy copied FROM '{rows}'")
    call("callgrind_control", "--dump", pid)
    return sum(map(instructions, set(folder.glob("profile.*")) - earlier))


def measure(binary: Path, folder: Path, profiles: Path | None) -> None:
    valgrind = ["valgrind", "--tool=callgrind", "--separate-threads=yes", "--instr-atstart=no", "--fair-sched=yes"]
    ports = [f"--{name}=127.0.0.1:{PORT + n}" for n, name in enumerate(("listen", "pg", "http"))]
    start = [str(binary), "start", "--insecure", f"--data={folder}/data"]
    start += [f"--join={PEER}", f"--time-masters={TIME_MASTER}"]
    command = [*valgrind, f"--callgrind-out-file={folder}/profile", *start, *ports]
    with spawn([str(binary), "time-master", "--listen", TIME_MASTER]) as master, spawn(command) as node:
        try:
            patiently(binary, "init", "--host", PEER)
            patiently("psql", URL, "-c", SCHEMA)
            call("callgrind_control", "--instr=on", node.pid)
            for name, (protocol, statement) in STATEMENTS.items():
                threads = count(node.pid, folder, protocol, statement)
                total = sum(map(instructions, threads))
                print(f"| {binary.name} | {name} | {total // TRANSACTIONS:,} |", flush=True)
                if profiles:
                    busiest = max(threads, key=instructions)
                    shutil.copy(busiest, profiles / f"{binary.name}.{name.replace(' ', '-')}")
            print(f"| {binary.name} | a row of COPY | {count_copy(node.pid, folder) // COPIED_ROWS:,} |", flush=True)
        finally:
            node.kill()
            master.kill()


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("binaries", nargs="+", type=Path)
    parser.add_argument("--profiles", type=Path, help="keeps the profiles there, for callgrind_annotate")
    options = parser.parse_args()
    print("| binary | statement | instructions |\n|---|---|---|")
    for binary in options.binaries:
        with tempfile.TemporaryDirectory() as folder:
            measure(binary.resolve(), Path(folder), options.profiles)


if __name__ == "__main__":
    main()
