"""A server that is also a node starts five times with an empty data directory and the pod's image. The time includes
making the keys, joining, and the runtime's test container.

A client creates one pod as soon as the server accepts it, and the clock stops when its watch shows `Running`.
"""

import statistics
import time
from functools import partial
from pathlib import Path

from harness.programs import BUSYBOX, run
from harness.report import Row, Table, main
from harness.waiting import eventually, wait_for
from pod_api import PodApi
from pod_node import running
from service_probe import threads_in

ROUNDS, TIMEOUT, INTERVAL = 5, 60, 0.01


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


def compare(binary: Path) -> Table:
    times = [measure(binary) for _ in range(ROUNDS)]
    row = Row("from a server's first start to a running pod", "s", [statistics.median(times), max(times)])
    return Table(["median", "longest"], [row])


if __name__ == "__main__":
    main("first-pod", compare)
