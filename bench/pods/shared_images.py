"""Three nodes on one switch pull from Debian's registry, over a link of 100 Mbit/s. Each image is new, and has three
layers of Go programs in gzip. Times last from the create request until the last pod is `Running`, and each is of one
run.

The nodes already have the images' base layer. MEGABYTES is the size of an image before compression.
"""

import argparse
import contextlib
import itertools
import os
import time
from collections.abc import Sequence
from pathlib import Path

from harness.cluster import DevCluster, scratch_directory
from harness.objects import SLEEP, busybox
from harness.registry import Registry, programs
from harness.report import Row, Table, parse_options, write_result
from harness.waiting import wait_for
from pod_api import PodApi

MEGABYTES = int(os.environ.get("MEGABYTES", "240"))
LINK, LAYERS = "100mbit", 3
NODES = ("node-1", "node-2", "node-3")
NUMBERS = itertools.count()


class Site:
    def __init__(self, cluster: DevCluster, registry: Registry) -> None:
        self._cluster, self._registry, self._api = cluster, registry, PodApi(cluster.kubeconfig)

    def new_image(self) -> tuple[str, int]:
        """Its name, and the bytes of its own layers. Layers of different sizes have different digests."""
        layers = [self._registry.layer(programs(MEGABYTES // LAYERS + next(NUMBERS)), "gzip -1") for _ in range(LAYERS)]
        return self._registry.image(f"v{next(NUMBERS)}", layers), sum(layer.descriptor["size"] for layer in layers)

    def start(self, image: str, nodes: Sequence[str]) -> tuple[float, int]:
        """Starts a pod on each node at once. Returns the seconds, and the bytes that the registry sent."""
        before = self._registry.served_bytes()
        specs = {
            f"pod-{time.monotonic_ns()}-{node}": busybox(SLEEP, image=image) | {"nodeName": node} for node in nodes
        }
        return self._api.start_specs(specs), self._registry.served_bytes() - before

    def have_met(self) -> bool:
        """Whether each agent has found the two others on its LAN."""
        leases = self._cluster.kubectl_get("leases", "--all-namespaces")["items"]
        peers = (lease["metadata"].get("annotations", {}).get("litek8s.dev/lan-peers", "") for lease in leases)
        return sum("," in names for names in peers) >= len(NODES)


def compare(binary: Path) -> Table:
    with contextlib.ExitStack() as cleanup:
        registry = Registry(scratch_directory(cleanup))
        cluster = DevCluster(binary, cleanup, "shared").up("{nodes: 3}", f"--private-registry={registry.settings}")
        site, serving = Site(cluster, registry), cleanup.enter_context(contextlib.ExitStack())
        registry.serve(cluster.network("outside"), serving)
        (together, together_size), (in_turn, in_turn_size) = site.new_image(), site.new_image()
        wait_for("the nodes to find each other", site.have_met)
        site.start(registry.image("base", []), NODES)
        cluster.inside("outside", *f"tc qdisc add dev eth0 root tbf rate {LINK} burst 64kb latency 50ms".split())

        at_once, at_once_bytes = site.start(together, NODES)
        first, first_bytes = site.start(in_turn, NODES[:1])
        second, second_bytes = site.start(in_turn, NODES[1:2])
        serving.close()
        offline, _ = site.start(in_turn, NODES[2:])
    rows = [
        Row("three nodes start one image at once", "s", [at_once]),
        Row("… bytes from the registry, against the image's size", "×", [at_once_bytes / together_size]),
        Row("one node starts an image that no neighbour has", "s", [first]),
        Row("a second node starts it afterwards", "s", [second]),
        Row("… bytes from the registry for both, against its size", "×", [(first_bytes + second_bytes) / in_turn_size]),
        Row("a third node starts it while the registry is down", "s", [offline]),
    ]
    return Table(("litek8s",), rows, [f"The images have {together_size / 1e6:.0f} and {in_turn_size / 1e6:.0f} MB."])


if __name__ == "__main__":
    write_result("shared-images", parse_options(argparse.ArgumentParser(description=__doc__)), compare)
