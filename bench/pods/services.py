"""The nodes are those of `pods`; upstream's also runs kube-proxy in nftables mode with its default timers, and CoreDNS.
Each Service has one endpoint. A change lasts until a new connection arrives at the new endpoint. A first sync lasts
from the start of the process until the Services answer. Half of the DNS names do not exist.

API server and controllers are litek8s' for both. Clients are in the node's network namespace and try to connect every 2
ms. "Ready to first answer" begins at the watch event that shows a pod as ready, for 100 pods one after another
(upstream: 20, so its p99 is the longest). Our first sync is the start of the whole agent.

A new connection includes Python's own time. The same without a Service is measured in turns with it, and "5000 against
5" compares the two quotients. dnsperf asks by UDP from outside the node's cgroup. CoreDNS has the plugins `errors`,
`kubernetes` and `cache`. Memory is the proportional set size without the containers' own processes, before the Services
are made.
"""

import json
import re
import statistics
import subprocess
import sys
import time
from concurrent.futures import Executor
from dataclasses import dataclass
from functools import partial
from pathlib import Path
from typing import Protocol

from harness.client import Client, Json
from harness.objects import manifest
from harness.programs import KUBELET, run
from harness.report import UPSTREAM, Row, Table, main
from pod_api import TIMEOUT, PodApi
from pod_node import Node, running
from service_probe import Address, Backend, connects, threads_in, when

KUBE_PROXY, COREDNS = KUBELET.with_name("kube-proxy"), KUBELET.with_name("coredns")
SERVICES = "/api/v1/namespaces/default/services"
SLICES = "/apis/discovery.k8s.io/v1/namespaces/default/endpointslices"
NODE_IP, PORTS = "192.0.2.1", (8080, 8081)
HTTPD = ["sh", "-c", "trap 'exit 0' TERM; httpd -f -p 8080 & wait"]
FEW, MANY, CHANGES, CONNECTIONS, DNS_SECONDS = 5, 5000, 10, 20000, 5
# Longer than kube-proxy's minSyncPeriod, so that it does not hold a change back.
PAUSE = 1.5


class Proxy(Protocol):
    """What serves Services and DNS on a node."""

    table: str
    pods: int

    def start(self) -> None: ...
    def stop(self) -> None: ...
    def start_dns(self) -> str:
        """Returns the address of the server."""


class Agent:
    table, pods = "inet litek8s-services", 100

    def __init__(self, node: Node) -> None:
        self._node = node

    def start(self) -> None:
        self._node.dev("up", "--nodes=1", "--kubeconfig", self._node.kubeconfig)

    def stop(self) -> None:
        self._node.dev("kill", "node-1")

    def start_dns(self) -> str:
        return "10.43.0.10"


class KubeProxy:
    table, pods = "ip kube-proxy", 20

    def __init__(self, node: Node) -> None:
        self._node, self._kubeconfig = node, node.directory / "kubelet.conf"
        self.start()

    def start(self) -> None:
        # Without a limit of conntrack entries it changes no setting of the machine.
        flags = "--proxy-mode=nftables --hostname-override=upstream --conntrack-max-per-core=0 --oom-score-adj=0"
        self._process = self._node.spawn(KUBE_PROXY, f"--kubeconfig={self._kubeconfig}", *flags.split())

    def stop(self) -> None:
        self._process.terminate()
        self._process.wait(TIMEOUT)

    def start_dns(self) -> str:
        # Its syncs would count as CoreDNS' CPU.
        self.stop()
        context = json.loads(self._kubeconfig.read_text())["current-context"]
        kubernetes = f"kubernetes cluster.local in-addr.arpa {{\nkubeconfig {self._kubeconfig} {context}\nttl 30\n}}"
        corefile = self._node.directory / "Corefile"
        corefile.write_text(f".:53 {{\nbind {NODE_IP}\nerrors\n{kubernetes}\ncache 30\n}}\n")
        self._node.spawn(COREDNS, "-conf", corefile)
        return NODE_IP


@dataclass
class Figures:
    """Times in milliseconds, connections in microseconds, memory in MiB."""

    ready: list[float]
    memory: float
    server_memory: float
    connection: dict[int, tuple[float, float]]
    change: float
    first_sync: float
    dns: float


def create_service(client: Client, name: str, selector: dict[str, str] | None = None) -> Address:
    spec = {"ports": [{"name": "http", "port": 80, "targetPort": PORTS[0]}], "selector": selector}
    return json.loads(client.send("POST", SERVICES, manifest("v1/Service", name, spec)))["spec"]["clusterIP"], 80


def endpoint_slice(name: str, port: int) -> Json:
    head = {"apiVersion": "discovery.k8s.io/v1", "kind": "EndpointSlice", "addressType": "IPv4"}
    metadata = {"name": name, "labels": {"kubernetes.io/service-name": name}}
    ports, endpoints = [{"name": "http", "port": port}], [{"addresses": [NODE_IP]}]
    return {**head, "metadata": metadata, "ports": ports, "endpoints": endpoints}


def ready_to_answer(api: PodApi, inside: Executor, pods: int) -> list[float]:
    service, times = create_service(api.connect(), "web", {"app": "web"}), []
    for number in range(pods):
        name = f"web-{number}"
        answered = inside.submit(when, name, lambda: connects(service))
        api.start([name], HTTPD, "web")
        times.append(1000 * max(0.0, answered.result() - api.when(name, "Running")))
        api.delete([name])
    return times


def connection_times(backend: Backend, service: Address) -> tuple[float, float]:
    """Through the Service, and to its endpoint."""
    through, direct = [], []
    # The machine's speed drifts by more than the difference, so single connections take turns.
    for _ in range(CONNECTIONS):
        through += backend.connect_time(service, 1)
        direct += backend.connect_time((NODE_IP, PORTS[0]), 1)
    return 1e6 * statistics.median(through), 1e6 * statistics.median(direct)


def queries_per_cpu_second(node: Node, server: str) -> float:
    names = (f"s{n}.default.svc.cluster.local A\ns{n}.svc.cluster.local A\n" for n in range(MANY))
    queries = node.directory / "queries"
    queries.write_text("".join(names))

    def ask(seconds: int) -> tuple[int, bool]:
        flags = f"-s {server} -d {queries} -l {seconds} -t 1 -q 20".split()
        line = ["nsenter", f"--net={node.netns}", "dnsperf", *flags]
        text = subprocess.run(line, capture_output=True, text=True, check=False).stdout
        codes = {code: int(count) for code, count in re.findall(r"([A-Z]{6,}) (\d+) \(", text)}
        is_right = codes.keys() == {"NOERROR", "NXDOMAIN"} and 0.9 < codes["NOERROR"] / codes["NXDOMAIN"] < 1.1
        return sum(codes.values()), is_right

    when("right answers of DNS", lambda: ask(1)[1])
    before = node.cpu()
    answers, is_right = ask(DNS_SECONDS)
    if not is_right:
        raise RuntimeError(f"{server} gave wrong answers")
    return answers / (node.cpu() - before)


def measure(node: Node, proxy: Proxy, inside: Executor) -> Figures:
    api, services, connection = PodApi(node.kubeconfig), list[Address](), {}
    backends = [inside.submit(Backend, port).result() for port in PORTS]

    def answers(backend: Backend, *wanted: Address) -> float:
        return max(when(str(one), partial(backend.is_behind, one)) for one in wanted)

    sleepers = [f"sleep-{number}" for number in range(20)]
    api.start(sleepers)
    time.sleep(10)
    memory, server_memory = node.memory(), node.server_memory()
    api.delete(sleepers)
    ready = ready_to_answer(api, inside, proxy.pods)

    for count in (FEW, MANY):
        client = api.connect()
        print(f"{proxy.table}: {count} Services", file=sys.stderr)
        for number in range(len(services), count):
            services.append(create_service(client, f"s{number}"))
            client.send("POST", SLICES, endpoint_slice(f"s{number}", PORTS[0]))
        inside.submit(answers, backends[0], services[-1]).result()
        time.sleep(2 * PAUSE)
        # Early probes of the last Service have left entries without DNAT in conntrack, which a reused port would meet.
        connection[count] = inside.submit(connection_times, backends[0], services[-2]).result()

    changes, client = [], api.connect()
    for number in range(1, CHANGES + 1):
        time.sleep(PAUSE)
        began = time.monotonic()
        moved = inside.submit(answers, backends[1], services[number])
        client.send("PUT", f"{SLICES}/s{number}", endpoint_slice(f"s{number}", PORTS[1]))
        changes.append(moved.result() - began)
        backends[0].accepted()

    proxy.stop()
    run("nsenter", f"--net={node.netns}", "nft", "delete", "table", *proxy.table.split())
    began = time.monotonic()
    synced = inside.submit(answers, backends[0], services[0], services[MANY // 2], services[-1])
    proxy.start()
    first_sync = synced.result() - began
    dns = queries_per_cpu_second(node, proxy.start_dns())
    return Figures(ready, memory, server_memory, connection, 1000 * statistics.median(changes), 1000 * first_sync, dns)


def rows(both: list[Figures]) -> list[Row]:
    def percentile(times: list[float], percent: int) -> float:
        return sorted(times)[-(-len(times) * percent // 100) - 1]

    def overhead(one: Figures, count: int) -> float:
        return one.connection[count][0] / one.connection[count][1]

    ours, many = both[0], f"{MANY} Services"
    cluster = ours.memory + ours.server_memory
    return [
        Row("pod ready to first answer, p50", "ms", [percentile(one.ready, 50) for one in both]),
        Row("pod ready to first answer, p99", "ms", [percentile(one.ready, 99) for one in both]),
        Row(f"{many}: one endpoint's change", "ms", [one.change for one in both]),
        Row(f"{many}: first sync", "ms", [one.first_sync for one in both]),
        Row(f"{many}: a new connection", "µs", [one.connection[MANY][0] for one in both]),
        Row(f"{FEW} Services: a new connection", "µs", [one.connection[FEW][0] for one in both]),
        Row(
            f"a new connection, {MANY} against {FEW}",
            "×",
            [overhead(x, MANY) / overhead(x, FEW) for x in both],
        ),
        Row("DNS: CPU of a query", "µs", [1e6 / one.dns for one in both]),
        Row("20 pods: memory of the node", "MiB", [one.memory for one in both]),
        Row("… with its API server", "MiB", [cluster]),
    ]


def compare(binary: Path) -> Table:
    with running(binary) as node, threads_in(node.netns) as inside:
        ours = measure(node, Agent(node), inside)
    print(f"litek8s: {ours}", file=sys.stderr)
    with running(binary) as node, threads_in(node.netns) as inside:
        node.replace_agent_by_kubelet()
        theirs = measure(node, KubeProxy(node), inside)
    versions = (run(KUBE_PROXY, "--version").split()[-1], run(COREDNS, "--version").split()[0])
    notes = ["Upstream is kube-proxy {} and {}.".format(*versions), f"A new connection is the median of {CONNECTIONS}."]
    return Table(UPSTREAM, rows([ours, theirs]), notes)


if __name__ == "__main__":
    main("services", compare, (KUBE_PROXY, COREDNS))
