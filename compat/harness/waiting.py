"""Waits for what must happen. Times are in seconds."""

import os
import time
from collections.abc import Callable
from typing import TypeVar

from harness.client import ApiError

IS_EMULATED = "LITEK8S_IN_VM" in os.environ
# A hang guard, for a machine that is busy with other things too.
TIMEOUT = 900 if IS_EMULATED else 240
# Every attempt takes processor time from what it waits for.
INTERVAL = 2 if IS_EMULATED else 0.2
T = TypeVar("T")


def expect(holds: object, otherwise: object) -> None:
    if not holds:
        raise AssertionError(otherwise)


def eventually(what: str, attempt: Callable[[], T], timeout: int = TIMEOUT, interval: float = INTERVAL) -> T:
    """Repeats `attempt` until it raises nothing."""
    deadline = time.monotonic() + timeout
    while True:
        try:
            return attempt()
        except (ApiError, AssertionError, LookupError, OSError) as error:
            if time.monotonic() > deadline:
                raise AssertionError(f"waited {timeout} s for {what}: {type(error).__name__}: {error}") from error
        time.sleep(interval)


def wait_for(what: str, find: Callable[[], T | None], timeout: int = TIMEOUT, interval: float = 0.1) -> T:
    """Repeats `find` until its result is true, and returns that. An exception ends the wait."""
    deadline = time.monotonic() + timeout
    while not (found := find()):
        if time.monotonic() > deadline:
            raise TimeoutError(f"waited {timeout} s for {what}")
        time.sleep(interval)
    return found
