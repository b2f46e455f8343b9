"""Open connections through kube-proxy, while their VIP moves."""

import contextlib
import socket

from harness.traffic import await_answer, connect
from harness.waiting import eventually, expect
from release import Release


def open_connections(release: Release) -> None:
    """A VIP is drained to the other node and back. The connections that each node has accepted go on."""
    cluster, far = release.cluster, release.cluster.client.network
    release.create_pod("echo", "node-1", {"app": "echo"}, before="nc -ll -p 7 -e /bin/cat &")
    release.expose("echo", "echo", {"ports": [{"name": "web", "port": 80}, {"name": "echo", "port": 7}]})
    release.await_pod("echo")
    (vip,) = release.await_vips("echo")
    connections: list[socket.socket] = []

    def exchange() -> None:
        for connection in connections:
            connection.sendall(b"x")
            expect(connection.recv(1) == b"x", f"{connection} was closed")

    def move() -> None:
        holder = release.vips()[vip]["spec"]["node"]
        set_drain(release, holder, "true")
        eventually(f"{vip} to leave {holder}", lambda: expect(release.vips()[vip]["spec"]["node"] != holder, holder))
        await_answer(far, vip, "echo")
        set_drain(release, holder, None)

    await_answer(far, vip, "echo")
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
