#!/usr/bin/python3
"""The share of the servers' processor time that more cores would not spread.

Three nodes with four turns each run pgbench's simple-update, with 64 clients on 16 shards. The sync's system call is
given apart, because a batch pays for it and not a commit. Needs perf, and Debian's python3-psycopg and python3-psutil.
MERIDIAN_BIN chooses the binary, which must have symbols.
"""

import collections
import os
import re
import subprocess
import sys
import tempfile
from concurrent.futures import ThreadPoolExecutor

from servers.group import load_pgbench, pgbench, sql
from servers.meridian import Meridian

SECONDS = 5
PORT = 16700
SYNC = "the sync's system call"
PARALLEL = "parallel"

# A sample counts for the first part whose pattern its thread or its stack matches.
PARTS = [
    (SYNC, r"(?s)f(data)?sync.*DBImpl::WriteImpl"),
    ("writes of the log and the data engine", r"DBImpl::WriteImpl"),
    ("the queue of log writes", r"^log-writer|log_queue::LogQueue|turn::Turns>?::(append|written|next_write)"),
    ("contended locks, of any scope", r"Raw(Mutex|RwLock)>?::(un)?lock\w*_slow"),
    ("beats and streams", r"^(housekeeping|replication)"),
]


def report(pids: str) -> None:
    with tempfile.TemporaryDirectory() as folder:
        data = f"{folder}/perf.data"
        record = ["perf", "record", "-q", "-e", "cpu-clock", "-F", "199", "--call-graph", "dwarf,32768"]
        # Recording by process would take a buffer for each thread on each core.
        subprocess.run([*record, "-a", "-o", data, "--", "sleep", str(SECONDS)], check=True)
        script = ["perf", "script", "--no-inline", "-F", "comm,ip,sym", "--pid", pids, "-i", data]
        text = subprocess.run(script, check=True, capture_output=True, text=True).stdout
    samples = [sample.strip() for sample in text.split("\n\n") if sample.strip()]
    if not samples:
        sys.exit("perf took no sample: are the servers under load?")
    counts = collections.Counter(
        next((part for part, pattern in PARTS if re.search(pattern, sample)), PARALLEL) for sample in samples
    )
    for part, _ in PARTS:
        print(f"{100 * counts[part] / len(samples):5.1f} %  {part}")
    serial = len(samples) - counts[PARALLEL] - counts[SYNC]
    print(f"{100 * serial / len(samples):5.1f} %  serial without the sync, of {len(samples)} samples")


def main() -> None:
    os.environ["MERIDIAN_TURNS"] = "4"
    with Meridian(PORT) as meridian, ThreadPoolExecutor() as pool:
        meridian.start(3)
        url = meridian.urls[0]
        load_pgbench(url)
        sql(url, "SELECT meridian.split_at('pgbench_accounts', n * 500000 / 16) FROM generate_series(1, 15) n")
        meridian.lead_at_first_node()
        pgbench([url], 64, SECONDS, "-b", "simple-update")
        load = pool.submit(pgbench, [url], 64, SECONDS + 3, "-b", "simple-update")
        report(",".join(str(meridian.processes[f"node{node}"].pid) for node in range(3)))
        load.result()


if __name__ == "__main__":
    main()
