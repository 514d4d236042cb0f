"""Meridian's own workloads, which judge what their clients have seen."""

import re
import subprocess
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager

from cluster import PATIENCE_SECONDS
from faults import PASSING, Fault
from servers.meridian import SQL
from world import World


@contextmanager
def running(world: World, database: str, names: list[str], seconds: int) -> Iterator[None]:
    """The history of `bank` must be strictly serializable, and the event must explain its errors."""
    cluster, history = world.cluster, str(world.folder / "bank.edn")
    urls = ",".join(f"postgresql://root@{cluster.at(SQL, node)}/{database}" for node in cluster.nodes)

    def run(check: str, *words: str) -> None:
        done = subprocess.run([cluster.binary, *words], capture_output=True, text=True, timeout=3 * PATIENCE_SECONDS)
        if done.returncode:
            raise Fault(check, (done.stdout + done.stderr)[-2000:])
        for code in re.findall(r"^errors (\S+):", done.stdout, re.MULTILINE) if check == "bank" else ():
            if not code.startswith(("connect", "timeout", *PASSING, *world.errors)):
                raise Fault(f"bank {code}", done.stdout[-2000:])

    def load(name: str) -> None:
        options = ["--url", urls, "--clients", "3", "--duration", f"{seconds}s"]
        run(name, "workload", "run", name, *options, *["--history", history] * (name == "bank"))

    for name in names:
        run(name, "workload", "init", name, "--url", urls)
    with ThreadPoolExecutor() as pool:
        loads = pool.map(load, names)
        yield
        list(loads)
    run("history", "check", history)
