"""Runs a check of a scenario, and prints its time."""

import time
from collections.abc import Callable
from typing import Concatenate, ParamSpec, TypeVar

from release import Release

P = ParamSpec("P")
T = TypeVar("T")


def step(check: Callable[Concatenate[Release, P], T], release: Release, *more: P.args, **named: P.kwargs) -> T:
    started = time.monotonic()
    result = check(release, *more, **named)
    print(f"  ok  {check.__name__} ({time.monotonic() - started:.0f} s)", flush=True)
    return result
