"""Measures pods on a litek8s node and on upstream's kubelet with containerd. Writes pods.md; asserts no speed."""

import random
import sys
import time
from dataclasses import dataclass, field
from pathlib import Path
from statistics import median, quantiles

from pod_api import PodApi
from pod_node import KUBELET, Node, output, running
from pod_report import HEADER, main, row

# Seconds after a change until the node counts as idle, and after Running until a start has done all its work.
SETTLE, AFTER_START = 3.0, 0.3
IDLE_SECONDS = 30
# Seconds until a new node has released the memory that only its start needed.
START_UP = 10
# How often ten pods are started on our node. Its starts are so short that ten samples cannot show a change of 10 %.
ROUNDS = 4

METHOD = f"""## Method

`make bench BENCH_ARGS="--part pods"`, or `python3 bench/pods/run.py BINARY`. Each node is measured alone, in a dev
cluster of its own whose API server and scheduler are litek8s'. Ours runs all its components. Upstream's has the
bridge plugin, and neither kube-proxy nor DNS.

- A pod is one BusyBox container that sleeps, with a pod network and a ServiceAccount token. Its image is on the node,
  and one pod has run before, {START_UP} s after the node's start: by then the node has released its start-up memory.
- A start lasts from the create request until a watch shows `Running`, scheduling included. "One pod" is ten pods, one
  after another, with pauses that spread them over the kubelet's relist period of one second. They are the 1st to 10th
  pod of the node, and the 101st to 110th in the rows that compare the two. On our node the ten are deleted and
  started again, {ROUNDS} rounds in all. The figures are medians, and the intervals come from resampling these starts.
- CPU is that of the node's cgroup: agent or kubelet, runtime, supervisors or shims, plugins, userspace WireGuard
  where the kernel has none, and the containers. The API server is outside. A start counts until {AFTER_START} s after
  `Running`. Idle is {IDLE_SECONDS} s.
- Memory is the proportional set size of the node's processes without the containers' own. Per pod it is the growth
  from the empty node, divided by the number of pods. Kernel memory is not counted. Anonymous memory leaves out the
  pages of programs, which do not grow with the pods.
"""


@dataclass(frozen=True)
class Starts:
    """Pods that were started one after another, in milliseconds."""

    latency: list[float] = field(default_factory=list)
    cpu: list[float] = field(default_factory=list)


@dataclass(frozen=True)
class Figures:
    """Times in milliseconds, memory in MiB by the number of pods, idle CPU in percent of a core."""

    runtime: str
    first: Starts
    last: Starts
    twenty: float
    idle: float
    memory: dict[int, float]
    anonymous: dict[int, float]


def per_pod(memory: dict[int, float], pods: int) -> float:
    return (memory[pods] - memory[0]) / pods


def memory_ratio(memory: dict[int, float]) -> float:
    return per_pod(memory, 110) / per_pod(memory, 10)


def ratio(first: list[float], last: list[float]) -> float:
    return median(last) / median(first)


def interval(first: list[float], last: list[float]) -> str:
    """The 95 % bootstrap interval of `ratio`."""
    draw = random.Random(0).choices
    cuts = quantiles([ratio(draw(first, k=len(first)), draw(last, k=len(last))) for _ in range(2000)], n=40)
    return f"{cuts[0]:.2f} to {cuts[-1]:.2f}"


def names(prefix: str, count: int) -> list[str]:
    return [f"{prefix}-{number}" for number in range(count)]


def start_one_by_one(node: Node, api: PodApi, pods: list[str], starts: Starts) -> None:
    for number, name in enumerate(pods):
        time.sleep(number / len(pods))
        before = node.cpu()
        starts.latency.append(1000 * api.start([name]))
        time.sleep(AFTER_START)
        starts.cpu.append(1000 * (node.cpu() - before))


def measure(node: Node, rounds: int) -> Figures:
    api, memory, anonymous = PodApi(node.kubeconfig), {}, {}

    def settle(pods: int) -> None:
        time.sleep(SETTLE)
        memory[pods], anonymous[pods] = node.memory(), node.memory("Pss_Anon")
        print(f"{node.runtime}: {pods} pods, {memory[pods]:.1f} MiB", file=sys.stderr)

    def ten_more(present: int) -> Starts:
        """Leaves the node with the pods that it had. Memory is that of the first round."""
        starts = Starts()
        for number in range(rounds):
            pods = names(f"after-{present}-{number}", 10)
            start_one_by_one(node, api, pods, starts)
            if number == 0:
                settle(present + 10)
            api.delete(pods)
            time.sleep(SETTLE)
        return starts

    time.sleep(START_UP)
    api.start(["warm-up"])
    api.delete(["warm-up"])
    settle(0)
    first = ten_more(0)

    twenty = 1000 * api.start(names("twenty", 20))
    time.sleep(SETTLE)
    before = node.cpu()
    time.sleep(IDLE_SECONDS)
    idle = 100 * (node.cpu() - before) / IDLE_SECONDS
    settle(20)

    api.start(names("fill", 80))
    time.sleep(SETTLE)
    return Figures(node.runtime, first, ten_more(100), twenty, idle, memory, anonymous)


def table(both: list[Figures]) -> list[str]:
    full, first, last = "at 110 pods against at 10", both[0].first, both[0].last
    return [
        *HEADER,
        row("one pod: create to Running, p50", " ms", [median(one.first.latency) for one in both], factor=7),
        row("20 pods at once: first create to last Running", " ms", [one.twenty for one in both], factor=5),
        row("one pod: CPU of its start, p50", " ms", [median(one.first.cpu) for one in both], factor=7),
        row("20 pods: memory per pod", " MiB", [per_pod(one.memory, 20) for one in both], limit=1),
        row("20 pods: CPU of the idle node, of one core", " %", [one.idle for one in both], limit=0.5),
        row("no pod: memory of the node", " MiB", [one.memory[0] for one in both]),
        row("110 pods: memory of the node", " MiB", [one.memory[110] for one in both]),
        row(f"{full}: create to Running", "×", [ratio(x.first.latency, x.last.latency) for x in both], limit=1),
        row(f"{full}: CPU of a start", "×", [ratio(x.first.cpu, x.last.cpu) for x in both], limit=1),
        row(f"{full}: memory per pod", "×", [memory_ratio(one.memory) for one in both], limit=1),
        row(f"{full}: anonymous memory per pod", "×", [memory_ratio(one.anonymous) for one in both]),
        "",
        f"The 95 % intervals of our ratios {full} are {interval(first.latency, last.latency)} for create to Running,",
        f"and {interval(first.cpu, last.cpu)} for the CPU of a start.",
    ]


def compare(binary: Path) -> list[str]:
    with running(binary) as node:
        ours = measure(node, ROUNDS)
    with running(binary) as node:
        node.replace_agent_by_kubelet()
        theirs = measure(node, rounds=1)
    kubelet, runc = output(KUBELET, "--version").split()[-1], output("runc", "--version").split()[2]
    programs = f"litek8s runs {ours.runtime}. Upstream is kubelet {kubelet} with {theirs.runtime} and runc {runc}."
    return [programs, "", *table([ours, theirs]), "", METHOD]


if __name__ == "__main__":
    main("pods", compare)
