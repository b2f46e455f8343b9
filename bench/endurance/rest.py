"""Idle clusters with 20 sleeping pods, five Services and a NetworkPolicy are measured for two minutes. litek8s has a
public server and two homes, or a server in each of those sites. It also runs a VIP, the mesh and monitoring. Upstream
has none of these, enforces no policy, and always has one server.

The three clusters run side by side. The traffic is that of the busier home's port of the switch: IP bytes in both
directions, scaled to 30 days. A store has an ext4 loop device to itself, whose written sectors count. Memory is the
anonymous proportional set size. A node is all its processes but the pods' own.
"""

import contextlib
import json
import multiprocessing
import os
import threading
import time
from collections.abc import Callable
from concurrent.futures import ProcessPoolExecutor
from dataclasses import dataclass, replace
from functools import partial
from pathlib import Path

from harness.client import condition
from harness.cluster import Cluster, DevCluster, scratch_directory
from harness.objects import busybox, ingress_policy, manifest
from harness.processes import mebibytes, processes, runs_busybox
from harness.programs import BUSYBOX, KUBELET, TOOLS, run
from harness.report import UPSTREAM, Row, Table, main
from harness.upstream_cluster import DEFAULTS, UpstreamCluster
from harness.waiting import eventually, expect

# In seconds. The window has eight scrapes, and one probe of the full size on each path.
SETTLE, WINDOW = 30, int(os.environ.get("WINDOW", 120))
APPS, REPLICAS = "abcde", 4
VIP = "10.99.0.50"
DAY, ETHERNET_HEADER = 86400, 14


@dataclass(frozen=True)
class Side:
    """What is observed of one cluster."""

    # The network of the switch, and its ports that stand for the homes' lines.
    switch: Path
    lines: list[str]
    # The mount point of a server's store, which has a loop device to itself.
    disk: Path
    server: list[Path]
    # Part of the path of the cgroups of a node that is no server.
    node: str
    # Fails unless the cluster does its work.
    check: Callable[[], object]
    leader: Callable[[], str] = lambda: ""


@dataclass(frozen=True)
class Usage:
    """Per second in a result, and since any start in a reading."""

    line_bytes: list[float]
    disk_bytes: float
    server_cpu: float
    node_cpu: float


@dataclass(frozen=True)
class Result:
    usage: Usage
    server_mib: float
    node_mib: float
    leader: str


def deploy(cluster: Cluster) -> None:
    for app in APPS:
        labels = {"app": app}
        template = {"metadata": {"labels": labels}, "spec": busybox()}
        spec = {"replicas": REPLICAS, "selector": {"matchLabels": labels}, "template": template}
        kind = "LoadBalancer" if app == APPS[0] else "ClusterIP"
        service = {"type": kind, "selector": labels, "ports": [{"port": 80}]}
        cluster.create(manifest("apps/v1/Deployment", app, spec), manifest("v1/Service", app, service))
    cluster.create(ingress_policy("isolation", APPS[1], {"from": [{"podSelector": {"matchLabels": {"app": "a"}}}]}))


def check_pods(cluster: Cluster) -> None:
    ready = [condition(pod, "Ready").get("status") for pod in cluster.kubectl_get("pods")["items"]]
    expect(ready == ["True"] * len(APPS) * REPLICAS, f"the pods are ready: {ready}")


def check_ours(cluster: DevCluster, holder: str) -> None:
    check_pods(cluster)
    nodes = cluster.kubectl_get("nodes")["items"]
    for node in nodes:
        routes = json.loads(node["metadata"]["annotations"]["litek8s.dev/wireguard-routes"])
        expect(list(routes.values()) == ["direct"] * (len(nodes) - 1), routes)
    expect(f" {VIP}/" in cluster.inside(holder, "ip", "address"), f"{holder} lacks the VIP")
    expect(cluster.kubectl_get("nodepolicies")["items"], "no node has a policy")
    query = "/prometheus/api/v1/query?query=up"
    up = [series["value"][1] for series in json.loads(cluster.kubectl("get", "--raw", query))["data"]["result"]]
    # Each server, and two jobs of each node.
    expect(up == ["1"] * (len(cluster.daemons("apiserver")) + 2 * len(nodes)), f"the targets are up: {up}")


def ours(servers: int, binary: Path, cleanup: contextlib.ExitStack) -> Side:
    """A public server, and one machine in each of two homes."""
    cluster = DevCluster(binary, cleanup)
    topology, holder = ("homes", "node-1") if servers == 1 else ("sites", "server-2")
    cluster.dev("up", f"--topology={topology}", "--lossy-disks", "--kubeconfig", cluster.kubeconfig)
    cluster.dev("load", BUSYBOX)
    for node in ("node-1", "node-2") if servers > 1 else ():
        cluster.set_power(node, on=False)
        cluster.kubectl("delete", "node", node)
    config = {"clusterCIDRs": ["10.42.0.0/16", "10.43.0.0/16"], "defaultLoadBalancer": True}
    network = {"interface": "eth0", "networkCIDR": "10.99.0.0/24", "gatewayIP": "10.99.0.1", "pool": [f"{VIP}-{VIP}"]}
    selector = {"nodeSelector": {"matchLabels": {"kubernetes.io/hostname": holder}}}
    cluster.create(
        manifest("netwrangler.dev/v1/VipConfig", "default", config),
        manifest("netwrangler.dev/v1/VipNetwork", "home", network | selector),
    )
    deploy(cluster)
    store = Path(f"/run/litek8s/dev/{cluster.name}/server")
    server = [it for it in cluster.daemons("apiserver") if f"{store}\0".encode() in (it / "cmdline").read_bytes()]
    lines, node = ["lan-home-1", "lan-home-2"], f"/litek8s-{cluster.name}-node-1"
    return Side(
        cluster.network("lan"), lines, store, server, node, partial(check_ours, cluster, holder), cluster.leader
    )


def upstream(_binary: Path, cleanup: contextlib.ExitStack) -> Side:
    directory = scratch_directory(cleanup)
    image, store = directory / "etcd.img", directory / "etcd"
    run("truncate", "--size=2G", image)
    run("mkfs.ext4", "-qF", "-Elazy_itable_init=0,lazy_journal_init=0", image)
    store.mkdir()
    run("mount", "-oloop", image, store)
    cleanup.callback(run, "umount", "--lazy", store)
    cluster = UpstreamCluster(replace(DEFAULTS, durable=True), BUSYBOX, directory, cleanup)
    cluster.add_nodes(3)
    deploy(cluster)
    programs = TOOLS / "upstream/bin"
    server = processes(lambda it: (it / "cwd").samefile(directory) and (it / "exe").resolve().parent == programs)
    lines, node = ["node-1-eth0", "node-2-eth0"], f"/litek8s-upstream-{os.getpid()}-node-1"
    return Side(Path(f"/proc/{os.getpid()}/ns/net"), lines, store, list(server), node, partial(check_pods, cluster))


def node_processes(side: Side) -> list[Path]:
    """Without the workload's own."""
    return list(processes(lambda it: side.node in (it / "cgroup").read_text() and not runs_busybox(it)))


def cpu_seconds(of: list[Path]) -> float:
    """With the children that have ended, such as kube-proxy's iptables."""
    ticks = 0
    for process in of:
        with contextlib.suppress(FileNotFoundError, ProcessLookupError):
            ticks += sum(map(int, (process / "stat").read_text().rpartition(")")[2].split()[11:15]))
    return ticks / os.sysconf("SC_CLK_TCK")


def read(side: Side) -> Usage:
    links = json.loads(run("nsenter", f"--net={side.switch}", "ip", "-json", "-stats", "link"))
    counters = {link["ifname"]: (link["stats64"]["rx"], link["stats64"]["tx"]) for link in links}
    lines = [sum(way["bytes"] - ETHERNET_HEADER * way["packets"] for way in counters[port]) for port in side.lines]
    run("sync", "--file-system", side.disk)
    device = side.disk.stat().st_dev
    sectors = int(Path(f"/sys/dev/block/{os.major(device)}:{os.minor(device)}/stat").read_text().split()[6])
    return Usage(lines, 512 * sectors, cpu_seconds(side.server), cpu_seconds(node_processes(side)))


SIDES: dict[str, Callable[[Path, contextlib.ExitStack], Side]] = {
    "one": partial(ours, 1),
    "three": partial(ours, 3),
    "upstream": upstream,
}


def measure(binary: Path, started: threading.Barrier, name: str) -> Result:
    with contextlib.ExitStack() as cleanup:
        # Nobody waits for a cluster that has failed to start.
        cleanup.callback(started.abort)
        side = SIDES[name](binary, cleanup)
        expect(side.server, f"the cluster {name} has no server")
        eventually(f"the cluster {name} to work", side.check, interval=2)
        started.wait()
        time.sleep(SETTLE)
        began, before = time.monotonic(), read(side)
        time.sleep(WINDOW)
        seconds, after = time.monotonic() - began, read(side)
        usage = Usage(
            [(end - start) / seconds for start, end in zip(before.line_bytes, after.line_bytes, strict=True)],
            (after.disk_bytes - before.disk_bytes) / seconds,
            (after.server_cpu - before.server_cpu) / seconds,
            (after.node_cpu - before.node_cpu) / seconds,
        )
        server, node = (
            sum(mebibytes(process / "smaps_rollup", "Pss_Anon") for process in group)
            for group in (side.server, node_processes(side))
        )
        # No cluster is checked or stopped while another is measured.
        started.wait()
        side.check()
        return Result(usage, server, node, side.leader())


def compare(binary: Path) -> Table:
    """The clusters run side by side, each from a process of its own."""
    with multiprocessing.Manager() as manager, ProcessPoolExecutor(len(SIDES)) as pool:
        barrier = manager.Barrier(len(SIDES))
        sides = [pool.submit(measure, binary, barrier, name) for name in SIDES]
        for side in sides:
            # The cause is reported, and not the others' broken barrier.
            if not isinstance(side.exception(), threading.BrokenBarrierError):
                side.result()
        one, three, theirs = (side.result() for side in sides)

    def pair(figure: Callable[[Result], float], own: Result = one) -> list[float]:
        return [figure(own), figure(theirs)]

    def line(of: Result) -> float:
        return max(of.usage.line_bytes) * 30 * DAY / 1e9

    def disk(of: Result) -> float:
        return of.usage.disk_bytes * DAY / 1e6

    rows = [
        Row("a home's internet traffic in a month", "GB", pair(line)),
        Row("… with three servers", "GB", pair(line, three)),
        Row("a server's writes to its disk in a day", "MB", pair(disk)),
        Row("… with three servers", "MB", pair(disk, three)),
        Row("a server's CPU time, of one core", "%", pair(lambda of: 100 * of.usage.server_cpu)),
        Row("… with three servers", "%", pair(lambda of: 100 * of.usage.server_cpu, three)),
        Row("a server's anonymous memory", "MiB", pair(lambda of: of.server_mib)),
        Row("… with three servers", "MiB", pair(lambda of: of.server_mib, three)),
        Row("a node's CPU time, of one core", "%", pair(lambda of: 100 * of.usage.node_cpu)),
        Row("a node's anonymous memory", "MiB", pair(lambda of: of.node_mib)),
    ]
    upstream_note = f"Upstream is {run(KUBELET, '--version').strip()}."
    leader_note = f"The leader of three was {'public' if three.leader == 'server' else 'in a home'}."
    return Table(UPSTREAM, rows, [upstream_note, leader_note])


if __name__ == "__main__":
    main("rest", compare)
