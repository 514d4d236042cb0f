"""Makes the moves of operators in an order that the seed chooses. sql-tests/drills/operators runs this.

usage: run.py BINARY PORT [SEED [MOVES [NAME...]]]

After each move, each follower must equal its source or have said why not. Each backup must restore what its cluster
had. The status is 1 for a fault or a refusal, and the folder with the logs is then kept.
"""

import itertools
import shutil
import subprocess
import sys
import tempfile
from collections.abc import Iterator
from pathlib import Path

from clusters import Cluster, Refused
from moves import MOVES, keep_a_backup
from world import Fault, World


def drawn(world: World, names: list[str]) -> Iterator[str]:
    """Moves are drawn without replacement, so that a short run has many kinds."""
    while True:
        yield from world.random.sample(names, len(names))


def play(world: World, count: int, names: list[str]) -> None:
    world.begin()
    world.settle()
    keep_a_backup(world)
    for name in itertools.islice(drawn(world, names), count):
        print(name, flush=True)
        MOVES[name](world)
        keep_a_backup(world)
        world.check_backup(world.back_up(world.primary, world.scheduled), world.scheduled)
    for backup in world.backups:
        world.check_backup(backup, world.kept)
    print(f"{count} moves: all followers are equal, and {len(world.backups)} backups restore what their clusters had")


def main(binary: str, first_port: str, seed: str = "1", count: str = "7", *names: str) -> int:
    if unknown := set(names) - set(MOVES):
        sys.exit(f"no such move: {', '.join(unknown)}; there are {', '.join(MOVES)}")
    folder, port = Path(tempfile.mkdtemp(prefix="meridian-test-operators-")), int(first_port)
    address = f"127.0.0.1:{port + 29}"
    sizes = {"east": 3, "west": 1, "outside": 1}
    east, west, outside = (
        Cluster(binary, folder / name, size, port + 10 * n, address) for n, (name, size) in enumerate(sizes.items())
    )
    time_master = subprocess.Popen([binary, "time-master", "--listen", address], stdout=subprocess.DEVNULL)
    try:
        play(World(folder, int(seed), east, west, outside), int(count), list(names or MOVES))
    except (Fault, Refused) as error:
        print(f"seed {seed}: {type(error).__name__}: {error}\nthe logs are in {folder}")
        return 1
    finally:
        for cluster in east, west, outside:
            cluster.end()
        time_master.terminate()
        time_master.wait()
    shutil.rmtree(folder)
    return 0


if __name__ == "__main__":
    sys.exit(main(*sys.argv[1:]))
