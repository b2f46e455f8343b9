"""The README's objects on a cloud VM and a home. Its VipNetwork selects all three machines, and each has an eth0."""

import contextlib
import json
import time
from collections.abc import Iterator

from harness.client import Json
from harness.cluster import DevCluster
from harness.fleet import Fleet
from harness.manual import expect_no_finding, remove_placeholder, run_readme
from harness.objects import busybox, manifest
from harness.open_connection import OpenConnection
from harness.programs import TOOLS, run
from harness.traffic import await_answer, expect_closed, fetch
from harness.waiting import eventually, expect, wait_for

# The pages' names of the machines, and those of `litek8s dev`.
MEMBERS = {"cloud-vm": "server", "home-a": "node-1", "home-b": "node-2"}
HOME_NODES, HOME_NETWORK = {"home-a", "home-b"}, "192.168.1.0/24"
VM, OFFICE = "192.0.2.250", "172.30.0.1"
AnyCluster = DevCluster | Fleet


def web_server(cluster: AnyCluster, name: str, node: str, is_gateway: bool = False) -> None:
    """A pod that answers with its name. A gateway answers for the office too."""
    script = "hostname >/tmp/index.html; exec httpd -f -h /tmp"
    labels = {"app": name}
    if is_gateway:
        script = f"ip address replace {OFFICE}/32 dev lo; {script}"
        labels["netwrangler.dev/gateway"] = "enabled"
    spec = busybox(["sh", "-ec", script], securityContext={"capabilities": {"add": ["NET_ADMIN"]}})
    cluster.create(manifest("v1/Pod", name, spec | {"nodeName": node}, labels=labels))
    cluster.kubectl("wait", "--for=condition=Ready", "--timeout=4m", f"pod/{name}")


def expose(cluster: AnyCluster, name: str, port: int = 80) -> str:
    """Gives the pods with this `app` a VIP, and returns it when it is ready."""
    spec: Json = {"type": "LoadBalancer", "loadBalancerClass": "netwrangler.dev/vip"}
    cluster.create(manifest("v1/Service", name, spec | {"selector": {"app": name}, "ports": [{"port": port}]}))
    cluster.kubectl("wait", f"service/{name}", "--for=condition=netwrangler.dev/VipsReady", "--timeout=4m")
    return str(cluster.kubectl_get("service", name)["status"]["loadBalancer"]["ingress"][0]["ip"])


def holder(cluster: AnyCluster, service: str) -> str:
    return str(cluster.kubectl_get("vipaddress", f"{service}-1")["spec"]["node"])


def doctor(cluster: AnyCluster) -> str:
    return run(cluster.binary, "doctor", f"--kubeconfig={cluster.kubeconfig}")


def examples_leave_no_finding(cluster: AnyCluster) -> None:
    """A reader who pastes the README's examples unchanged gets no error or warning from `doctor`."""
    run_readme(cluster, {})
    cluster.kubectl("wait", "vipgateway/office", "--for=condition=Ready", "--timeout=4m")
    eventually("no finding", lambda: expect_no_finding(doctor(cluster)), interval=2)


def await_healthy(cluster: AnyCluster) -> None:
    """One home machine holds each VIP, the other is its successor, and the VM has never had one."""

    def check() -> None:
        for vip in cluster.kubectl_get("vipaddresses")["items"]:
            expect({place["node"] for place in [vip["spec"], *vip["status"]["successors"]]} == HOME_NODES, vip)
        expect_no_finding(doctor(cluster))

    eventually("all VIPs to be at home, and no finding", check, interval=2)
    events = cluster.kubectl_get("events")["items"]
    placements = [event["message"] for event in events if event["reason"] in ("VipAssigned", "VipMoved")]
    expect(placements and not any("to cloud-vm" in message for message in placements), placements)


def await_router_of_vm(cluster: AnyCluster, state: str) -> None:
    def check() -> None:
        lease = cluster.kubectl_get("lease", "--namespace=kube-system", "netwrangler-agent.cloud-vm")
        report = json.loads(lease["metadata"]["annotations"]["netwrangler.dev/attachments"])["home"]
        expect(state in report["router"], report)

    eventually(f"the VM to report the home's router as {state}", check, interval=1)


def serve_from_each_machine(cluster: AnyCluster) -> dict[str, str]:
    """Returns the VIP of each pod."""
    web_server(cluster, "vpn", "cloud-vm", is_gateway=True)
    await_healthy(cluster)
    # A VipNetwork that names its link leaves the VM out too, and neither edit touches a VIP.
    uids = ["get", "vipaddresses", "--output=jsonpath={.items[*].metadata.uid}"]
    before = cluster.kubectl(*uids)
    link = {"interface": "eth0", "networkCIDR": HOME_NETWORK, "gatewayIP": "192.168.1.1"}
    cluster.kubectl("patch", "vipnetwork/home", "--type=merge", "--patch", json.dumps({"spec": link}))
    await_router_of_vm(cluster, "Silent")
    await_healthy(cluster)
    # From here on the cloud's router answers ARP for the home's addresses, as those do that answer for any.
    run("nsenter", f"--net={cluster.network('outside')}", "ip", "route", "add", "local", HOME_NETWORK, "dev", "lo")
    await_router_of_vm(cluster, "Answers")
    await_healthy(cluster)
    cluster.kubectl("patch", "vipnetwork/home", "--type=merge", "--patch", json.dumps({"spec": dict.fromkeys(link)}))
    cluster.kubectl("wait", "vipnetwork/home", "--for=jsonpath={.status.detected.networkCIDR}", "--timeout=1m")
    await_healthy(cluster)
    expect(cluster.kubectl(*uids) == before, "a VipAddress was replaced")
    vips = {}
    for node in MEMBERS:
        web_server(cluster, f"on-{node}", node)
        vips[f"on-{node}"] = expose(cluster, f"on-{node}")
    await_served(cluster, vips)
    await_healthy(cluster)
    return vips


def await_served(cluster: AnyCluster, vips: dict[str, str]) -> None:
    """The laptop reaches each pod at its VIP, and each pod reaches the office."""
    for pod, vip in vips.items():
        await_answer(cluster.network("pod-laptop"), vip, pod)
        await_answer(cluster.find_pod(pod)[1], OFFICE, "vpn")


@contextlib.contextmanager
def open_connection_is_served_again(cluster: AnyCluster) -> Iterator[None]:
    """The laptop keeps a connection to Traefik's VIP, whose node dies meanwhile. It must be reset, and reconnect."""
    vip = cluster.kubectl_get("service", "traefik-home")["status"]["loadBalancer"]["ingress"][0]["ip"]
    request = b"HEAD / HTTP/1.1\r\nHost: unknown\r\n\r\n"
    with contextlib.closing(OpenConnection(cluster.network("pod-laptop"), vip, 80, 0.25, request)) as client:
        yield
        now = time.monotonic()
        wait_for("the open connection to be served again", lambda: client.last_served > now)
        expect(client.reconnections > 0, "the connection outlasted its VIP's node")
        print(f"a client with an open connection waited {client.longest_wait:.1f} s", flush=True)


def unreachable_vip_is_not_ready(cluster: AnyCluster) -> None:
    """No machine is on this network."""
    network = {"interface": "eth0", "networkCIDR": "192.168.2.0/24", "gatewayIP": "192.168.2.1"}
    service = {"selector": {"app": "on-home-a"}, "ports": [{"port": 80}], "externalIPs": ["192.168.2.50"]}
    cluster.create(
        manifest("netwrangler.dev/v1/VipNetwork", "typo", network),
        manifest("v1/Service", "typo", service, labels={"netwrangler.dev/ingress": "enabled"}),
    )

    def check() -> None:
        conditions = cluster.kubectl_get("vipaddress/typo-1")["status"]["conditions"]
        found = {one["type"]: (one["status"], one["reason"]) for one in conditions}
        expect(found["Ready"] == ("False", "WrongNetwork"), conditions)

    eventually("the VIP not to be ready", check, interval=1)
    cluster.kubectl("wait", "service/typo", "--for=condition=netwrangler.dev/VipsReady=False", "--timeout=4m")
    cluster.kubectl("delete", "service/typo", "vipnetwork/typo")


def closed_ports_are_reported(cluster: AnyCluster) -> None:
    internet, warning = cluster.network("outside"), "Service default/traefik: LoadBalancerPortsClosed"
    patch = ["patch", "vipconfig/default", "--type=merge", "--patch"]
    cluster.kubectl(*patch, '{"spec": {"defaultLoadBalancer": true}}')
    eventually("the public port to close", lambda: expect_closed(internet, VM))
    eventually("a warning", lambda: expect(warning in (report := doctor(cluster)), report), interval=1)
    cluster.kubectl(*patch, '{"spec": {"defaultLoadBalancer": false}}')
    eventually("the public port to open", lambda: fetch(internet, VM))
    await_healthy(cluster)


def nginx_answers_on_the_lan(cluster: DevCluster) -> None:
    """On a new cluster. Debian's nginx takes the place of Docker Hub's."""
    flags = ["--like-installer", f"--home-network={HOME_NETWORK}", "--node-name=server=cloud-vm"]
    laptop = cluster.up("{homes: [{nodes: 2}]}", *flags).add_laptop("192.168.1.200")
    cluster.dev("load", "--tag=nginx:stable", TOOLS / "images/nginx.tar")
    run_readme(cluster, {}, with_nginx=True)
    remove_placeholder(cluster)
    await_answer(laptop, "192.168.1.51", "Welcome to nginx")


def relay_between_two_homes(cluster: DevCluster) -> None:
    """On a new cluster whose VM is no server, and so no relay until it has the label."""
    topology = "{nodes: 1, homes: [{nodes: 1, nat: fully-random}, {nodes: 1, nat: fully-random}]}"
    flags = ["--like-installer", "--no-node", f"--home-network={HOME_NETWORK}", "--node-name=node-1=cloud-vm"]
    cluster.up(topology, *flags)
    web_server(cluster, "web", "node-2")
    web_server(cluster, "vpn", "node-3", is_gateway=True)
    (_, web), (vpn, _) = cluster.find_pod("web"), cluster.find_pod("vpn")
    expect_closed(web, vpn)
    run_readme(cluster, {})
    remove_placeholder(cluster)
    await_answer(web, vpn, "vpn")
    await_answer(web, OFFICE, "vpn")
    tree = ["tree", f"--kubeconfig={cluster.kubeconfig}"]
    wait_for("the VM to be shown as the relay", lambda: "via cloud-vm" in run(cluster.binary, *tree), interval=2)
    # Both homes have the README's network.
    reason = '--for=jsonpath={.status.conditions[?(@.type=="Ready")].reason}=SeveralLinks'
    cluster.kubectl("wait", "vipnetwork/home", reason, "--timeout=1m")
