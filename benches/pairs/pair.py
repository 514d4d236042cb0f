"""The part that both systems share: ports, processes and the delay between the sites."""

import abc
import contextlib
import subprocess
import sys
import time
from collections.abc import Callable
from pathlib import Path
from typing import Any

import psutil
import psycopg

ROUND_TRIP = 0.040
NAMES = ("east", "west", "arbiter")
ARBITER = 2
# Each site has one port of each kind. Other sites reach it at the port + FAR, through the relay.
SQL, CONTROL, OTHER, FAR = 0, 3, 6, 10


def until(what: str, condition: Callable[[], object], seconds: float = 120) -> None:
    end = time.monotonic() + seconds
    while time.monotonic() < end:
        with contextlib.suppress(psycopg.Error, OSError):
            if condition():
                return
        time.sleep(0.1)
    raise TimeoutError(f"not within {seconds} s: {what}")


def run(*command: str) -> str:
    done = subprocess.run(command, capture_output=True, text=True, check=False)
    if done.returncode != 0:
        raise RuntimeError(f"{' '.join(command)}: {done.stderr}")
    return done.stdout


class Pair(abc.ABC):
    database: str

    def __init__(self, folder: Path, port: int) -> None:
        self.folder, self.port = folder, port
        self.primary = 0
        self.processes: dict[str, psutil.Popen] = {}
        routes = [f"{near + FAR}:{near}" for near in range(port, port + OTHER)]
        self.spawn("relay", sys.executable, str(Path(__file__).with_name("relay.py")), str(ROUND_TRIP / 2), *routes)

    @property
    def standby(self) -> int:
        return 1 - self.primary

    def at(self, kind: int, site: int) -> str:
        return f"127.0.0.1:{self.port + kind + site}"

    def far(self, kind: int, site: int) -> str:
        return self.at(kind + FAR, site)

    def url(self, *sites: int) -> str:
        hosts = ",".join(self.at(SQL, site) for site in sites)
        return f"postgresql://root@{hosts}/{self.database}?connect_timeout=2"

    def sql(self, site: int, statement: str) -> Any:
        with psycopg.connect(self.url(site), autocommit=True) as db:
            cursor = db.execute(statement)
            return cursor.fetchall()[0][0] if cursor.description else None

    def spawn(self, name: str, *command: str, **options: Any) -> None:
        with open(self.folder / f"{name}.log", "ab") as log:
            self.processes[name] = psutil.Popen(command, stdout=log, stderr=log, cwd=self.folder, **options)

    def family(self, name: str) -> list[psutil.Process]:
        return [self.processes[name]]

    def kill(self, name: str) -> None:
        for process in self.family(name):
            with contextlib.suppress(psutil.NoSuchProcess):
                process.kill()
        self.processes.pop(name).wait()

    def close(self) -> None:
        for name in list(self.processes):
            self.kill(name)

    @abc.abstractmethod
    def start_primary(self) -> None: ...

    @abc.abstractmethod
    def start_standby(self) -> None: ...

    @abc.abstractmethod
    def set_synchronous(self, on: bool) -> None:
        """Returns once the mode is in force."""

    @abc.abstractmethod
    def switch(self) -> None: ...
