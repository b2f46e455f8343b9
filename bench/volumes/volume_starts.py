"""The start of pods with volumes of the tests' CSI driver, on a litek8s node and under upstream's kubelet."""

import time
from dataclasses import dataclass
from itertools import count
from pathlib import Path
from statistics import median

from pod_api import PodApi
from pod_node import TOOLS, UPSTREAM, Node, output, running
from pod_report import HEADER, row
from volume_objects import CLAIMS, await_absence, create_claims, pod_spec

DRIVER_IMAGE = TOOLS / "images/csi.tar"
FEW, MANY = 5, 50
NAMES = [f"claim-{number}" for number in range(MANY)]
SAMPLES, ROUNDS = 10, 5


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
        output("env", f"KUBECONFIG={node.kubeconfig}", UPSTREAM.parent / "csi/install.sh", self._storage, name)
        create_claims(self._api, NAMES, "ext4", "8Mi")
        await_absence(self._api, CLAIMS, '"Pending"')
        self.start([NAMES])
        self.await_detached()

    def start(self, pods: list[list[str]]) -> Cost:
        """Starts pods with these claims at once, and removes them."""
        specs = {f"pod-{next(self._numbers)}": pod_spec(claims) for claims in pods}
        before = self._node.cpu()
        cost = Cost(1000 * self._api.start_specs(specs), 1000 * (self._node.cpu() - before))
        self._api.delete(list(specs))
        return cost

    def await_detached(self) -> None:
        await_absence(self._api, "/apis/storage.k8s.io/v1/volumeattachments", '"attacher"')
        if violations := (self._storage / "violations").read_text():
            raise RuntimeError(f"the driver under {self._node.runtime} reports:\n{violations}")

    def scale(self, rounds: int, one_pod: bool) -> dict[int, Cost]:
        samples: dict[int, list[Cost]] = {FEW: [], MANY: []}
        for volumes in [FEW, MANY] * rounds:
            samples[volumes].append(self.start([NAMES[:volumes]] if one_pod else [[one] for one in NAMES[:volumes]]))
            self.await_detached()
        return {volumes: Cost.median(costs) for volumes, costs in samples.items()}


def single_starts(both: list[NodeWithDriver]) -> str:
    samples: dict[NodeWithDriver, list[float]] = {node: [] for node in both}
    for number in range(SAMPLES):
        for node in both:
            time.sleep(0.3 + number / SAMPLES)
            samples[node].append(node.start([[NAMES[number]]]).latency)
    for node in both:
        node.await_detached()
    return row("one pod with a volume: create to Running", " ms", list(map(median, samples.values())), factor=3)


def table(binary: Path) -> list[str]:
    with running(binary) as node, running(binary, "peer") as peer:
        output(*node.dev("load", DRIVER_IMAGE))
        (peer.directory / "images").mkdir()
        (peer.directory / "images/csi.tar").symlink_to(DRIVER_IMAGE)
        peer.replace_agent_by_kubelet()
        ours, theirs = NodeWithDriver(node, "node-1"), NodeWithDriver(peer, "upstream")
        lines = [*HEADER, single_starts([ours, theirs])]
        for where, one_pod in (("in one pod", True), ("in one pod each", False)):
            both, against = [ours.scale(ROUNDS, one_pod), theirs.scale(1, one_pod)], f"{MANY} against {FEW}, {where}"
            lines += [
                *(row(f"{size} volumes {where}", " ms", [one[size].latency for one in both]) for size in (FEW, MANY)),
                row(f"{against}: time", "×", [one[MANY].latency / one[FEW].latency for one in both], limit=12),
                row(f"{against}: CPU", "×", [one[MANY].cpu / one[FEW].cpu for one in both], limit=12),
            ]
        return lines
