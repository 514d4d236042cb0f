"""Runs jobs side by side. Each lane is a process, so that it counts only its own processor time."""

import multiprocessing
import signal
from collections.abc import Callable, Generator, Sequence
from contextlib import suppress
from multiprocessing.connection import Connection, wait
from typing import TypeVar

Job = TypeVar("Job")
Result = TypeVar("Result")


def leave(number: int, _frame: object) -> None:
    """A second signal must not interrupt the removal of a cluster."""
    for ending in (signal.SIGINT, signal.SIGTERM):
        signal.signal(ending, lambda *_: None)
    raise SystemExit(128 + number)


def in_lanes(
    jobs: Sequence[Job], lanes: Sequence[Callable[[Job], Result]]
) -> Generator[tuple[Job, Result], None, None]:
    """Each job goes to the next free lane. Results come as their jobs end, and a lane that dies ends them all."""

    def serve(lane: Callable[[Job], Result], pipe: Connection) -> None:
        for ending in (signal.SIGINT, signal.SIGTERM):
            signal.signal(ending, leave)
        # The fork has copied the parent's ends, which would hide that the parent is gone.
        for parents_end in free:
            parents_end.close()
        with suppress(EOFError, BrokenPipeError):
            while True:
                pipe.send(lane(jobs[pipe.recv()]))

    processes = []
    free: list[Connection] = []
    busy: dict[Connection, int] = {}
    waiting = list(reversed(range(len(jobs))))
    try:
        for lane in lanes:
            ours, theirs = multiprocessing.Pipe()
            free.append(ours)
            process = multiprocessing.get_context("fork").Process(target=serve, args=(lane, theirs))
            process.start()
            processes.append(process)
            theirs.close()
        while waiting or busy:
            while waiting and free:
                busy[pipe := free.pop(0)] = waiting.pop()
                pipe.send(busy[pipe])
            ready = wait(list(busy))
            for pipe in [pipe for pipe in busy if pipe in ready]:
                try:
                    result = pipe.recv()
                except EOFError:
                    raise ChildProcessError("a lane has died") from None
                free.append(pipe)
                yield jobs[busy.pop(pipe)], result
    finally:
        for process in processes:
            process.terminate()
        # A job can swallow the signal's exception, and its lane then ends at the closed pipe.
        for pipe in [*free, *busy]:
            pipe.close()
        for process in processes:
            process.join()
