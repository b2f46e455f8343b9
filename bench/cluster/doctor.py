"""`litek8s doctor` runs five times with its probes on three nodes with the samples of `make up`, and five times right
after one is switched off. The last rows are of simulated nodes, which it does not probe. Figures are medians.

No run on the healthy cluster may have a finding, and each later one must name the dead node first.
"""

import asyncio
import json
import os
import subprocess
import time
from contextlib import ExitStack
from dataclasses import dataclass
from pathlib import Path
from statistics import median

from cluster import Simulation
from cluster_server import Server
from harness.client import Json
from harness.cluster import DevCluster, scratch_directory
from harness.programs import ROOT, TOOLS
from harness.report import Row, Table, main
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


def on_real_nodes(binary: Path) -> list[Row]:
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
    return [Row("three healthy nodes", "s", [healthy]), Row("one of them dead, the slowest run", "s", [dead])]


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


def measure(binary: Path) -> Table:
    rows = on_real_nodes(binary)
    for size in (NODES, 10 * NODES):
        seconds, memory = asyncio.run(on_simulated_nodes(binary, size))
        rows += [Row(f"{30 * size:,} pods", "s", [seconds]), Row("… peak memory", "MiB", [memory])]
    return Table(["result"], rows)


if __name__ == "__main__":
    main("doctor", measure, tools=(NGINX,))
