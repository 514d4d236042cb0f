"""The demo cluster of one run."""

import os
import re
import subprocess
import threading
import time
from collections.abc import Mapping, Sequence
from functools import cache
from pathlib import Path

ROOT = Path(__file__).resolve().parents[2]
START_SECONDS = 180


@cache
def binary() -> Path:
    return Path(subprocess.check_output([ROOT / "deploy/binary"], text=True).strip()).absolute()


@cache
def has_variants() -> bool:
    """False for a release."""
    return subprocess.run([binary(), "--crossings", os.devnull, "version"], capture_output=True).returncode == 0


class Cluster:
    """Node N serves SQL at `port + N`, and HTTP at `port + 10 + N`."""

    def __init__(self, folder: Path, port: int, flags: Sequence[str], variables: Mapping[str, str]) -> None:
        self.folder, self.log, self.variables = folder, folder / "log", variables
        ports = ["--pg-port", str(port + 1), "--http-port", str(port + 11)]
        self.command = [str(binary()), "demo", "--data", str(folder / "data"), *ports, *flags]
        self.process: subprocess.Popen[bytes] | None = None
        # The relay's threads restart the cluster, and may do so while the run closes it.
        self.lock, self.is_closed = threading.Lock(), False

    @property
    def is_running(self) -> bool:
        return self.process is not None and self.process.poll() is None

    def start(self) -> None:
        printed = self.folder / "out"
        with self.lock:
            if self.is_closed:
                raise OSError("the run has ended")
            with printed.open("w") as out, self.log.open("a") as log:
                self.process = subprocess.Popen(
                    self.command, stdin=subprocess.DEVNULL, stdout=out, stderr=log, env={**os.environ, **self.variables}
                )
        deadline = time.monotonic() + START_SECONDS
        while not re.search(r"^ready", printed.read_text(), re.MULTILINE):
            if not self.is_running or time.monotonic() > deadline:
                raise OSError(f"the cluster does not start:\n{self.log.read_text(errors='replace')[-2000:]}")
            time.sleep(0.05)

    def kill(self) -> None:
        if self.process:
            self.process.kill()
            self.process.wait()

    def close(self) -> None:
        """Kills it for good. A statement that is under way then loses its node, and must not start another."""
        with self.lock:
            self.is_closed = True
            self.kill()

    def panics(self) -> dict[str, str]:
        """The message of a panic in each source file."""
        return dict(re.findall(r"' panicked at ([^:\n]+):(.*\n.*)", self.log.read_text(errors="replace")))
