"""A group of processes that begin and end together, and the clients that all benchmarks use."""

import contextlib
import re
import shutil
import signal
import subprocess
import tempfile
from pathlib import Path
from typing import Any, Self

import psutil
import psycopg
from pairs.pair import run


class Group:
    def __init__(self) -> None:
        self.folder = Path(tempfile.mkdtemp(prefix="meridian-bench-"))
        self.processes: dict[str, psutil.Popen] = {}

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *_: object) -> None:
        self.end(*self.processes)
        shutil.rmtree(self.folder)

    def spawn(self, name: str, *command: str, **options: Any) -> None:
        with open(self.folder / f"{name}.log", "ab") as log:
            self.processes[name] = psutil.Popen(command, stdout=log, stderr=log, cwd=self.folder, **options)

    def end(self, *names: str) -> None:
        """PostgreSQL and Pgpool-II get SIGQUIT, so that they end their children and free their shared memory."""
        processes = [self.processes.pop(name) for name in names]
        for process in processes:
            process.send_signal(signal.SIGQUIT if process.name() in ("postgres", "pgpool") else signal.SIGKILL)
        for process in processes:
            process.wait()

    def processor_seconds(self) -> float:
        """Includes the children, living or ended."""
        total = 0.0
        for parent in self.processes.values():
            for process in [parent, *parent.children(recursive=True)]:
                with contextlib.suppress(psutil.NoSuchProcess):
                    total += sum(process.cpu_times()[:4])
        return total


def sql(url: str, *statements: str) -> Any:
    """Runs each statement in a transaction of its own, and returns the first value of the last one."""
    with psycopg.connect(url, autocommit=True) as db:
        cursor = [db.execute(statement) for statement in statements][-1]
        row = cursor.fetchone() if cursor.description else None
        return row[0] if row else None


def figure(pattern: str, report: str) -> float:
    found = re.search(pattern, report)
    if not found:
        raise RuntimeError(f"the report lacks '{pattern}': {report}")
    return float(found[1])


def load_pgbench(url: str, scale: int = 5) -> None:
    run("pgbench", "-i", "-s", str(scale), url)


def pgbench(urls: list[str], clients: int, seconds: int, *flags: str) -> float:
    """Transactions a second of clients that are dealt out to the URLs."""
    runs = []
    for number, url in enumerate(urls[:clients]):
        share = len(range(number, clients, len(urls)))
        command = ["pgbench", "-n", "-Mprepared", "--max-tries=100", f"-c{share}", f"-j{1 + (len(urls) == 1)}"]
        runs.append(subprocess.Popen([*command, f"-T{seconds}", *flags, url], stdout=subprocess.PIPE, text=True))
    reports = [client.communicate()[0] for client in runs]
    if any(client.returncode for client in runs):
        raise RuntimeError(f"pgbench has failed: {reports}")
    return sum(figure(r"tps = ([\d.]+)", report) for report in reports)


def quantile(values: list[float], share: float) -> float:
    return sorted(values)[int(share * (len(values) - 1))]


def row(*cells: object) -> None:
    print("|", " | ".join(map(str, cells)), "|", flush=True)
