"""One node starts sleeping BusyBox pods whose image is present, under litek8s' API server on both sides. A start lasts
from the create request until a watch shows `Running`. About half of upstream's time passes after its container has
started. CPU and memory are the whole node's, and memory leaves out the containers' own. Figures are medians.

Each node is in a dev cluster of its own. Ours runs all its components. Upstream's has the bridge plugin, and neither
kube-proxy nor DNS. A pod has a pod network and a ServiceAccount token. One pod has run before, 10 s after the node's
start, when the node has released its start-up memory.

"One pod" is ten pods, one after another, with pauses that spread them over the kubelet's relist period of one second.
They are the 1st to 10th pod of the node, or the 101st to 110th on a full one. "At once" begins with an empty node. The
speed of a shared machine changes within minutes, so the nodes take turns for the first three rows. For the rest each
node runs alone.

CPU is that of the node's cgroup: agent or kubelet, runtime, supervisors or shims, plugins, WireGuard in user space, and
the containers. Memory is the proportional set size, without kernel memory. Per pod it is the growth from the empty
node, divided by the number of pods. Anonymous memory leaves out the pages of programs.
"""

import os
import random
import sys
import time
from dataclasses import dataclass, field
from pathlib import Path
from statistics import median, quantiles

from harness.programs import KUBELET, run
from harness.report import UPSTREAM, Row, Table, main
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


def table(turns: list[Turns], both: list[Figures], programs: str) -> Table:
    full, more, ours = "110 pods against 10", "one more pod, on a full node against an empty one", both[0]
    twenty = [20 * median(x.twenty.latency) for x in turns]
    rows = [
        Row("one pod: create to Running", "ms", [median(x.one.latency) for x in turns]),
        Row("20 pods at once: first create to last Running", "ms", twenty),
        Row("one pod: CPU of its start", "ms", [median(x.one.cpu) for x in turns]),
        Row("20 pods: memory per pod", "MiB", [per_pod(one.memory, 20) for one in both]),
        Row("20 pods: CPU of the idle node, of one core", "%", [one.idle[20] for one in both]),
        Row("110 pods: CPU of the idle node, of one core", "%", [one.idle[110] for one in both]),
        Row("no pod: memory of the node", "MiB", [one.memory[0] for one in both]),
        Row("110 pods: memory of the node", "MiB", [one.memory[110] for one in both]),
        Row(f"{full}: memory per pod", "×", [memory_ratio(one.memory) for one in both]),
        Row("… anonymous memory per pod", "×", [memory_ratio(one.anonymous) for one in both]),
        Row("… idle CPU per pod", "×", [(x.idle[110] / 110) / (x.idle[10] / 10) for x in both]),
        Row("… at once, time per pod", "×", [ratio(x.few.latency, x.many.latency) for x in both]),
        Row("… at once, CPU per pod", "×", [ratio(x.few.cpu, x.many.cpu) for x in both]),
        Row(f"{more}: create to Running", "×", [ratio(x.first.latency, x.last.latency) for x in both]),
        Row("… CPU of its start", "×", [ratio(x.first.cpu, x.last.cpu) for x in both]),
    ]
    pairs = (ours.few, ours.many), (ours.first, ours.last)
    intervals = ", ".join(f"{interval(a.latency, b.latency)}, {interval(a.cpu, b.cpu)}" for a, b in pairs)
    return Table(UPSTREAM, rows, [programs, f"The 95 % intervals of litek8s' last four ratios are {intervals}."])


def compare(binary: Path) -> Table:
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
    return table(turns, [ours, theirs], programs)


if __name__ == "__main__":
    main("pods", compare)
