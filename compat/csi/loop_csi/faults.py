"""Runs a call with the fault that a test has asked for in `faults/`, and records how it ended."""

import os
import random
import time
from collections.abc import Callable
from enum import StrEnum
from pathlib import Path

from .journal import STORAGE, append, record
from .rpc import Status

FAULTS = STORAGE / "faults"
# A field that claims more bytes than follow.
NOT_A_MESSAGE = b"\x0a\x7fnonsense"
# The share of calls that get a fault while there is a seed, and the seconds for which those hang.
SEEDED_SHARE, SEEDED_HANG = 0.3, 1.0
HANG_INTERVAL = 0.05


class Fault(StrEnum):
    # Instead of the effect, or before it.
    ERROR = "error"
    HANG = "hang"
    FALSE_SUCCESS = "false-success"
    # After the effect.
    UNCERTAIN = "uncertain"
    HANG_AFTER = "hang-after"
    CRASH = "crash"
    NONSENSE = "nonsense"


def words(path: Path) -> list[str]:
    try:
        return path.read_text().split()
    except FileNotFoundError:
        return []


def choose(call: str, subject: str) -> tuple[Fault | None, Callable[[], bool]]:
    """The fault of this call, and a test of whether a hang goes on."""
    path = FAULTS / f"{subject}.{call}"
    if named := words(path):
        return Fault(named[0]), path.exists
    if seed := words(FAULTS / "seed"):
        # The nth call for a subject gets the same fault in every run, whatever else happens and whoever crashes.
        counter = FAULTS / f"{path.name}.count"
        append(counter, "")
        dice, end = random.Random(f"{seed} {path.name} {counter.stat().st_size}"), time.monotonic() + SEEDED_HANG
        if dice.random() < SEEDED_SHARE:
            # No caller can detect every false success.
            fault = dice.choice([fault for fault in Fault if fault != Fault.FALSE_SUCCESS])
            return fault, lambda: time.monotonic() < end
    return None, lambda: False


def run(
    call: str, subject: str, request: object, effect: Callable[[], object], is_awaited: Callable[[], bool]
) -> object:
    """Returns the result of `effect`, or the bytes of a faulty response."""
    fault, hangs = choose(call, subject)

    def hang() -> None:
        while hangs() and is_awaited():
            time.sleep(HANG_INTERVAL)
        if not is_awaited():
            raise Status("CANCELLED", "the caller has gone")

    if fault in (Fault.ERROR, Fault.HANG, Fault.FALSE_SUCCESS):
        record(call, subject, fault, request)
    match fault:
        case Fault.ERROR:
            raise Status("INTERNAL", f"injected error in {call}")
        case Fault.FALSE_SUCCESS:
            return b""
        case Fault.HANG:
            hang()
            fault = None
    try:
        response = effect()
    except Exception as error:
        record(call, subject, f"failed: {error}", request)
        raise
    record(call, subject, fault or "ok", request)
    match fault:
        case Fault.UNCERTAIN:
            raise Status("DEADLINE_EXCEEDED", f"injected timeout in {call}")
        case Fault.CRASH:
            # Otherwise the process would get no other call done.
            (FAULTS / f"{subject}.{call}").unlink(missing_ok=True)
            os._exit(1)
        case Fault.NONSENSE:
            return NOT_A_MESSAGE
        case Fault.HANG_AFTER:
            hang()
    return response
