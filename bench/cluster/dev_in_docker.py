"""A user runs `litek8s dev up` through Docker, with the image already loaded, and root runs it directly on the same
host. They take turns five times. The cluster has one server and three nodes. Memory is the anonymous proportional set
size of every process that `up` has added, after 30 idle seconds.

Through Docker, that includes the port forwarder, the container's init, its shim and Docker's port proxies. Docker's own
daemons and Docker Desktop's virtual machine are not counted.
"""

import os
import time
from contextlib import ExitStack
from dataclasses import dataclass
from pathlib import Path
from statistics import median

from harness.cluster import scratch_directory
from harness.engine import ENGINES, Docker, node_image
from harness.processes import mebibytes
from harness.programs import Word
from harness.report import Row, Table, main

ROUNDS = int(os.environ.get("ROUNDS", 5))
# Seconds between the end of `up` and the reading of the memory.
IDLE = int(os.environ.get("IDLE", 30))


@dataclass(frozen=True)
class Run:
    seconds: float
    cluster_mebibytes: float
    engine_mebibytes: float


def host_processes(engine: Docker) -> set[str]:
    """The ids of all processes on the engine's host, including those in containers and pods."""
    files = engine.host.cgroups[0].path.rglob("cgroup.procs")
    return {pid for file in files for pid in file.read_text().split()}


def memory(pids: set[str]) -> float:
    return sum(mebibytes(Path("/proc", pid, "smaps_rollup"), "Pss_Anon") for pid in pids)


def start_and_idle(engine: Docker, program: Word, as_user: bool) -> Run:
    daemons = host_processes(engine)
    began = time.monotonic()
    engine.run(program, "dev", "up", as_user=as_user)
    seconds = time.monotonic() - began
    time.sleep(IDLE)
    run = Run(seconds, memory(host_processes(engine) - daemons), memory(daemons))
    engine.run(program, "dev", "down", as_user=as_user)
    return run


def measure(binary: Path) -> Table:
    with ExitStack() as cleanup:
        _, archive = node_image(binary, scratch_directory(cleanup))
        engine = Docker(cleanup)
        engine.install(binary, "litek8s")
        engine.cli("load", "--input", archive)
        version = engine.cli("version", "--format={{.Server.Version}}").strip()
        # The user may have no access to the build directory, and root's nodes do not see the installed program.
        ways: list[tuple[Word, bool]] = [("litek8s", True), (binary, False)]
        rounds = [[start_and_idle(engine, *way) for way in ways] for _ in range(ROUNDS)]
    sides = list(zip(*rounds, strict=True))
    rows = [
        Row("`dev up`", "s", [median(run.seconds for run in side) for side in sides]),
        Row("memory of the idle cluster", "MiB", [median(run.cluster_mebibytes for run in side) for side in sides]),
        Row("dockerd and containerd, which are not counted", "MiB", [median(run.engine_mebibytes for run in sides[0])]),
    ]
    return Table(["through Docker", "as root"], rows, [f"Docker is {version}."])


if __name__ == "__main__":
    main("dev-in-docker", measure, tools=(ENGINES,))
