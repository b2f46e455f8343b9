"""A VIP that the cluster's router learns by BGP, with a password that the chart lets the agents read."""

import subprocess

from harness.client import condition
from harness.programs import ROOT, run
from harness.traffic import await_answer
from harness.upstream_cluster import CLIENT, address_of
from harness.waiting import eventually, expect
from release import VIPS, Release

ROUTER, VIP, PASSWORD = "192.0.2.254", "198.19.0.10", "not-a-secret"
NEIGHBOUR = """protocol bgp {{
    local {router} as 64512; neighbor {node} as 4200000001; password "{password}"; passive; error wait time 1, 1;
    ipv4 {{ import where (64512, 100) ~ bgp_community; export none; }};
}}"""


def advertised(release: Release) -> None:
    """The pods of all nodes answer at the VIP. The router runs until the cluster ends."""
    cluster = release.cluster
    neighbours = [NEIGHBOUR.format(router=ROUTER, node=address_of(node), password=PASSWORD) for node in cluster.nodes]
    bird = cluster.cleanup.enter_context(subprocess.Popen([ROOT / "scripts/router.sh", "bird", "\n".join(neighbours)]))
    cluster.cleanup.callback(bird.kill)
    secret = {"metadata": {"name": "netwrangler-bgp"}, "stringData": {"router": PASSWORD}}
    expect(cluster.call("POST", "/api/v1/namespaces/vips/secrets", secret).ok, "the Secret was not created")
    peer = {"address": ROUTER, "peerASN": 64512, "localASN": 4200000001, "passwordKey": "router"}
    cluster.apply("netwrangler.dev/v1/BgpPeer", "router", {**peer, "restartTimeSeconds": 4095})
    network = {"networkCIDR": "198.19.0.0/24", "interface": "eth0", "gatewayIP": ROUTER, "sourceCIDRs": ["0.0.0.0/0"]}
    settings = {"advertiseFrom": "ReadyNodes", "communities": ["64512:100"]}
    cluster.apply("netwrangler.dev/v1/VipNetwork", "routed", {**network, "bgp": settings})
    release.expose("routed", "web", {"externalTrafficPolicy": "Local"}, annotations={"netwrangler.dev/addresses": VIP})
    release.await_vips("routed")
    for node in cluster.nodes:
        await_answer(cluster.client.network, VIP, f"web-{node}")
    await_answer(cluster.client.network, VIP, CLIENT, path="/cgi-bin/client")
    await_reason(release, "Established")


def withdrawn(release: Release) -> None:
    """After the uninstallation, the router does not wait for the restart time."""
    eventually("the route to go", lambda: expect(not (route := run("ip", "route", "show", VIP)), route))
    await_reason(release, "Uninstalled")


def await_reason(release: Release, reason: str) -> None:
    def attempt() -> None:
        ready = condition(release.cluster.get(f"{VIPS}/bgppeers/router"), "Ready")
        expect(ready.get("reason") == reason, ready)

    eventually(f"the BgpPeer to be {reason}", attempt)
