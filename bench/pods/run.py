"""Measures pods on a litek8s node and on upstream's kubelet with containerd. Writes pods.md; asserts no speed."""

import statistics
import sys
import time
from dataclasses import dataclass
from pathlib import Path

from pod_api import PodApi
from pod_node import KUBELET, Node, output, running
from pod_report import HEADER, main, row

# Seconds after a change until the node counts as idle, and after Running until a start has done all its work.
SETTLE, AFTER_START = 3.0, 0.3
IDLE_SECONDS = 30

METHOD = f"""## Method

`make bench BENCH_ARGS="--part pods"`, or `python3 bench/pods/run.py BINARY`. Each node is measured alone, in a dev
cluster of its own whose API server and scheduler are litek8s'. Ours runs all its components. Upstream's has the
bridge plugin, and neither kube-proxy nor DNS.

- A pod is one BusyBox container that sleeps, with a pod network and a ServiceAccount token. Its image is on the node,
  and one pod has run before.
- A start lasts from the create request until a watch shows `Running`, scheduling included. "One pod" is ten pods, one
  after another, with pauses that spread them over the kubelet's relist period of one second. They are the 1st to 10th
  pod of the node, and the 101st to 110th in the rows that compare the two.
- CPU is that of the node's cgroup: agent or kubelet, runtime, supervisors or shims, plugins, userspace WireGuard
  where the kernel has none, and the containers. The API server is outside. A start counts until {AFTER_START} s after
  `Running`. Idle is {IDLE_SECONDS} s.
- Memory is the proportional set size of the node's processes without the containers' own. Per pod it is the growth
  from the empty node, divided by the number of pods. Kernel memory is not counted.
"""


@dataclass(frozen=True)
class Starts:
    """Medians of pods that were started one after another, in milliseconds."""

    latency: float
    cpu: float


@dataclass(frozen=True)
class Figures:
    """Times in milliseconds, memory in MiB by the number of pods, idle CPU in percent of a core."""

    runtime: str
    first: Starts
    last: Starts
    twenty: float
    idle: float
    memory: dict[int, float]

    def memory_per_pod(self, pods: int) -> float:
        return (self.memory[pods] - self.memory[0]) / pods


def names(prefix: str, count: int) -> list[str]:
    return [f"{prefix}-{number}" for number in range(count)]


def start_one_by_one(node: Node, api: PodApi, pods: list[str]) -> Starts:
    latencies, cpu = [], []
    for number, name in enumerate(pods):
        time.sleep(number / len(pods))
        before = node.cpu()
        latencies.append(api.start([name]))
        time.sleep(AFTER_START)
        cpu.append(node.cpu() - before)
    return Starts(1000 * statistics.median(latencies), 1000 * statistics.median(cpu))


def measure(node: Node) -> Figures:
    api, memory = PodApi(node.kubeconfig), {}

    def settle(pods: int) -> None:
        time.sleep(SETTLE)
        memory[pods] = node.memory()
        print(f"{node.runtime}: {pods} pods, {memory[pods]:.1f} MiB", file=sys.stderr)

    api.start(["warm-up"])
    api.delete(["warm-up"])
    settle(0)
    first = start_one_by_one(node, api, names("first", 10))
    settle(10)
    api.delete(names("first", 10))
    time.sleep(SETTLE)

    twenty = 1000 * api.start(names("twenty", 20))
    time.sleep(SETTLE)
    before = node.cpu()
    time.sleep(IDLE_SECONDS)
    idle = 100 * (node.cpu() - before) / IDLE_SECONDS
    settle(20)

    api.start(names("fill", 80))
    time.sleep(SETTLE)
    last = start_one_by_one(node, api, names("last", 10))
    settle(110)
    return Figures(node.runtime, first, last, twenty, idle, memory)


def table(both: list[Figures]) -> list[str]:
    full = "at 110 pods against at 10"
    return [
        *HEADER,
        row("one pod: create to Running, p50", " ms", [one.first.latency for one in both], factor=7),
        row("20 pods at once: first create to last Running", " ms", [one.twenty for one in both], factor=5),
        row("one pod: CPU of its start, p50", " ms", [one.first.cpu for one in both], factor=7),
        row("20 pods: memory per pod", " MiB", [one.memory_per_pod(20) for one in both], limit=1),
        row("20 pods: CPU of the idle node, of one core", " %", [one.idle for one in both], limit=0.5),
        row("no pod: memory of the node", " MiB", [one.memory[0] for one in both]),
        row("110 pods: memory of the node", " MiB", [one.memory[110] for one in both]),
        row(f"{full}: create to Running", "×", [one.last.latency / one.first.latency for one in both], limit=1),
        row(f"{full}: CPU of a start", "×", [one.last.cpu / one.first.cpu for one in both], limit=1),
        row(f"{full}: memory per pod", "×", [x.memory_per_pod(110) / x.memory_per_pod(10) for x in both], limit=1),
    ]


def compare(binary: Path) -> list[str]:
    with running(binary) as node:
        ours = measure(node)
    with running(binary) as node:
        node.replace_agent_by_kubelet()
        theirs = measure(node)
    kubelet, runc = output(KUBELET, "--version").split()[-1], output("runc", "--version").split()[2]
    programs = f"litek8s runs {ours.runtime}. Upstream is kubelet {kubelet} with {theirs.runtime} and runc {runc}."
    return [programs, "", *table([ours, theirs]), "", METHOD]


if __name__ == "__main__":
    main("pods", compare)
