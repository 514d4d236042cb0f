"""Waits for a condition on a cluster whose nodes come and go."""

import time
from collections.abc import Callable
from contextlib import suppress

PATIENCE_SECONDS = 120


class Refused(Exception):
    """A statement or a command has failed."""


def holds_within(seconds: float, condition: Callable[[], object]) -> bool:
    """An error counts as false."""
    end = time.monotonic() + seconds
    while time.monotonic() < end:
        with suppress(OSError, Refused):
            if condition():
                return True
        time.sleep(0.3)
    return False


def await_that(what: str, condition: Callable[[], object]) -> None:
    if not holds_within(PATIENCE_SECONDS, condition) and not condition():
        raise Refused(f"not within {PATIENCE_SECONDS} s: {what}")
