"""What a move within a home costs a running application, the home's internet connection and the agents.

A StatefulSet's pod rewrites 1 % of its volume twice a second, and the volume moves once between two nodes of a home
whose server is outside. The busy bytes are a file of their own, or the middle of the volume's only file, which then has
to be read again. The pause lasts from the old pod's SIGTERM to the new pod's first command, and the copy from the
command's start to that SIGTERM. Memory is the sum of both agents' peaks of `RssAnon`.
"""

import argparse
import json
import os
import subprocess
import time
from contextlib import ExitStack
from dataclasses import dataclass
from pathlib import Path

from harness.cluster import DevCluster
from harness.objects import busybox, manifest
from harness.processes import mebibytes
from harness.programs import prepare_process
from harness.report import Row
from harness.waiting import wait_for

MIB = 2000
BUSY_SHARE = 100
GROWTH = 10
SAMPLE_INTERVAL = 0.05
TIMEOUT = 600
# Its arguments: the MiB of `rest`, and the name, offset and MiB of the busy bytes.
APPLICATION = """cd /data; note() { cut -d' ' -f1 /proc/uptime >>times; }
[ -e times ] || { dd if=/dev/urandom of=rest bs=1M count=$1; sync -f .; }
note; trap 'note; exit' TERM
while :; do dd if=/dev/urandom of=$2 bs=1M seek=$3 count=$4 conv=notrunc,fsync; sleep 0.5; done 2>/dev/null & wait"""


@dataclass(frozen=True)
class Move:
    copy_seconds: float
    pause_seconds: float
    line_mib: float
    agents_mib: float


def start(cluster: DevCluster, name: str, mib: int, is_one_file: bool) -> None:
    busy = max(1, mib // BUSY_SHARE)
    arguments = (mib, "rest", mib // 2, busy) if is_one_file else (mib - busy, "busy", 0, busy)
    command = ["sh", "-c", APPLICATION, "sh", *map(str, arguments)]
    pod = busybox(command, volumeMounts=[{"name": "data", "mountPath": "/data"}])
    claim = {"accessModes": ["ReadWriteOnce"], "resources": {"requests": {"storage": f"{2 * mib}Mi"}}}
    spec = {
        "selector": {"matchLabels": {"app": name}},
        "template": {"metadata": {"labels": {"app": name}}, "spec": pod},
        "volumeClaimTemplates": [{"metadata": {"name": "data"}, "spec": claim}],
    }
    cluster.create(manifest("apps/v1/StatefulSet", name, spec))


def await_times(cluster: DevCluster, name: str, count: int) -> list[float]:
    """The machine's uptime at each start and stop of the application."""

    def times() -> list[float] | None:
        command = [*cluster.kubectl_command, "exec", f"{name}-0", "--", "cat", "/data/times"]
        lines = subprocess.run(command, capture_output=True, text=True, check=False).stdout.split()
        return [float(line) for line in lines] if len(lines) == count else None

    return wait_for(f"{name} to start", times, TIMEOUT, 1)


def line_mib(cluster: DevCluster) -> float:
    [uplink] = json.loads(cluster.inside("home-1", "ip", "-json", "-statistics", "link", "show", "eth0"))
    return sum(int(uplink["stats64"][direction]["bytes"]) for direction in ("rx", "tx")) / (1 << 20)


def move(cluster: DevCluster, name: str, mib: int, is_one_file: bool) -> Move:
    start(cluster, name, mib, is_one_file)
    await_times(cluster, name, 1)
    [target] = {"node-1", "node-2"} - {cluster.kubectl_get("pod", f"{name}-0")["spec"]["nodeName"]}
    command = [str(cluster.binary), "volume", "move", f"default/data-{name}-0", f"--to={target}", "--evict"]
    peaks, before = dict.fromkeys(cluster.daemons("agent"), 0.0), line_mib(cluster)
    began = time.clock_gettime(time.CLOCK_BOOTTIME)
    with subprocess.Popen(command, env=os.environ | {"KUBECONFIG": str(cluster.kubeconfig)}) as child:
        while child.poll() is None:
            peaks = {one: max(peak, mebibytes(one / "status", "RssAnon")) for one, peak in peaks.items()}
            time.sleep(SAMPLE_INTERVAL)
    if child.returncode != 0:
        raise RuntimeError(f"{' '.join(command)} failed")
    line = line_mib(cluster) - before
    _, stopped, started = await_times(cluster, name, 3)
    cluster.kubectl("delete", "statefulset", name, "--cascade=foreground")
    return Move(stopped - began, started - stopped, line, sum(peaks.values()))


def rows(binary: Path, mib: int = MIB) -> list[Row]:
    with ExitStack() as cleanup:
        cluster = DevCluster(binary, cleanup).up("{nodes: 0, homes: [{nodes: 2}]}")
        small = move(cluster, "small", mib // GROWTH, False)
        apart, within = move(cluster, "apart", mib, False), move(cluster, "within", mib, True)
    return [
        Row(f"move of {mib:,} MiB in use: pause, beside the copy", "s", [apart.pause_seconds, apart.copy_seconds]),
        Row("… if all is one file", "s", [within.pause_seconds, within.copy_seconds]),
        Row("… the home's internet traffic", "MiB", [apart.line_mib]),
        Row("… the agents' memory, beside a tenth of the data", "MiB", [apart.agents_mib, small.agents_mib]),
    ]


if __name__ == "__main__":
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("binary", type=Path, help="the litek8s binary to measure")
    parser.add_argument("--mib", type=int, default=MIB, help="the volume's size")
    options = parser.parse_args()
    prepare_process()
    print(*rows(options.binary.resolve(), options.mib), sep="\n")
