"""dnsperf asks from a pod for 1,000 Services, and for as many names that do not exist. dnsmasq has the same records,
and runs once in another pod and once on the node itself; the three servers take turns. In the flood, a third pod keeps
60,000 queries open, while the first asks 1,000 times a second. A lookup is that of a new name under a policy by domain
name. A policy's edit is counted until its status says that it is enforced.

Each of the policies allows one port of one pod, and they are spread over ten pods of one node. Processor time is that
of the whole process. `ROUNDS=N` in the environment sets the number of turns.
"""

import json
import os
import re
import socket
import statistics
import struct
import subprocess
import threading
import time
from contextlib import ExitStack
from ipaddress import IPv4Address
from pathlib import Path

from harness.client import Client
from harness.cluster import DevCluster
from harness.hosts import inside
from harness.objects import POLICIES, manifest
from harness.programs import run
from harness.report import Row, Table, main
from harness.waiting import wait_for
from pod_api import PodApi
from policy import await_enforced, policy, udp_socket

ROUNDS = int(os.environ.get("ROUNDS", "3"))
SERVICES, DNS_SECONDS, LOOKUPS, EDITS = 1000, 3, 200, 20
CLUSTER_DNS, NODE_IP, FORWARDER = "10.43.0.10", "192.0.2.1", ("127.0.0.1", 5335)
# Each of these pods looks up 40 names of 25 addresses.
NEIGHBOURS, NAMES, ADDRESSES = 20, 40, 25
BY_NAME = {
    "apiVersion": "policy.networking.k8s.io/v1alpha2",
    "kind": "ClusterNetworkPolicy",
    "metadata": {"name": "by-name"},
    "spec": {
        "tier": "Admin",
        "priority": 10,
        "subject": {"namespaces": {}},
        "egress": [
            {"action": "Accept", "to": [{"domainNames": ["*.example.org"]}]},
            {"action": "Deny", "to": [{"networks": ["198.18.0.0/15"]}]},
        ],
    },
}


def milliseconds_used(process: Path) -> float:
    """By all threads of a process, also those that have ended. The clock's id is that of clock_getcpuclockid(3)."""
    return 1000 * time.clock_gettime(~int(process.name) << 3 | 2)


def queries_per_second(client: Path, server: str, queries: Path, seconds: int) -> float | None:
    """`None` unless half of the answers are NXDOMAIN, and the others have no error."""
    flags = f"-s {server} -d {queries} -l {seconds} -t 1 -q 100".split()
    text = run("nsenter", f"--net={client}", "dnsperf", *flags)
    codes = {code: int(count) for code, count in re.findall(r"([A-Z]{6,}) (\d+) \(", text)}
    is_right = codes.keys() == {"NOERROR", "NXDOMAIN"} and 0.9 < codes["NOERROR"] / codes["NXDOMAIN"] < 1.1
    return sum(codes.values()) / seconds if is_right else None


def lost_in_flood(client: Path, flooder: Path, queries: Path) -> float:
    """The percentage of the client's queries that get no answer."""
    dnsperf = f"dnsperf -s {CLUSTER_DNS} -d {queries}".split()
    flood = ["nsenter", f"--net={flooder}", *dnsperf, *f"-l {DNS_SECONDS + 1} -q 60000 -t 0.2".split()]
    with subprocess.Popen(flood, stdout=subprocess.DEVNULL, stderr=subprocess.DEVNULL) as flooding:
        text = run("nsenter", f"--net={client}", *dnsperf, *f"-l {DNS_SECONDS} -Q 1000 -q 300 -t 2".split())
    if flooding.returncode != 0:
        raise RuntimeError("the flood has failed")
    sent, lost = map(int, re.findall(r"Queries (?:sent|lost): +(\d+)", text))
    return 100 * lost / sent


def throughput(node: DevCluster, api: PodApi) -> list[Row]:
    connection, hosts, queries = (
        api.connect(),
        node.directory / "hosts",
        node.directory / "queries",
    )
    with hosts.open("w") as file:
        for number in range(SERVICES):
            service = manifest("v1/Service", f"s{number}", {"ports": [{"port": 80}]})
            created = json.loads(connection.send("POST", "/api/v1/namespaces/default/services", service))
            print(
                created["spec"]["clusterIP"],
                f"s{number}.default.svc.cluster.local",
                file=file,
            )
    queries.write_text(
        "".join(f"s{n}.default.svc.cluster.local A\ns{n}.svc.cluster.local A\n" for n in range(SERVICES))
    )
    (_, client), (pod_ip, pod) = node.find_pod("p0"), node.find_pod("p1")
    rates: dict[str, list[float]] = {CLUSTER_DNS: [], pod_ip: [], NODE_IP: []}

    def rate(server: str, seconds: int) -> float:
        return wait_for(
            f"right answers of {server}",
            lambda: queries_per_second(client, server, queries, seconds),
            30,
        )

    with ExitStack() as cleanup:
        for network, address in ((pod, pod_ip), (node.network("node-1"), NODE_IP)):
            flags = f"-k -C /dev/null --pid-file= -u root -R -h -z -a {address} -H {hosts} --local=/cluster.local/"
            dnsmasq = cleanup.enter_context(
                subprocess.Popen(["nsenter", f"--net={network}", "dnsmasq", *flags.split()])
            )
            cleanup.callback(dnsmasq.terminate)
        for server in rates:
            rate(server, 1)
        for _ in range(ROUNDS):
            for server, measured in rates.items():
                measured.append(rate(server, DNS_SECONDS))
    lost = lost_in_flood(client, node.find_pod("p2")[1], queries)
    ours, in_pod, on_node = map(statistics.median, rates.values())
    return [
        Row("DNS queries a second", "", [round(ours)]),
        Row("… against dnsmasq in a pod", "×", [ours / in_pod]),
        Row("… against dnsmasq on the node", "×", [ours / on_node]),
        Row("a pod's queries that are lost in another pod's flood", "%", [lost]),
    ]


def serve_names(server: socket.socket) -> None:
    """`FIRST-COUNT.example.org` has COUNT addresses, from the FIRST of 198.18.0.0/15 on."""
    while True:
        query, client = server.recvfrom(512)
        first, count = map(int, query[13 : 13 + query[12]].split(b"-"))
        addresses = (IPv4Address("198.18.0.0") + first + number for number in range(count))
        records = b"".join(struct.pack("!HHHIH", 0xC00C, 1, 1, 3600, 4) + one.packed for one in addresses)
        question = query[12 : query.index(0, 12) + 5]
        server.sendto(
            query[:2] + struct.pack("!5H", 0x8180, 1, count, 0, 0) + question + records,
            client,
        )


def look_up(pod: Path, first: int, names: int, addresses: int) -> bool:
    """One name after the other. Returns whether each had its addresses."""
    with udp_socket(pod) as client:
        client.settimeout(10)
        for number in range(first, first + names * addresses, addresses):
            labels = (f"{number}-{addresses}".encode(), b"example", b"org", b"")
            name = b"".join(bytes([len(label)]) + label for label in labels)
            client.sendto(
                struct.pack("!6H", 1, 0x100, 1, 0, 0, 0) + name + b"\0\1\0\1",
                (CLUSTER_DNS, 53),
            )
            if client.recv(1500)[7] != addresses:
                return False
    return True


def lookups(node: DevCluster, agent: Path) -> list[Row]:
    with inside(node.network("node-1")):
        server = socket.socket(socket.AF_INET, socket.SOCK_DGRAM)
    server.bind(FORWARDER)
    threading.Thread(target=serve_names, args=(server,), daemon=True).start()
    forwarders = "--from-literal=forwarders=example.org {}:{}".format(*FORWARDER)
    node.kubectl("create", "configmap", "--namespace=kube-system", "litek8s-dns", forwarders)
    node.create(BY_NAME)
    node.kubectl("wait", "--for=condition=Enforced", "cnp/by-name", "--timeout=60s")
    pods = [node.find_pod(f"p{number}")[1] for number in range(NEIGHBOURS + 1)]
    wait_for("the forwarder", lambda: look_up(pods[0], 0, 1, 1) or None)
    costs = []
    for neighbours in (range(1, 2), range(2, NEIGHBOURS + 1)):
        answered = [look_up(pods[number], number * NAMES * ADDRESSES, NAMES, ADDRESSES) for number in neighbours]
        time.sleep(2)
        before = milliseconds_used(agent)
        if not all([*answered, look_up(pods[0], neighbours.start * LOOKUPS, LOOKUPS, 1)]):
            raise RuntimeError("a lookup has failed")
        costs.append((milliseconds_used(agent) - before) / LOOKUPS)
    node.kubectl("delete", "cnp/by-name")
    return [
        Row(
            "the agent's processor time for a lookup, beside 1,000 and 20,000 addresses",
            "ms",
            costs,
        )
    ]


def edit(connection: Client, port: int) -> None:
    edited = json.loads(connection.send("PUT", f"{POLICIES}/n0", policy("n0", "p0", "p20", port)))
    status = "/apis/litek8s.dev/v1/namespaces/default/networkpolicystatuses/n0"

    def is_enforced() -> bool | None:
        time.sleep(0.3)
        found = json.loads(connection.send("GET", status))
        is_current = found["spec"]["policyGeneration"] == edited["metadata"]["generation"]
        return (is_current and found["status"]["conditions"][0]["status"] == "True") or None

    wait_for("the edit to be enforced", is_enforced)


def edits(node: DevCluster, api: PodApi, daemons: list[Path]) -> list[Row]:
    connection, costs = api.connect(), []
    for numbers in (range(10), range(10, 1000)):
        for number in numbers:
            connection.send(
                "POST",
                POLICIES,
                policy(f"n{number}", f"p{number % 10}", "p20", 1000 + number),
            )
        await_enforced(node, f"n{numbers[-1]}")
        edit(connection, 9000 + numbers.start)
        time.sleep(2)
        before = list(map(milliseconds_used, daemons))
        for number in range(EDITS):
            edit(connection, 10000 + number)
        costs.append([(milliseconds_used(one) - used) / EDITS for one, used in zip(daemons, before, strict=True)])
    return [
        Row(
            f"the {role}'s processor time for an edit, among 10 and 1,000 policies",
            "ms",
            [one[at] for one in costs],
        )
        for at, role in enumerate(("server", "agent"))
    ]


def with_ratio(row: Row) -> Row:
    few, many = map(float, row.values)
    return Row(row.what, row.unit, [few, many, f"{many / few:.2f} ×"])


def measure(binary: Path) -> Table:
    with ExitStack() as cleanup:
        node = DevCluster(binary, cleanup, "names").up("nodes: 1")
        api = PodApi(node.kubeconfig)
        for number in range(NEIGHBOURS + 1):
            api.start([f"p{number}"], app=f"p{number}")
        [server], [agent] = node.daemons("apiserver"), node.daemons("agent")
        rows = throughput(node, api)
        costs = lookups(node, agent) + edits(node, api, [server, agent])
    notes = [f"dnsmasq has the version {run('dnsmasq', '--version').split()[2]}."]
    return Table(
        ["figure", "among many", "many against few"],
        rows + list(map(with_ratio, costs)),
        notes,
    )


if __name__ == "__main__":
    main("names", measure)
