#!/usr/bin/env python3
"""The share of running servers' processor time that more cores would not spread: serial_share.py SECONDS PID...

Run it beside a load. It samples the processes with perf, and needs a build with symbols. The sync's system call is
given apart, because a batch pays for it and not a commit.
"""

import collections
import re
import subprocess
import sys
import tempfile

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


def main() -> None:
    if len(sys.argv) < 3:
        sys.exit(__doc__)
    seconds, pids = sys.argv[1], ",".join(sys.argv[2:])
    with tempfile.TemporaryDirectory() as folder:
        data = f"{folder}/perf.data"
        record = ["perf", "record", "-q", "-e", "cpu-clock", "-F", "199", "--call-graph", "dwarf,32768"]
        # Recording by process would take a buffer for each thread on each core.
        subprocess.run([*record, "-a", "-o", data, "--", "sleep", seconds], check=True)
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


if __name__ == "__main__":
    main()
