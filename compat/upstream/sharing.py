"""One address for two Services, under kube-proxy and upstream's garbage collector."""

from checks import web_pods
from harness.client import condition
from harness.traffic import await_answer, uninterrupted
from harness.waiting import eventually, expect
from release import Release

ADDRESS = "203.0.113.53"
SERVICES = "/api/v1/namespaces/default/services"


def shared_address(release: Release) -> None:
    """A Service answers while another asks for its port, and while the first one at its address is deleted."""
    cluster, names = release.cluster, [pod.name for pod in web_pods(release)]
    annotations = {"metallb.io/loadBalancerIPs": ADDRESS, "metallb.io/allow-shared-ip": "web"}
    for name, port in (("first", 81), ("second", 80)):
        release.expose(name, "web", {"ports": [{"port": port, "targetPort": 80}]}, annotations=annotations)
        expect(release.await_vips(name) == [ADDRESS], f"Service {name} has another address")
        await_answer(cluster.client.network, ADDRESS, *names, port=port)

    def refused() -> None:
        ready = condition(cluster.get(f"{SERVICES}/third"), "netwrangler.dev/VipsReady")
        expect("PortInUse" in ready.get("message", ""), ready)

    def passed_on() -> None:
        vip = release.vips().get(ADDRESS)
        expect(vip and vip["spec"]["service"]["name"] == "second", vip)

    with uninterrupted(cluster.client.network, [ADDRESS]):
        release.expose("third", "nothing", annotations=annotations)
        eventually("the port to be refused", refused)
        cluster.delete(f"{SERVICES}/first")
        eventually("the VipAddress of the second Service", passed_on)
        release.await_vips("second")
    cluster.delete(f"{SERVICES}/third")
