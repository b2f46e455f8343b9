"""Measures pods on a litek8s node and on upstream's kubelet with containerd. Writes pods.md; asserts no speed."""

import os
import random
import sys
import time
from dataclasses import dataclass, field
from pathlib import Path
from statistics import median, quantiles

from harness.programs import KUBELET, run
from harness.report import HEADER, main, row
from pod_api import PodApi
from pod_node import Node, running

# Seconds after a change until the node counts as idle, and after Running until a start has done all its work.
SETTLE, AFTER_START = 3.0, 0.3
IDLE_SECONDS = 30
# Seconds until a new node has released the memory that only its start needed.
START_UP = 10
# Seconds after pods were removed. Without a journal, ext4 searches past the inodes that were freed in the last 5 s.
AFTER_DELETE = 6
# How often our node is filled and emptied. Its starts are so short that ten samples cannot show a change of 10 %.
ROUNDS = 8
# How often in a round ten pods are started at once.
BATCHES = 2
# How often the two nodes take turns.
TURNS = 5

METHOD = f"""## Method

`make bench BENCH_ARGS="--part pods"`. Each node is in a dev cluster of its
own, whose API server and scheduler are litek8s'. Ours runs all its components. Upstream's has the bridge plugin, and
neither kube-proxy nor DNS.

- A pod is one BusyBox container that sleeps, with a pod network and a ServiceAccount token. Its image is on the node,
  and one pod has run before, {START_UP} s after the node's start: by then the node has released its start-up memory.
- A start lasts from the create request until a watch shows `Running`, scheduling included. "One pod" is ten pods, one
  after another, with pauses that spread them over the kubelet's relist period of one second. They are the 1st to 10th
  pod of the node, or the 101st to 110th on a full one.
- "At once" begins with an empty node and lasts from the first create request until the last pod is `Running`.
- The speed of a shared machine changes within minutes, so the two sides of a ratio alternate. For the first three
  rows the nodes take turns {TURNS} times, while the other is empty. For the rest each node runs alone, and ours is
  filled and emptied {ROUNDS} times. The figures are medians, and the intervals come from resampling them.
- CPU is that of the node's cgroup: agent or kubelet, runtime, supervisors or shims, plugins, userspace WireGuard
  where the kernel has none, and the containers. The API server is outside. A start counts until {AFTER_START} s after
  `Running`. Idle is {IDLE_SECONDS} s; per pod it is the whole node's, divided by the number of pods.
- Memory is the proportional set size of the node's processes without the containers' own. Per pod it is the growth
  from the empty node, divided by the number of pods. Kernel memory is not counted. Anonymous memory leaves out the
  pages of programs, which do not grow with the pods.
"""


@dataclass(frozen=True)
class Starts:
    """Samples of the cost of one pod's start, in milliseconds."""

    latency: list[float] = field(default_factory=list)
    cpu: list[float] = field(default_factory=list)


@dataclass(frozen=True)
class Figures:
    """Times in milliseconds, idle CPU in percent of a core and memory in MiB by the number of pods."""

    runtime: str
    first: Starts
    last: Starts
    few: Starts
    many: Starts
    idle: dict[int, float]
    memory: dict[int, float]
    anonymous: dict[int, float]


@dataclass(frozen=True)
class Turns:
    """The starts of one of two nodes that take turns."""

    one: Starts = field(default_factory=Starts)
    twenty: Starts = field(default_factory=Starts)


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


def start_at_once(node: Node, api: PodApi, pods: list[str], starts: Starts) -> None:
    """Adds one sample: the cost of all, divided by their number."""
    before = node.cpu()
    starts.latency.append(1000 * api.start(pods) / len(pods))
    time.sleep(AFTER_START)
    starts.cpu.append(1000 * (node.cpu() - before) / len(pods))


def remove(api: PodApi, pods: list[str]) -> None:
    api.delete(pods)
    os.sync()
    time.sleep(AFTER_DELETE)


def warm_up(node: Node) -> PodApi:
    api = PodApi(node.kubeconfig)
    time.sleep(START_UP)
    api.start(["warm-up"])
    api.delete(["warm-up"])
    time.sleep(SETTLE)
    return api


def take_turns(nodes: list[Node]) -> list[Turns]:
    both = [(node, warm_up(node), Turns()) for node in nodes]
    for turn in range(TURNS):
        for node, api, turns in both:
            pods = names(f"one-{turn}", 10)
            start_one_by_one(node, api, pods, turns.one)
            remove(api, pods)
        for node, api, turns in both:
            pods = names(f"twenty-{turn}", 20)
            start_at_once(node, api, pods, turns.twenty)
            remove(api, pods)
        print(f"both nodes: turn {turn + 1} of {TURNS}", file=sys.stderr)
    return [turns for _, _, turns in both]


def measure(node: Node, rounds: int) -> Figures:
    api, idle, memory, anonymous = warm_up(node), {}, {}, {}
    first, last, few, many = Starts(), Starts(), Starts(), Starts()

    def settle(pods: int) -> None:
        """Idle CPU and memory are those of the first round."""
        if pods not in memory:
            time.sleep(SETTLE)
            before = node.cpu()
            time.sleep(IDLE_SECONDS)
            idle[pods] = 100 * (node.cpu() - before) / IDLE_SECONDS
            memory[pods], anonymous[pods] = node.memory(), node.memory("Pss_Anon")

    def empty_node(number: int) -> None:
        pods = names(f"first-{number}", 10)
        start_one_by_one(node, api, pods, first)
        settle(10)
        remove(api, pods)
        for batch in range(BATCHES):
            pods = names(f"few-{number}-{batch}", 10)
            start_at_once(node, api, pods, few)
            remove(api, pods)

    def full_node(number: int) -> None:
        pods, ten = names(f"many-{number}", 110), names(f"last-{number}", 10)
        start_at_once(node, api, pods, many)
        remove(api, pods[100:])
        start_one_by_one(node, api, ten, last)
        settle(110)
        remove(api, pods[:100] + ten)
        print(f"{node.runtime}: round {number + 1} of {rounds}", file=sys.stderr)

    settle(0)
    empty_node(0)

    api.start(names("twenty", 20))
    settle(20)
    remove(api, names("twenty", 20))

    full_node(0)
    for number in range(1, rounds):
        empty_node(number)
        full_node(number)
    return Figures(node.runtime, first, last, few, many, idle, memory, anonymous)


def table(turns: list[Turns], both: list[Figures]) -> list[str]:
    full, more, ours = "110 pods against 10", "one more pod, on a full node against an empty one", both[0]
    twenty = [20 * median(x.twenty.latency) for x in turns]
    return [
        *HEADER,
        row("one pod: create to Running, p50", " ms", [median(x.one.latency) for x in turns], factor=7),
        row("20 pods at once: first create to last Running", " ms", twenty, factor=5),
        row("one pod: CPU of its start, p50", " ms", [median(x.one.cpu) for x in turns], factor=7),
        row("20 pods: memory per pod", " MiB", [per_pod(one.memory, 20) for one in both], limit=1),
        row("20 pods: CPU of the idle node, of one core", " %", [one.idle[20] for one in both], limit=0.5),
        row("110 pods: CPU of the idle node, of one core", " %", [one.idle[110] for one in both]),
        row("no pod: memory of the node", " MiB", [one.memory[0] for one in both]),
        row("110 pods: memory of the node", " MiB", [one.memory[110] for one in both]),
        row(f"{full}: memory per pod", "×", [memory_ratio(one.memory) for one in both], limit=1),
        row(f"{full}: anonymous memory per pod", "×", [memory_ratio(one.anonymous) for one in both]),
        row(f"{full}: idle CPU per pod", "×", [(x.idle[110] / 110) / (x.idle[10] / 10) for x in both], limit=1),
        row(f"{full}, at once: time per pod", "×", [ratio(x.few.latency, x.many.latency) for x in both], limit=1),
        row(f"{full}, at once: CPU per pod", "×", [ratio(x.few.cpu, x.many.cpu) for x in both], limit=1),
        row(f"{more}: create to Running", "×", [ratio(x.first.latency, x.last.latency) for x in both], limit=1),
        row(f"{more}: CPU of its start", "×", [ratio(x.first.cpu, x.last.cpu) for x in both], limit=1),
        "",
        f"The 95 % interval of the ratio of a start's CPU is {interval(turns[0].one.cpu, turns[1].one.cpu)}.",
        f"Those of our last four ratios are {interval(ours.few.latency, ours.many.latency)}, "
        f"{interval(ours.few.cpu, ours.many.cpu)},",
        f"{interval(ours.first.latency, ours.last.latency)} and {interval(ours.first.cpu, ours.last.cpu)}.",
    ]


def compare(binary: Path) -> list[str]:
    with running(binary) as node, running(binary, "peer") as peer:
        peer.replace_agent_by_kubelet()
        turns = take_turns([node, peer])
    with running(binary) as node:
        ours = measure(node, ROUNDS)
    with running(binary) as node:
        node.replace_agent_by_kubelet()
        theirs = measure(node, rounds=1)
    kubelet, runc = run(KUBELET, "--version").split()[-1], run("runc", "--version").split()[2]
    programs = f"litek8s runs {ours.runtime}. Upstream is kubelet {kubelet} with {theirs.runtime} and runc {runc}."
    return [programs, "", *table(turns, [ours, theirs]), "", METHOD]


if __name__ == "__main__":
    main("pods", compare)
