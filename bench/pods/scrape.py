"""The CPU time of a node with 110 pods while Prometheus reads `/metrics`, `/metrics/cadvisor` and `/metrics/probes`, as
the median of 15 scrapes. The work differs: upstream has more series, and reads its cgroups in the background.

The nodes are those of `run.py`, one after the other. A scrape uses an open connection. Upstream's background work
counts only while a scrape lasts; litek8s reads its cgroups for each scrape.
"""

import gzip
import http.client
import os
import ssl
import time
from contextlib import closing
from dataclasses import dataclass
from pathlib import Path
from statistics import median

from harness.client import Client
from harness.hosts import inside
from harness.programs import KUBELET, run
from harness.report import UPSTREAM, Row, Table, main
from pod_api import TIMEOUT, PodApi
from pod_node import Node, running

PODS, ROUNDS = 110, int(os.environ.get("ROUNDS", 15))
# What kube-prometheus-stack reads of a node.
PATHS = ("/metrics", "/metrics/cadvisor", "/metrics/probes")
ENCODINGS = {"gzip": "with gzip", "identity": "uncompressed"}
# Seconds after the pods' start, and between two scrapes.
SETTLE, PAUSE = 15, 0.5


@dataclass(frozen=True)
class Scrape:
    # In milliseconds.
    cpu: float
    series: int


def connect(node: Node) -> http.client.HTTPSConnection:
    """To the kubelet's port, as the administrator. Upstream's kubelet signs its own certificate."""
    tls = Client(node.kubeconfig).tls
    tls.check_hostname, tls.verify_mode = False, ssl.CERT_NONE
    connection = http.client.HTTPSConnection("127.0.0.1:10250", context=tls, timeout=TIMEOUT)
    with inside(node.netns):
        connection.connect()
    connection.auto_open = False
    return connection


def scrape(node: Node, connection: http.client.HTTPSConnection, encoding: str) -> Scrape:
    time.sleep(PAUSE)
    before, answers = node.cpu(), []
    for path in PATHS:
        connection.request("GET", path, headers={"Accept-Encoding": encoding})
        response = connection.getresponse()
        if response.status != 200:
            raise RuntimeError(f"GET {path}: {response.status} {response.read().decode()}")
        answers.append((response.getheader("Content-Encoding"), response.read()))
    cpu = 1000 * (node.cpu() - before)
    lines = b"".join(gzip.decompress(body) if coding == "gzip" else body for coding, body in answers).splitlines()
    found = sum(line.startswith(b"container_memory_working_set_bytes{") and b'container="c"' in line for line in lines)
    if found != PODS:
        raise RuntimeError(f"the node with {node.runtime} reports {found} of {PODS} containers")
    return Scrape(cpu, sum(not line.startswith(b"#") for line in lines))


def measure(node: Node) -> dict[str, list[Scrape]]:
    PodApi(node.kubeconfig).start([f"pod-{number}" for number in range(PODS)])
    time.sleep(SETTLE)
    with closing(connect(node)) as connection:
        return {encoding: [scrape(node, connection, encoding) for _ in range(ROUNDS)] for encoding in ENCODINGS}


def compare(binary: Path) -> Table:
    with running(binary) as node:
        ours = measure(node)
    with running(binary) as node:
        node.replace_agent_by_kubelet()
        theirs = measure(node)
    cpu = {name: [median(x.cpu for x in side[key]) for side in (ours, theirs)] for key, name in ENCODINGS.items()}
    rows = [Row(f"CPU of one scrape, {name}", "ms", pair) for name, pair in cpu.items()]
    rows.append(Row("series in a scrape", "", [side["gzip"][-1].series for side in (ours, theirs)]))
    return Table(UPSTREAM, rows, [f"Upstream is kubelet {run(KUBELET, '--version').split()[-1]} with {node.runtime}."])


if __name__ == "__main__":
    main("scrape", compare)
