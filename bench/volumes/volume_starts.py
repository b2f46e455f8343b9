"""The start of pods with volumes of the tests' CSI driver, on a litek8s node and under upstream's kubelet.

API server, scheduler and the attach and detach controller are litek8s' under both, so only the node differs. Volumes
have 8 MiB of ext4, and are bound and detached before each start. A start lasts from the create request until a watch
shows `Running`. CPU is that of the node with the driver.
"""

import time
from concurrent.futures import ThreadPoolExecutor
from dataclasses import dataclass
from itertools import count
from pathlib import Path
from statistics import median

from harness.programs import ROOT, TOOLS, run
from harness.report import Row
from pod_api import PodApi
from pod_node import Node, running
from volume_objects import CLAIMS, await_absence, create_claims, pod_spec

DRIVER_IMAGE = TOOLS / "images/csi.tar"
FEW, MANY = 5, 50
NAMES = [f"claim-{number}" for number in range(MANY)]
SAMPLES, ROUNDS = 11, 5
# Seconds between the updates of the Node by upstream's kubelet, which mounts a volume only after reporting it in one.
STATUS_PERIOD = 10


@dataclass(frozen=True)
class Cost:
    """In milliseconds."""

    latency: float
    cpu: float

    @staticmethod
    def median(samples: list["Cost"]) -> "Cost":
        return Cost(median(one.latency for one in samples), median(one.cpu for one in samples))


class NodeWithDriver:
    def __init__(self, node: Node, name: str) -> None:
        self._node, self._api, self._numbers = node, PodApi(node.kubeconfig), count()
        self._storage = node.directory / "storage"
        run("env", f"KUBECONFIG={node.kubeconfig}", ROOT / "compat/csi/install.sh", self._storage, name)
        create_claims(self._api, NAMES, "ext4", "8Mi")
        await_absence(self._api, CLAIMS, '"Pending"')
        self.start([NAMES[:1]])

    def start(self, pods: list[list[str]]) -> Cost:
        """Starts pods with these claims at once, and removes them."""
        specs = {f"pod-{next(self._numbers)}": pod_spec(claims) for claims in pods}
        before = self._node.cpu()
        cost = Cost(1000 * self._api.start_specs(specs), 1000 * (self._node.cpu() - before))
        self._remove(list(specs))
        return cost

    def _remove(self, pods: list[str]) -> None:
        self._api.delete(pods)
        await_absence(self._api, "/apis/storage.k8s.io/v1/volumeattachments", '"attacher"')
        if violations := (self._storage / "violations").read_text():
            raise RuntimeError(f"the driver under {self._node.runtime} reports:\n{violations}")

    def single_start(self) -> float:
        """The median of starts that are spread evenly over upstream's period, without waiting for each other."""

        def start(number: int) -> float:
            time.sleep(number * STATUS_PERIOD / SAMPLES)
            return 1000 * self._api.start_specs({NAMES[number]: pod_spec([NAMES[number]])})

        with ThreadPoolExecutor(SAMPLES) as threads:
            latency = median(threads.map(start, range(SAMPLES)))
        self._remove(NAMES[:SAMPLES])
        return latency

    def scale(self, one_pod: bool) -> list[Row]:
        samples: dict[int, list[Cost]] = {FEW: [], MANY: []}
        for volumes in [FEW, MANY] * ROUNDS:
            samples[volumes].append(self.start([NAMES[:volumes]] if one_pod else [[one] for one in NAMES[:volumes]]))
        few, many = map(Cost.median, samples.values())
        what = f"{MANY} volumes in one pod{'' if one_pod else ' each'}, beside {FEW}"
        return [Row(what, "ms", [many.latency, few.latency]), Row("… CPU time", "ms", [many.cpu, few.cpu])]


def rows(binary: Path) -> list[Row]:
    with running(binary) as node:
        (node.directory / "images").mkdir()
        (node.directory / "images/csi.tar").symlink_to(DRIVER_IMAGE)
        node.replace_agent_by_kubelet()
        theirs = NodeWithDriver(node, "upstream").single_start()
    with running(binary) as node:
        node.dev("load", DRIVER_IMAGE)
        ours = NodeWithDriver(node, "node-1")
        single = Row("start of a pod with a volume, beside the kubelet", "ms", [ours.single_start(), theirs])
        return [single, *ours.scale(one_pod=True), *ours.scale(one_pod=False)]
