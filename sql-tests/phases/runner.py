"""Runs phases side by side, and prints their progress. A failure stops no other phase."""

import itertools
import os
import re
import signal
import subprocess
import time
from collections.abc import Sequence
from contextlib import suppress
from pathlib import Path

from passes import Passes
from phase import SHARED, SPARE, Phase

# These lie above the ports of the Rust tests, and below those that the system gives to outgoing connections.
FIRST_PORT, PORTS = 24000, 200
RUNNING_MAX = 12
PROGRESS_SECONDS = 30
STOP_SECONDS = 15
FAILURE_LINES = 80


def clock(seconds: float) -> str:
    return f"{int(seconds) // 60}:{int(seconds) % 60:02}"


class Run:
    """A phase that has started. It has a process group of its own, so that all of it can be ended."""

    def __init__(self, phase: Phase, port: int, log: Path) -> None:
        self.phase, self.port, self.log = phase, port, log
        self.began, self.seconds, self.processor_seconds = time.monotonic(), 0.0, 0.0
        self.is_late = False
        priority = ["nice", "-n", "19"] if phase.cores == SPARE else []
        with log.open("w") as output:
            self.process = subprocess.Popen(
                [*priority, "bash", "-ec", f"port={port}; {phase.command}"],
                cwd=phase.folder, env={**os.environ, **phase.variables},
                stdin=subprocess.DEVNULL, stdout=output, stderr=output, preexec_fn=os.setpgrp,
            )

    def has_ended(self) -> bool:
        pid, status, usage = os.wait4(self.process.pid, os.WNOHANG)
        self.seconds = time.monotonic() - self.began
        if pid:
            self.process.returncode = os.waitstatus_to_exitcode(status)
            self.processor_seconds = usage.ru_utime + usage.ru_stime
        elif self.seconds > self.phase.seconds_max:
            self.end_late()
        return bool(pid)

    def end_late(self) -> None:
        """An interrupt comes first, so that a drill can end its servers."""
        if not self.is_late:
            self.is_late = True
            self.send(signal.SIGINT)
        elif self.seconds > self.phase.seconds_max + STOP_SECONDS:
            self.send(signal.SIGKILL)

    def send(self, number: int) -> None:
        with suppress(ProcessLookupError):
            os.killpg(self.process.pid, number)

    def find(self, pattern: str) -> list[str]:
        return re.findall(pattern, self.log.read_text(errors="replace"), re.MULTILINE)

    @property
    def tests_passed(self) -> int:
        return sum(map(int, self.find(r"^test result: \w+\. (\d+) passed")))

    @property
    def skips(self) -> list[str]:
        return sorted(set(self.find(r"^skipped: .*")))

    @property
    def has_passed(self) -> bool:
        # A clone without the files of other projects beside it may always skip those.
        if self.is_late or (self.skips and "MERIDIAN_NO_SKIPS" in os.environ and SHARED.is_dir()):
            return False
        return self.process.returncode == 0 and (self.tests_passed > 0 or not self.phase.counts_tests)

    def progress(self) -> str:
        total, done = self.find(r"^running (\d+) test"), self.find(r"^test .* \.\.\. ")
        return f"{self.phase.name} ({f'{len(done)} of {total[0]}' if total else clock(self.seconds)})"

    def __str__(self) -> str:
        tests = f", {self.tests_passed} passed" if self.phase.counts_tests else ""
        late = ", over its time limit" if self.is_late else ""
        return f"{self.phase.name}{tests}{late} ({clock(self.seconds)}, processor {clock(self.processor_seconds)})"


def startable(ready: Sequence[Phase], running: Sequence[Phase], cores: int) -> Phase | None:
    """The first of the ready phases that fits beside the running ones."""
    busy, spare = sum(phase.cores for phase in running), sum(phase.cores == SPARE for phase in running)

    def fits(phase: Phase) -> bool:
        return spare < cores if phase.cores == SPARE else busy == 0 or round(busy + phase.cores, 2) <= cores

    return next(filter(fits, ready), None) if len(running) < RUNNING_MAX else None


class Runner:
    def __init__(self, phases: Sequence[Phase], passes: Passes, cores: int) -> None:
        assert len({phase.slug for phase in phases}) == len(phases), "each phase has a name of its own"
        self.phases, self.passes, self.cores = phases, passes, cores
        # The keys are those of the start, so a file that is edited during the run does not count as tested.
        self.keys = {phase.name: passes.key(phase) for phase in phases}
        self.passed = {phase.name for phase in phases if passes.has(phase, self.keys[phase.name])}
        # A phase that another one waits for goes first. The others keep their order.
        awaited = {name for phase in phases for name in phase.after}
        self.waiting = [phase for phase in phases if phase.name not in self.passed]
        self.waiting.sort(key=lambda phase: phase.name not in awaited)
        self.running: list[Run] = []
        self.ended: list[Run] = []
        self.began = self.last_said = time.monotonic()

    def say(self, text: str) -> None:
        self.last_said = time.monotonic()
        done = len(self.phases) - len(self.waiting) - len(self.running)
        print(f"[{clock(self.last_said - self.began):>5} {done:>2}/{len(self.phases)}] {text}", flush=True)

    def start_next(self) -> bool:
        ready = [phase for phase in self.waiting if self.passed.issuperset(phase.after)]
        phase = startable(ready, [run.phase for run in self.running], self.cores)
        if phase:
            taken = {run.port for run in self.running}
            port = next(port for port in itertools.count(FIRST_PORT, PORTS) if port not in taken)
            self.waiting.remove(phase)
            self.passes.forget(phase)
            self.running.append(Run(phase, port, self.passes.folder / f"{phase.slug}.log"))
        return phase is not None

    def end(self, run: Run) -> None:
        # A server that the phase has left behind would hold the next phase's ports.
        run.send(signal.SIGKILL)
        self.running.remove(run)
        self.ended.append(run)
        self.say(f"ok {run}" if run.has_passed else f"FAILED {run}: see {run.log}")
        for skip in run.skips:
            self.say(f"   {skip}")
        if run.has_passed:
            self.passed.add(run.phase.name)
            if not run.skips:
                self.passes.remember(run.phase, self.keys[run.phase.name])

    def stop(self) -> None:
        """Drills get time to end their servers."""
        for run in self.running:
            run.send(signal.SIGINT)
        for run in self.running:
            with suppress(subprocess.TimeoutExpired):
                run.process.wait(STOP_SECONDS)
            run.send(signal.SIGKILL)

    def run(self) -> bool:
        """Whether all phases have passed."""
        if self.passed:
            self.say(f"{len(self.passed)} phases have passed before with the same inputs; AGAIN=1 runs them too")
        try:
            while self.start_next() or self.running:
                time.sleep(0.05)
                for run in [run for run in self.running if run.has_ended()]:
                    self.end(run)
                if time.monotonic() - self.last_said > PROGRESS_SECONDS:
                    self.say("running " + ", ".join(run.progress() for run in self.running))
        finally:
            self.stop()
        return self.report()

    def report_times(self) -> None:
        """A phase's processor time lacks the servers that it has not waited for, such as PostgreSQL."""
        print("==  began    wall  processor  tier    phase")
        for run in sorted(self.ended, key=lambda run: -run.processor_seconds):
            began, wall, processor = map(clock, (run.began - self.began, run.seconds, run.processor_seconds))
            print(f"{began:>9} {wall:>7} {processor:>10}  {run.phase.tier:<7} {run.phase.name}")
        wall, processor = clock(time.monotonic() - self.began), clock(sum(run.processor_seconds for run in self.ended))
        print(f"{wall:>17} {processor:>10}  in all, on {self.cores} cores")

    def report(self) -> bool:
        self.report_times()
        for run in self.ended:
            for note in run.find(r"^note: .*") if run.has_passed else []:
                print(f"== {run.phase.name}: {note}")
        for skip in sorted({skip for run in self.ended for skip in run.skips}):
            print(f"== {skip}")
        for run in sorted(self.ended, key=lambda run: not run.phase.is_advisory):
            if not run.has_passed:
                print(f"== {run.phase.name} has failed{', which is only reported' if run.phase.is_advisory else ''}")
                print(*run.find(r"^(?!test .* ok$).+")[-FAILURE_LINES:], f"== its whole log: {run.log}", sep="\n")
        for phase in self.waiting:
            print(f"== {phase.name} has not run, since it needs {', '.join(phase.after)}")
        failed = [phase.name for phase in self.phases if phase.name not in self.passed and not phase.is_advisory]
        tests = sum(run.tests_passed for run in self.ended)
        self.say(f"FAILED: {', '.join(failed)}" if failed else f"ok: {tests} tests passed in {len(self.ended)} phases")
        return not failed
