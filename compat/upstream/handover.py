"""Open connections through kube-proxy, while their VIP moves."""

import contextlib
import socket

from harness.traffic import connect
from harness.upstream_cluster import PODS, PODS_V6, SERVICES, SERVICES_V6
from harness.waiting import eventually, expect
from release import Release


def ipv6_network(release: Release) -> None:
    """A pool of IPv6 addresses."""
    config = {"clusterCIDRs": [PODS, PODS_V6, SERVICES, SERVICES_V6], "defaultLoadBalancer": True}
    release.cluster.apply("netwrangler.dev/v1/VipConfig", "default", config)
    network = {"interface": "eth1", "networkCIDR": "2001:db8:113::/64", "gatewayIP": "2001:db8:113::254"}
    lists = {"pool": ["2001:db8:113::100-2001:db8:113::149"], "sourceCIDRs": ["::/0"]}
    release.cluster.apply("netwrangler.dev/v1/VipNetwork", "public-ipv6", {**network, **lists})


def open_connections(release: Release, family: str = "IPv4") -> None:
    """A VIP is drained to the other node and back. The connections that each node has accepted go on."""
    cluster, far = release.cluster, release.cluster.client.network
    release.create_pod("echo", "node-1", {"app": "echo"}, before="nc -ll -p 7 -e /bin/cat &")
    release.expose("echo", "echo", {"ports": [{"port": 7}], "ipFamilies": [family]})
    release.await_pod("echo")
    (vip,) = release.await_vips("echo")
    connections: list[socket.socket] = []

    def await_connection() -> None:
        eventually(f"{vip} to take a connection", lambda: connect(far, vip, 7, timeout=2)).close()

    def exchange() -> None:
        for connection in connections:
            connection.sendall(b"x")
            expect(connection.recv(1) == b"x", f"{connection} was closed")

    def move() -> None:
        holder = release.vips()[vip]["spec"]["node"]
        set_drain(release, holder, "true")
        eventually(f"{vip} to leave {holder}", lambda: expect(release.vips()[vip]["spec"]["node"] != holder, holder))
        release.await_vips("echo")
        await_connection()
        set_drain(release, holder, None)

    await_connection()
    with contextlib.ExitStack() as cleanup:
        for _ in range(2):
            connections.append(cleanup.enter_context(connect(far, vip, 7, timeout=60)))
            exchange()
            move()
            exchange()
    cluster.delete("/api/v1/namespaces/default/services/echo")


def set_drain(release: Release, node: str, value: str | None) -> None:
    patch = {"metadata": {"annotations": {"netwrangler.dev/drain": value}}}
    response = release.cluster.call("PATCH", f"/api/v1/nodes/{node}", patch, "application/merge-patch+json")
    expect(response.ok, response.body)
