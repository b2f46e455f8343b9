"""Finds the machine's processes, and reads what they use. A process is its directory in /proc."""

import re
from collections.abc import Callable, Iterator
from contextlib import suppress
from pathlib import Path


def processes(matches: Callable[[Path], object]) -> Iterator[Path]:
    for process in Path("/proc").glob("[0-9]*"):
        with suppress(OSError):
            if matches(process):
                yield process


def runs_busybox(process: Path) -> bool:
    with suppress(OSError):
        return (process / "exe").readlink().name == "busybox"
    return False


def mebibytes(file: Path, field: str) -> float:
    """A field of `status` or `smaps_rollup`; zero for a process that has just ended."""
    with suppress(FileNotFoundError, ProcessLookupError):
        if found := re.search(rf"^{field}:\s*(\d+)", file.read_text(), re.MULTILINE):
            return int(found[1]) / 1024
    return 0


def pod_network(uid: str) -> Path:
    """The network namespace of a pod of BusyBox, by a container's first process: others may end."""
    for process in processes(lambda x: runs_busybox(x) and uid in (x / "cgroup").read_text() and is_first(x)):
        return process / "ns/net"
    raise ProcessLookupError(f"the pod {uid} has no process")


def is_first(process: Path) -> bool:
    return bool(re.search(r"^NSpid:.*\t1$", (process / "status").read_text(), re.MULTILINE))
