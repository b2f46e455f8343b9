"""A Deployment with `litek8s.dev/fence` serves a file from an attached volume of the tests' CSI driver, to the client
of `outages`. Each of five rounds switches the pod's node off, and then pauses the server. Upstream has one round.

Upstream's node loses its links, and its volume is a directory instead of an ext4 image.
"""

import contextlib
import os
import random
import statistics
import time
from collections.abc import Iterator
from concurrent.futures import ProcessPoolExecutor
from pathlib import Path

from harness.cluster import Cluster, DevCluster, scratch_directory
from harness.programs import ROOT, TOOLS, run
from harness.report import Row, Table, Value, main
from harness.upstream_cluster import DEFAULTS, UpstreamCluster
from harness.waiting import expect, wait_for
from outage_client import MAX_WAIT, Target, asking
from outages import Round, apply, await_pods, measure

ROUNDS = int(os.environ.get("ROUNDS", 5))
# Seconds after which the client gives up.
LIMIT = int(os.environ.get("LIMIT", MAX_WAIT))
DRIVER_IMAGE = TOOLS / "images/csi.tar"
APP = "fenced"
# Seconds without a server: within the lease, and beyond it.
SILENCES = 10, 25


def deploy(cluster: Cluster, storage_class: str) -> dict[str, Target]:
    """The driver's controller and the client are on node-3."""
    storage = cluster.directory / "storage"
    run("env", f"KUBECONFIG={cluster.kubeconfig}", ROOT / "compat/csi/install.sh", storage, "node-3")
    apply(cluster, "fenced.yaml", CLASS=storage_class)
    address = cluster.kubectl_get("service", APP)["spec"]["clusterIP"]
    return {APP: Target(cluster.network("node-3"), address, app=APP, replicas=1)}


def death(cluster: Cluster, targets: dict[str, Target]) -> float:
    """Seconds until the application answers again, and at most LIMIT."""
    [node] = await_pods(cluster, APP, 1)
    with asking(targets) as requests:
        requests.await_served(random.uniform(2, 4))
        began = time.monotonic()
        cluster.set_power(node, False)
        off = time.monotonic()
        try:
            wait_for("an answer", lambda: requests.answered[APP] > off, LIMIT)
        except TimeoutError:
            return LIMIT
        requests.await_served(2)
    expect(len(requests.replicas[APP]) == 1, "the replacement serves another file")
    expect(not (violations := (cluster.directory / "storage/violations").read_text()), violations)
    cluster.set_power(node, True)
    cluster.kubectl("wait", "--for=condition=Ready", "--timeout=4m", f"node/{node}")
    return requests.last_failure(APP, began)


def silence(cluster: DevCluster, targets: dict[str, Target], seconds: int) -> float:
    """For how many seconds requests fail, if the server is silent for so many."""
    with asking(targets) as requests:
        requests.await_served(2)
        began = time.monotonic()
        cluster.dev("pause", "server")
        time.sleep(seconds)
        cluster.dev("resume", "server")
        requests.await_served(12)
    failed = [sent for sent in requests.failed[APP] if sent >= began]
    return max(failed) - min(failed) if failed else 0


def ours(binary: Path, cleanup: contextlib.ExitStack) -> Iterator[Round]:
    cluster = DevCluster(binary, cleanup).up("{nodes: 3}", image=DRIVER_IMAGE)
    targets = deploy(cluster, "ext4")
    for _ in range(ROUNDS):
        yield {"death": death(cluster, targets)} | {f"{each} s": silence(cluster, targets, each) for each in SILENCES}


def upstream(_: Path, cleanup: contextlib.ExitStack) -> Iterator[Round]:
    cluster = UpstreamCluster(DEFAULTS, DRIVER_IMAGE, scratch_directory(cleanup), cleanup)
    cluster.add_nodes(3)
    # Its node only loses its links, and the driver would refuse to detach an image that is still mounted.
    yield {"death": death(cluster, deploy(cluster, "directory"))}


def compare(binary: Path) -> Table:
    # Upstream's cluster takes over the network namespace of its process.
    with ProcessPoolExecutor(2) as pool:
        figures, peer = pool.map(measure, [ours, upstream], [binary] * 2)
    shown = {name: (statistics.median(each), max(each)) for name, each in figures.items()}
    [seconds] = peer["death"]
    theirs: Value = seconds if seconds < LIMIT else f"over {LIMIT} s"
    rows = [Row("the pod answers after its node died", "s", [*shown.pop("death"), theirs])]
    rows += [Row(f"its outage if the server is silent for {name}", "s", pair) for name, pair in shown.items()]
    return Table(["median", "worst", "upstream"], rows)


if __name__ == "__main__":
    main("fencing", compare, (DRIVER_IMAGE,))
