"""Measures the time from the first start of a server that is also a node to a running pod. Asserts no speed."""

import statistics
import time
from functools import partial
from pathlib import Path

from harness.programs import BUSYBOX, run
from harness.report import cells, header, main, number
from harness.waiting import eventually, wait_for
from pod_api import PodApi
from pod_node import running
from service_probe import threads_in

ROUNDS, TARGET, TIMEOUT, INTERVAL = 5, 2.0, 60, 0.01

METHOD = f"""## Method

`make bench BENCH_ARGS="--part first-pod"`. Each of {ROUNDS} rounds starts
`litek8s apiserver --node-dir` in new namespaces, with an empty data directory and a node's directory that has only the
image. The time includes making the keys, joining, and the runtime's test container. A client creates one pod as soon as
the server accepts it, and the clock stops when its watch shows the phase `Running`.
"""


def first_pod(kubeconfig: Path) -> float:
    """When the pod runs."""
    wait_for("the kubeconfig", kubeconfig.exists, TIMEOUT, INTERVAL)
    api = eventually("the server", partial(PodApi, kubeconfig), TIMEOUT, INTERVAL)
    eventually("the pod", partial(api.start, ["first"]), TIMEOUT, INTERVAL)
    return api.when("first", "Running")


def measure(binary: Path) -> float:
    with running(binary) as node, threads_in(node.netns) as inside:
        node.remove_agent()
        data, state = node.directory / "server", node.directory / "node"
        run(binary, "image", "import", "--state-dir", state, BUSYBOX)
        began = time.monotonic()
        node.spawn(binary, "apiserver", "--listen", "0.0.0.0:6443", "--data-dir", data, "--node-dir", state)
        return inside.submit(first_pod, data / "admin.kubeconfig").result() - began


def compare(binary: Path) -> list[str]:
    times = [measure(binary) for _ in range(ROUNDS)]
    median = statistics.median(times)
    figures = f"{number(median)} s", f"{number(max(times))} s", f"≤ {TARGET:g} s"
    result = cells("from a server's first start to a running pod", *figures, met=median <= TARGET)
    return ["", *header("what", "median", "slowest"), result, "", METHOD]


if __name__ == "__main__":
    main("first-pod", compare)
