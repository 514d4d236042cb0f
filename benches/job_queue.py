#!/usr/bin/env python3
"""job_queue.py URL [JOBS]: what the next job costs after many have passed through a table, within `gc.ttl` and beyond it.

It shortens `gc.ttl` for the whole cluster, so run it on one that holds nothing else. Needs psycopg 3.
"""

import statistics
import sys
import time

import psycopg

BATCH = 50_000
SAMPLES = 300
ADD = "INSERT INTO job SELECT n, md5(n::text) FROM generate_series(%s::bigint, %s::bigint) n"
TAKE = "DELETE FROM job WHERE id = (SELECT id FROM job ORDER BY id LIMIT 1 FOR UPDATE SKIP LOCKED)"


class Queue:
    def __init__(self, url: str) -> None:
        self.db = psycopg.connect(url, autocommit=True)
        self.db.execute("CREATE TABLE job (id bigint PRIMARY KEY, payload text)")
        self.added = 0

    def add(self, jobs: int) -> None:
        self.db.execute(ADD, (self.added + 1, self.added + jobs))
        self.added += jobs

    def megabytes(self) -> float:
        return float(self.db.execute("SELECT sum(bytes) FROM meridian.shards").fetchall()[0][0]) / 1e6

    def report(self, when: str) -> None:
        self.add(SAMPLES)
        times = []
        for _ in range(SAMPLES):
            began = time.perf_counter()
            assert self.db.execute(TAKE).rowcount == 1
            times.append((time.perf_counter() - began) * 1000)
        print(f"{when}: median {statistics.median(times):.2f} ms, slowest {max(times):.0f} ms, {self.megabytes():.0f} MB", flush=True)


def main(url: str, jobs: str = "10000000") -> None:
    queue = Queue(url)
    queue.report("new")
    while queue.added < int(jobs):
        queue.add(BATCH)
        queue.db.execute("DELETE FROM job")
    queue.report(f"after {queue.added:,} jobs")
    queue.db.execute("SET CLUSTER SETTING gc.ttl = '10s'")
    waited = 0
    while waited < 600 and (waited < 20 or queue.megabytes() > 2):
        time.sleep(5)
        waited += 5
    queue.report(f"{waited} s after gc.ttl was shortened")


if __name__ == "__main__":
    main(*sys.argv[1:]) if 2 <= len(sys.argv) <= 3 else sys.exit(__doc__)
