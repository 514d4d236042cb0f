"""A process that owns a cluster's servers and its folder, and removes both when the tests end in any way.

The tests' process can be killed before it cleans up. The keeper notices that, and lives in a session of its own, which
Ctrl-C does not reach. Requests and answers are lines of JSON.
"""

import json
import os
import select
import signal
import subprocess
import sys
import tempfile
import threading
from collections.abc import Iterator, Sequence
from contextlib import suppress
from pathlib import Path


class Keeper:
    """The tests' handle of the process."""

    def __init__(self, variables: dict[str, str]) -> None:
        self._lock = threading.Lock()
        self._process = subprocess.Popen(
            [sys.executable, "-I", __file__, str(os.getpid())],
            env=variables, stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True, start_new_session=True,
        )

    def _ask(self, verb: str, name: str, command: Sequence[str] = ()) -> object:
        assert self._process.stdin and self._process.stdout
        with self._lock:
            print(json.dumps([verb, name, command]), file=self._process.stdin, flush=True)
            answer = self._process.stdout.readline()
        if not answer:
            raise RuntimeError("the keeper of Meridian's processes has ended")
        return json.loads(answer)

    def start(self, name: str, command: Sequence[str]) -> None:
        """Starts a server in the keeper's folder, unless one of this name runs."""
        self._ask("start", name, command)

    def kill(self, name: str) -> None:
        self._ask("kill", name)

    def is_running(self, name: str) -> bool:
        return bool(self._ask("poll", name))

    def log(self, name: str) -> str:
        return str(self._ask("log", name))

    def close(self) -> None:
        if self._process.returncode is None:
            self._process.communicate("\n")


def requests(parent: int) -> Iterator[tuple[str, str, list[str]]]:
    """Ends at an empty line, a signal, or the parent's death. A forked child of the parent may hold the pipe open."""
    signals = []
    for number in (signal.SIGINT, signal.SIGTERM, signal.SIGHUP):
        signal.signal(number, lambda received, _: signals.append(received))
    # Without a buffer, `select` sees every request that has not been read.
    with open(sys.stdin.fileno(), "rb", buffering=0) as pipe:
        while not signals and os.getppid() == parent:
            if select.select([pipe], [], [], 0.2)[0]:
                if not (line := pipe.readline().strip()):
                    return
                yield json.loads(line)


def serve(parent: int, folder: Path) -> None:
    servers: dict[str, subprocess.Popen[bytes]] = {}

    def is_running(name: str) -> bool:
        return name in servers and servers[name].poll() is None

    def kill(name: str) -> None:
        servers[name].kill()
        servers[name].wait()

    try:
        for verb, name, command in requests(parent):
            log = folder / f"{name}.log"
            if verb == "start" and not is_running(name):
                with log.open("a") as output:
                    servers[name] = subprocess.Popen(
                        command, cwd=folder, stdin=subprocess.DEVNULL, stdout=output, stderr=output
                    )
            elif verb == "kill":
                kill(name)
            print(json.dumps(log.read_text(errors="replace") if verb == "log" else is_running(name)), flush=True)
    finally:
        for name in servers:
            kill(name)


if __name__ == "__main__":
    with suppress(BrokenPipeError), tempfile.TemporaryDirectory(prefix="meridian-") as own_folder:
        serve(int(sys.argv[1]), Path(own_folder))
