"""k3s' ServiceLB for its Traefik: on each node a pod with host port 80 passes connections to the cluster IP."""

from harness.programs import run
from harness.traffic import await_answer
from harness.upstream_cluster import address_of
from harness.waiting import expect
from release import Release

SERVICE = "/api/v1/namespaces/default/services/traefik"


def install_service_lb(release: Release) -> None:
    """It takes the Services without a class, so from now on ours have one."""
    cluster = release.cluster
    release.create_pod("traefik", "node-1", {"app": "traefik"})
    release.expose("traefik", "traefik")
    release.is_default_load_balancer = False
    target = cluster.get(SERVICE)["spec"]["clusterIP"]
    for node in cluster.nodes:
        release.create_pod(f"svclb-{node}", node, {}, ports=[{"containerPort": 80, "hostPort": 80}])
    for node in cluster.nodes:
        forward = f"""sysctl -qw net.ipv4.ip_forward=1
            iptables -t nat -A PREROUTING -p tcp --dport 80 -j DNAT --to-destination {target}
            iptables -t nat -A POSTROUTING -d {target} -j MASQUERADE"""
        run("nsenter", f"--net={release.await_pod(f'svclb-{node}').network}", "sh", "-ec", forward)
    cluster.set_status(SERVICE, {"loadBalancer": {"ingress": [{"ip": address_of(node)} for node in cluster.nodes]}})


def service_lb_answers(release: Release) -> None:
    """Its Service still has the nodes' addresses, and they answer."""
    cluster = release.cluster
    addresses = [ingress["ip"] for ingress in cluster.get(SERVICE)["status"]["loadBalancer"]["ingress"]]
    expect(addresses == list(map(address_of, cluster.nodes)), addresses)
    for address in addresses:
        await_answer(cluster.client.network, address, "traefik")
