"""A gateway as the default route of chosen pods, beside a kubelet, kube-proxy and another program's cluster DNS."""

import socket
import sys
from functools import partial

from harness.client import Json, condition
from harness.hosts import inside
from harness.programs import ROOT, run
from harness.traffic import MIRROR_PORT, TYPE_A, await_answer, expect_closed, mirror, name_server
from harness.upstream_cluster import CLIENT, address_of
from harness.waiting import eventually, expect
from release import VIPS, Pod, Release

# Both the gateway's pod and a machine behind the nodes' default route have this address.
FAR = "172.31.0.1"
CLUSTER_DNS = "10.96.0.10"
COUNTER = f"table ip leaks {{ chain seen {{ type filter hook prerouting priority 0; ip daddr {FAR} counter; }}; }}"
GATEWAY = {
    "destinationCIDR": "0.0.0.0/0",
    "routeTable": 300,
    "routingPriority": 100,
    "podNamespace": "default",
    "podSelector": {"matchLabels": {"app": "exit"}},
    "clients": {"namespaces": ["default"], "podSelector": {"matchLabels": {"app": "confined"}}, "nameServers": [FAR]},
}


def await_name(pod: Pod, name: str, address: str) -> None:
    labels = b"".join(bytes([len(label)]) + label.encode() for label in f"{name}.".split("."))

    def ask() -> None:
        with inside(pod.network), socket.socket(type=socket.SOCK_DGRAM) as client:
            client.settimeout(2)
            client.sendto(bytes.fromhex("0001 0100 0001 0000 0000 0000") + labels + TYPE_A, (CLUSTER_DNS, 53))
            expect((answer := client.recv(512)).endswith(socket.inet_aton(address)), answer)

    eventually(f"{name} to be {address} for {pod.name}", ask)


def hook(command: str) -> Json:
    """A `postStart` hook that ends when the command succeeds. A kubelet reports no address before that."""
    return {"postStart": {"exec": {"command": ["sh", "-c", f"until {command}; do sleep 0.2; done"]}}}


def post_start_hooks(release: Release) -> None:
    """Pods whose hooks wait for the outside start, clients or not. One with `egress: required` stays inside."""
    cluster, path, nas = release.cluster, f"{VIPS}/vipgateways/closed", "192.0.2.254"
    release.configure_vips()
    clients = {"namespaces": ["default"], "podSelector": {"matchLabels": {"app": "hooked"}}, "except": [f"{nas}/32"]}
    cluster.apply("netwrangler.dev/v1/VipGateway", "closed", {**GATEWAY, "clients": clients})
    eventually("it to hold", lambda: expect((it := condition(cluster.get(path), "Enforced"))["status"] == "True", it))
    with mirror(cluster.client.network) as seen:
        fetch = f"timeout 2 wget -qO- http://{CLIENT}:{MIRROR_PORT}/$HOSTNAME"
        chatter = f"while sleep 0.1; do {fetch}; done >/dev/null 2>&1 &"
        for name, command in [("hooked", f"ping -c 1 -W 1 {nas}"), ("unrelated", fetch)]:
            release.create_pod(name, "node-1", {"app": name}, before=chatter, lifecycle=hook(command))
            release.await_pod(name)
        expect(seen == {(address_of("node-1"), "/unrelated")}, seen.copy())
        # For some seconds, two pods send that have no address in their status.
        release.create_pod("guarded", "node-1", {"app": "out"}, before=chatter, lifecycle=hook("sleep 4"))
        release.create_pod("beside", "node-1", {"app": "beside"}, lifecycle=hook(fetch))
        release.await_pod("beside")
        (vip,) = release.await_vips("out")
        eventually("the guarded pod to be seen", lambda: expect((vip, "/guarded") in seen, seen.copy()))
        expect((address_of("node-1"), "/guarded") not in seen, seen.copy())
    for name in ("hooked", "unrelated", "guarded", "beside"):
        cluster.delete(f"/api/v1/namespaces/default/pods/{name}")
    cluster.delete(path)


def default_route(release: Release) -> None:
    """Clients that send from their first moment reach the outside, and its names, through the gateway only."""
    cluster, web, path = release.cluster, release.await_pod("web-node-1"), f"{VIPS}/vipgateways/exit"
    cluster.client.shell(f"ip address add {FAR}/32 dev lo; nft '{COUNTER}'")
    cluster.route(FAR, CLIENT)
    release.create_pod("dns", "node-1", {"app": "dns"}, namespace="kube-system")
    service = {"type": "ClusterIP", "clusterIP": CLUSTER_DNS, "ports": [{"port": 53, "protocol": "UDP"}]}
    release.expose("kube-dns", "dns", service, namespace="kube-system")
    release.create_pod(
        "exit",
        "node-1",
        {"app": "exit", "netwrangler.dev/gateway": "enabled"},
        before=f"ip address add {FAR}/32 dev lo",
        securityContext={"capabilities": {"add": ["NET_ADMIN"]}},
    )
    cluster.apply("netwrangler.dev/v1/VipGateway", "exit", GATEWAY)
    dns, gateway = release.await_pod("dns", "kube-system"), release.await_pod("exit")

    def has_reason(kind: str, reason: str) -> None:
        expect((found := condition(cluster.get(path), kind)).get("reason") == reason, found)

    eventually("all nodes to enforce it", partial(has_reason, "Enforced", "AfterAgentStart"))
    with name_server(dns.network, dns.address) as forwarded, name_server(gateway.network, FAR):
        await_name(web, "public.example", dns.address)
        chatter = f"ping -q -i 0.05 {FAR} & nslookup -type=a secret.example {CLUSTER_DNS} &"
        for node in cluster.nodes:
            release.create_pod(f"confined-{node}", node, {"app": "confined"}, before=chatter)
        clients = [release.await_pod(f"confined-{node}") for node in cluster.nodes]
        for pod in clients:
            await_answer(pod.network, FAR, "exit")
            await_answer(pod.network, web.address, web.name)
            await_name(pod, "secret.example", FAR)
            await_name(pod, "web.default.svc.cluster.local", dns.address)
            await_name(pod, "vipgateway.cluster.local", "127.0.0.1")
        expect(b"secret" not in forwarded, forwarded)
    ports = [{"port": 80, "nodePort": 30053}]
    release.expose("confined", "confined", {"type": "NodePort", "externalTrafficPolicy": "Local", "ports": ports})
    cluster.delete("/api/v1/namespaces/default/pods/exit")
    eventually("the gateway to close", partial(has_reason, "Ready", "NoPod"))
    with mirror(cluster.client.network):
        for pod in clients:
            expect_closed(pod.network, FAR, MIRROR_PORT)
            await_answer(cluster.client.network, address_of(pod.node), CLIENT, port=30053, path="/cgi-bin/client")
        expect("packets 0 " in (seen := cluster.client.shell("nft list table ip leaks")), seen)
        await_answer(web.network, FAR, address_of(web.node), port=MIRROR_PORT)
    for name in ["services/confined", *(f"pods/{pod.name}" for pod in clients)]:
        cluster.delete(f"/api/v1/namespaces/default/{name}")
    cluster.delete("/api/v1/namespaces/kube-system/services/kube-dns")
    cluster.delete(path)


def ebpf_routing(release: Release) -> None:
    """While an eBPF program routes a pod past netfilter, neither a gateway nor required egress says that it holds."""
    cluster, node = release.cluster, release.cluster.nodes["node-1"]
    release.create_pod("routed", node.name, {"app": "routed"})
    pod = release.await_pod("routed")
    index = int(
        run("nsenter", f"--net={pod.network}", "ip", "-o", "link", "show", "eth0").split("@if")[1].split(":")[0]
    )
    with inside(node.network):
        link = socket.if_indextoname(index)
    service, gateways = "/api/v1/namespaces/default/services/routed", f"{VIPS}/vipgateways"
    claims = {
        (service, "netwrangler.dev/VipsReady"): "Ready",
        (f"{gateways}/chosen", "Enforced"): "AfterAgentStart",
        (f"{gateways}/all", "Ready"): "NoPod",
    }

    def has_reason(path: str, kind: str, reason: str, text: str = "") -> None:
        found = condition(cluster.get(path), kind)
        expect(found.get("reason") == reason and text in found["message"], found)

    release.expose("routed", "routed", labels={"netwrangler.dev/egress": "required"})
    release.await_vips("routed")
    node.shell(f"{sys.executable} -I {ROOT}/compat/harness/ebpf.py {link} eth0")
    bypassed = partial(has_reason, reason="NetfilterBypassed", text="bpf.hostLegacyRouting=true")
    eventually("the Service to say so", partial(bypassed, service, "netwrangler.dev/VipsReady"))
    cluster.apply("netwrangler.dev/v1/VipGateway", "chosen", GATEWAY)
    for_all = {**GATEWAY, "destinationCIDR": "172.29.0.0/16", "routeTable": 301}
    del for_all["clients"]
    cluster.apply("netwrangler.dev/v1/VipGateway", "all", for_all)
    for claim in claims:
        eventually(f"{claim} to say so", partial(bypassed, *claim))
    node.shell(f"tc qdisc delete dev {link} clsact")
    for claim, reason in claims.items():
        eventually(f"{claim} to recover", partial(has_reason, *claim, reason))
    for path in [*(path for path, _ in claims), "/api/v1/namespaces/default/pods/routed"]:
        cluster.delete(path)
