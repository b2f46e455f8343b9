"""Two nodes hold 2 VIPs of a pool, and later 200, each with a Service of its own. Then one more Service is created,
several times. Its cost is the processor time of the following six seconds, which include the VIP's last announcement,
less that of six idle seconds. The figures are medians, so they leave out what is done every 20 or 30 seconds.

The agents' time is that of both processes together: one holds the new VIP, and the other stands by for it. The server's
time includes the controllers.
"""

import argparse
import contextlib
import json
import os
import statistics
import time
from collections.abc import Callable
from functools import partial
from pathlib import Path

from harness.client import Client, condition
from harness.cluster import DevCluster
from harness.objects import manifest
from harness.report import Row, Table, parse_options, write_result
from harness.waiting import wait_for

FEW, MANY, ROUNDS = 2, 200, int(os.environ.get("ROUNDS", 7))
# In seconds.
WINDOW = 6
IDLE_WINDOWS = 3
SUITE = "/apis/netwrangler.dev/v1"
SERVICES = "/api/v1/namespaces/default/services"
SLICES = "/apis/discovery.k8s.io/v1/namespaces/default/endpointslices"


def cpu_milliseconds(processes: list[Path]) -> float:
    """By the clocks of clock_getcpuclockid(3), because /proc counts in hundredths of a second."""
    return 1000 * sum(time.clock_gettime(~int(process.name) << 3 | 2) for process in processes)


class Vips:
    def __init__(self, cluster: DevCluster) -> None:
        self._client, self._count = Client(cluster.kubeconfig), 0
        self._groups = [cluster.daemons("agent"), cluster.daemons("apiserver")]
        self._client.send("POST", f"{SUITE}/vipconfigs", manifest("netwrangler.dev/v1/VipConfig", "default", {}))
        network = manifest("netwrangler.dev/v1/VipNetwork", "lan", {"pool": ["192.0.2.20-192.0.2.239"]})
        self._client.send("POST", f"{SUITE}/vipnetworks", network)

    def add(self) -> None:
        name, node = f"s{self._count}", 1 + self._count % 2
        self._count += 1
        head = {"apiVersion": "discovery.k8s.io/v1", "kind": "EndpointSlice", "addressType": "IPv4"}
        metadata = {"name": name, "labels": {"kubernetes.io/service-name": name}}
        endpoints = [{"addresses": [f"192.0.2.{node}"], "nodeName": f"node-{node}"}]
        self._client.send(
            "POST", SLICES, {**head, "metadata": metadata, "ports": [{"port": 8080}], "endpoints": endpoints}
        )
        spec = {"type": "LoadBalancer", "loadBalancerClass": "netwrangler.dev/vip", "ports": [{"port": 80}]}
        self._client.send("POST", SERVICES, manifest("v1/Service", name, spec))

    def grow(self, count: int) -> None:
        while self._count < count:
            self.add()
        wait_for(f"{count} VIPs", self.are_ready, interval=1)
        time.sleep(WINDOW)

    def are_ready(self) -> bool:
        addresses = json.loads(self._client.send("GET", f"{SUITE}/vipaddresses"))["items"]
        return sum(condition(one, "Ready").get("status") == "True" for one in addresses) == self._count

    def spent(self, action: Callable[[], None], windows: int) -> list[float]:
        """The median time of the agents and of the server in windows that begin with `action`."""
        samples = []
        for _ in range(windows):
            before = [cpu_milliseconds(group) for group in self._groups]
            action()
            time.sleep(WINDOW)
            samples.append([cpu_milliseconds(group) - start for group, start in zip(self._groups, before, strict=True)])
            if not self.are_ready():
                raise RuntimeError(f"a VIP was not ready after {WINDOW} s")
        return [statistics.median(group) for group in zip(*samples, strict=True)]

    def one_more(self, count: int) -> list[float]:
        self.grow(count)
        idle = self.spent(partial(time.sleep, 0), IDLE_WINDOWS)
        return [busy - rest for busy, rest in zip(self.spent(self.add, ROUNDS), idle, strict=True)]


def compare(binary: Path) -> Table:
    with contextlib.ExitStack() as cleanup:
        vips = Vips(DevCluster(binary, cleanup, "vips").up("{nodes: 2}"))
        few, many = vips.one_more(FEW), vips.one_more(MANY)
    rows = [
        Row(f"one more VIP among {FEW}: processor time", "ms", [*few, sum(few)]),
        Row(f"one more VIP among {MANY}: processor time", "ms", [*many, sum(many)]),
        Row(f"among {MANY} against among {FEW}", "×", [many[0] / few[0], many[1] / few[1], sum(many) / sum(few)]),
    ]
    return Table(("agents", "server", "together"), rows, [f"Each figure is the median of {ROUNDS} new VIPs."])


if __name__ == "__main__":
    write_result("vip-cost", parse_options(argparse.ArgumentParser(description=__doc__)), compare)
