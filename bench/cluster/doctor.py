"""Times `litek8s doctor` on real nodes, and on two sizes of the simulated cluster. Writes doctor.md."""

import asyncio
import json
import os
import subprocess
import time
from contextlib import ExitStack
from dataclasses import dataclass
from pathlib import Path
from statistics import median

from cluster import LIMIT, Simulation
from cluster_server import Server
from harness.client import Json
from harness.cluster import DevCluster, scratch_directory
from harness.programs import ROOT, TOOLS
from harness.report import RATIO_HEADER, cells, main, ratio_row
from harness.waiting import eventually, expect

ROUNDS = int(os.environ.get("ROUNDS", 5))
# Of the smaller simulated cluster. Each has thirty pods.
NODES = int(os.environ.get("NODES", 30))
NGINX = TOOLS / "images/nginx.tar"


@dataclass(frozen=True)
class Run:
    seconds: float
    mebibytes: float
    findings: list[Json]


def doctor(binary: Path, kubeconfig: Path) -> Run:
    # The peak of a direct child would include this process's memory, which it has until its exec.
    command = ["time", "-f", "%M", str(binary), "doctor", f"--kubeconfig={kubeconfig}", "--output=json"]
    began = time.monotonic()
    done = subprocess.run(command, capture_output=True, text=True, timeout=120, check=False)
    seconds = time.monotonic() - began
    expect(done.stdout, done.stderr)
    return Run(seconds, int(done.stderr.split()[-1]) / 1024, json.loads(done.stdout)["findings"])


def limit_row(what: str, seconds: float, limit: int) -> str:
    return cells(what, f"{seconds:.2f} s", "–", "–", f"≤ {limit} s", met=seconds <= limit)


def on_real_nodes(binary: Path) -> list[str]:
    with ExitStack() as cleanup:
        cluster = DevCluster(binary, cleanup).up("nodes: 3", image=NGINX)
        samples = ROOT / "docs/samples"
        cluster.kubectl("apply", f"--filename={samples}/pods")
        cluster.kubectl("rollout", "status", "deployment/web", "--timeout=90s")
        cluster.kubectl("apply", f"--filename={samples}/1-vipconfig.yaml,{samples}/2-vipnetwork.yaml")

        def timed(cause: str | None) -> float:
            run = doctor(binary, cluster.kubeconfig)
            expect(next((finding["object"] for finding in run.findings), None) == cause, run.findings)
            return run.seconds

        eventually("no finding", lambda: timed(None), timeout=60)
        healthy = median(timed(None) for _ in range(ROUNDS))
        cluster.set_power("node-3", on=False)
        dead = max(timed("Node node-3") for _ in range(ROUNDS))
    return [limit_row("three healthy nodes", healthy, 3), limit_row("one of them dead, the slowest run", dead, 6)]


async def on_simulated_nodes(binary: Path, size: int) -> tuple[float, float]:
    """The median seconds and MiB."""
    with ExitStack() as cleanup:
        server = Server(binary, scratch_directory(cleanup), cleanup, grace_period=300)
        cluster = Simulation(server, size)
        async with cluster.nodes_running(cleanup):
            await cluster.deploy()
            runs = [await asyncio.to_thread(doctor, binary, server.kubeconfig) for _ in range(ROUNDS)]
    unread = [one for run in runs for one in run.findings if one["reason"] in ("ApiUnreachable", "RequestFailed")]
    expect(not unread, unread)
    return median(run.seconds for run in runs), median(run.mebibytes for run in runs)


def measure(binary: Path) -> list[str]:
    real = on_real_nodes(binary)
    small, large = (asyncio.run(on_simulated_nodes(binary, size)) for size in (NODES, 10 * NODES))
    pods = f"{300 * NODES:,} pods against {30 * NODES:,}"
    return [
        '`make bench BENCH_ARGS="--part doctor"` follows [this method](../README.md#doctor).',
        *("", *RATIO_HEADER, *real),
        ratio_row(f"{pods}: time", "s", large[0], small[0], LIMIT),
        ratio_row(f"{pods}: peak memory", "MiB", large[1], small[1], LIMIT),
        "",
    ]


if __name__ == "__main__":
    main("doctor", measure, tools=(NGINX,))
