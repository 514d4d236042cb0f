"""Random interleavings of two or three sessions, on three Meridian processes and on PostgreSQL.

The transactions use triggers, foreign keys, sequences, and locks of rows, tables and the advisory kind. In some rounds
they lose their row locks. The status is 1 after a fault, whose history is printed.
"""

import argparse
import sys

from play import Follower, Oracle, play
from servers.meridian import Meridian
from servers.postgres import Postgres


def main() -> int:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("seed", type=int, nargs="?", default=1)
    parser.add_argument("seeds", type=int, nargs="?", default=200)
    parser.add_argument("--port", type=int, default=16500, help="the first of 50 ports")
    options = parser.parse_args()
    compared = whole = failed = 0
    with Postgres() as postgres, Meridian(options.port) as cluster:
        cluster.start(3)
        oracle = Oracle([postgres.start(options.port + 40, "fsync=off", "deadlock_timeout=20ms")] * 3)
        meridian = Follower(cluster.urls)
        for seed in range(options.seed, options.seed + options.seeds):
            steps, is_whole, faults = play(seed, oracle, meridian)
            compared, whole, failed = compared + steps, whole + is_whole, failed + bool(faults)
            if faults:
                loss = ", with lost locks" if meridian.has_lost_locks else ""
                print(f"seed {seed}{loss}:", *faults, "history:", *meridian.sent, sep="\n    ", flush=True)
    print(f"{options.seeds} rounds: {compared} steps compared, {whole} rounds to their ends, {failed} with faults")
    return int(failed > 0)


if __name__ == "__main__":
    sys.exit(main())
