"""Other programs of the nodes go and come back. All traffic returns, none leaks, and nothing of theirs is changed."""

import contextlib
import json
import re
import socket
import threading
import time
from collections.abc import Iterator
from pathlib import Path

import bgp
from checks import LAN_VIP, OFFICE, web_pods
from gateway_clients import FAR, GATEWAY
from harness.client import condition
from harness.hosts import inside
from harness.programs import run
from harness.traffic import MIRROR_PORT, await_answer, fetch, mirror
from harness.upstream_cluster import CLIENT, UpstreamCluster
from harness.waiting import INTERVAL, eventually, expect
from networks.program import Program
from release import LARGE_FILE, VIPS, Pod, Release

DISCARD_PORT = 9
# Seconds for the agents to react to a program's absence.
DOWNTIME = 3
STATE = """ip -4 rule; ip -4 route show table all; ip -4 -oneline address; ip -4 neighbour show nud permanent
    ip -oneline link; iptables-save; cd /proc/sys/net/ipv4/conf
    grep -s . */rp_filter */src_valid_mark */accept_local */arp_ignore */arp_announce */forwarding */proxy_arp || :"""
# What changes with pods and Services, counters and dates, and what is ours.
IGNORED = re.compile(r"veth|cali[0-9a-f]{11}|KUBE-|CNI-|kube-ipvs0|^[#:]|litek8s|proto 11[0-9]\b")
State = dict[str, list[str]]


def foreign_state(cluster: UpstreamCluster) -> State:
    """The lines that describe each node's links, addresses, routes, rules and sysctls."""
    # A link that is made again has another index.
    texts = {name: re.sub(r"(?m)^\d+: ", "", node.shell(STATE)) for name, node in cluster.nodes.items()}
    return {name: [line for line in text.splitlines() if not IGNORED.search(line)] for name, text in texts.items()}


def unchanged(release: Release, before: State) -> None:
    """All that was there still is, and iptables has no further rule."""
    for node, now in foreign_state(release.cluster).items():
        # Under rp_filter=1 the agent turns this on for some links, and records each in a rule until it has undone that.
        recorded = re.findall(r"iif (\S+) .*proto 117", release.cluster.nodes[node].shell("ip rule"))
        now += [f"{link}/src_valid_mark:0" for link in recorded]
        gone = [line for line in before[node] if line not in now]
        added = [line for line in now if line.startswith("-A ") and line not in before[node]]
        expect(not gone and not added, f"{node} lost {gone} and gained {added}")


def confine(release: Release) -> list[Pod]:
    """A gateway with a client on each node."""
    cluster = release.cluster
    release.create_gateway_pod("exit", FAR)
    cluster.apply("netwrangler.dev/v1/VipGateway", "exit", GATEWAY)
    for node in cluster.nodes:
        release.create_pod(f"confined-{node}", node, {"app": "confined"})

    def enforced() -> None:
        found = condition(cluster.get(f"{VIPS}/vipgateways/exit"), "Enforced")
        expect(found.get("status") == "True", found)

    eventually("all nodes to enforce the gateway", enforced)
    return [release.await_pod(f"confined-{node}") for node in cluster.nodes]


def await_server(network: Path, address: str, name: str) -> None:
    """It answers, also with packets of full size."""
    await_answer(network, address, name)
    eventually(f"a large file of {name}", lambda: expect(fetch(network, address, path="/large") == LARGE_FILE, "cut"))


def all_traffic(release: Release, confined: list[Pod]) -> None:
    """What the earlier checks have set up works on every node."""
    cluster, web = release.cluster, web_pods(release)
    for pod in web:
        for address in (*release.await_vips("pool"), bgp.VIP):
            await_server(cluster.client.network, address, pod.name)
        await_server(cluster.network("server"), LAN_VIP, pod.name)
        await_server(pod.network, OFFICE, "vpn")
        await_server(cluster.network(pod.node), OFFICE, "vpn")
    for pod in confined:
        await_server(pod.network, FAR, "exit")
        for other in web:
            await_server(other.network, pod.address, pod.name)
    with mirror(cluster.client.network):
        await_answer(release.await_pod("out-1").network, CLIENT, *release.await_vips("out"), port=MIRROR_PORT)


@contextlib.contextmanager
def sending(flows: list[tuple[Path, str]]) -> Iterator[None]:
    """From each network to its address, all the time: a datagram of a new connection, and one of a lasting one."""
    done = threading.Event()

    def send(network: Path, address: str) -> None:
        with inside(network), socket.socket(type=socket.SOCK_DGRAM) as lasting:
            while not done.wait(INTERVAL / 10):
                with socket.socket(type=socket.SOCK_DGRAM) as new:
                    for sender in (new, lasting):
                        with contextlib.suppress(OSError):
                            sender.sendto(b"", socket.MSG_DONTWAIT, (address, DISCARD_PORT))

    threads = [threading.Thread(target=send, args=flow, daemon=True) for flow in flows]
    for thread in threads:
        thread.start()
    try:
        yield
    finally:
        done.set()
        for thread in threads:
            thread.join()


@contextlib.contextmanager
def without_leaks(release: Release, confined: list[Pod]) -> Iterator[None]:
    """Of all that pods and nodes send meanwhile, the router gets only the packets of required egress, from the VIP."""
    flows = [(pod.network, FAR) for pod in confined] + [(release.await_pod("out-1").network, CLIENT)]
    for pod in web_pods(release):
        flows += [(pod.network, OFFICE), (release.cluster.network(pod.node), OFFICE)]
    (vip,) = release.await_vips("out")
    table = f"""table ip arrivals {{
        set flows {{ typeof ip saddr . ip daddr; flags dynamic; }}
        chain record {{
            type filter hook prerouting priority raw; udp dport {DISCARD_PORT} add @flows {{ ip saddr . ip daddr }} drop
        }}
    }}"""
    run("nft", "--file", "-", stdin=table)
    with sending(flows):
        yield
    recorded = json.loads(run("nft", "--json", "list set ip arrivals flows"))["nftables"][1]["set"]
    run("nft", "delete table ip arrivals")
    arrived = [element["concat"] for element in recorded.get("elem", [])]
    expect(arrived == [[vip, CLIENT]], f"the VIP is {vip}, and the router got (source, destination): {arrived}")


def reinstallation(release: Release, programs: list[Program], confined: list[Pod]) -> None:
    """kube-proxy restarts. The others remove their links, routes and rules, and make them again, now after ours."""
    with without_leaks(release, confined):
        for program in programs:
            program.stop()
        release.cluster.restart_proxies()
        time.sleep(DOWNTIME)
        for program in programs:
            program.start()
        started = time.monotonic()
        all_traffic(release, confined)
        print(f"      all traffic was back within {time.monotonic() - started:.1f} s", flush=True)
