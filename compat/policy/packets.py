"""Sends one packet for each of many flows between network namespaces, and reports which arrive."""

import itertools
import select
import socket
import struct
import time
from contextlib import ExitStack, suppress
from pathlib import Path
from typing import NamedTuple

from harness.hosts import inside
from harness.traffic import sctp_init

SCTP = 132
KINDS = {"TCP": (socket.SOCK_STREAM, 0), "UDP": (socket.SOCK_DGRAM, 0), "SCTP": (socket.SOCK_RAW, SCTP)}
PORTS = (80, 81)
# Seconds without any arrival until an expected flow counts as lost. A busy tunnel is slow, but keeps delivering.
TIMEOUT = 10.0


class Flow(NamedTuple):
    client: str
    server: str
    protocol: str
    address: str
    port: int


class Host:
    """A network namespace that listens on all protocols and ports."""

    def __init__(self, network: Path) -> None:
        self.network = network
        # A flow never has the source port of a recent one, so conntrack remembers nothing about it.
        self.source_ports = itertools.cycle(range(1024, 65536))
        with inside(network):
            self.servers = [socket.socket(socket.AF_INET, *KINDS["SCTP"])]
            for protocol, port in itertools.product(("TCP", "UDP"), PORTS):
                self.servers.append(socket.socket(socket.AF_INET, *KINDS[protocol]))
                self.servers[-1].bind(("", port))
                if protocol == "TCP":
                    self.servers[-1].listen(256)
        for server in self.servers:
            server.setblocking(False)

    def close(self) -> None:
        for server in self.servers:
            server.close()


class Round:
    """Flows that are tried once. TCP arrives when its handshake is complete, the others with their one packet."""

    _tokens = itertools.count()

    def __init__(self, hosts: dict[str, Host], sockets: ExitStack) -> None:
        self.hosts, self.sockets = hosts, sockets
        self.arrived: set[Flow] = set()
        # By server and token, or by server and source port.
        self._sent: dict[tuple[str, bytes | tuple[str, int]], Flow] = {}
        self._servers = {server: name for name, host in hosts.items() for server in host.servers}

    def send(self, flows: list[Flow]) -> None:
        for name, some in itertools.groupby(sorted(flows), lambda flow: flow.client):
            with inside(self.hosts[name].network):
                for flow in some:
                    self._send(flow, next(self.hosts[name].source_ports))

    def _send(self, flow: Flow, source: int) -> None:
        client = socket.socket(socket.AF_INET, *KINDS[flow.protocol])
        client.setblocking(False)
        if flow.protocol != "SCTP":
            client.bind(("", source))
        if flow.protocol == "TCP":
            self.sockets.enter_context(client)
            client.setsockopt(socket.SOL_SOCKET, socket.SO_LINGER, struct.pack("ii", 1, 0))
            client.connect_ex((flow.address, flow.port))
            self._sent[flow.server, client.getsockname()] = flow
            return
        token = next(self._tokens).to_bytes(4, "big")
        self._sent[flow.server, token] = flow
        with client:
            payload = sctp_init(source, flow.port, token) if flow.protocol == "SCTP" else token
            client.sendto(payload, (flow.address, flow.port))

    def wait(self, flows: list[Flow]) -> None:
        """Receives until these flows have arrived and nothing more is queued."""
        deadline = time.monotonic() + TIMEOUT
        while time.monotonic() < deadline:
            complete = self.arrived.issuperset(flows)
            readable = select.select(list(self._servers), [], [], 0 if complete else 0.05)[0]
            if complete and not readable:
                return
            count = len(self.arrived)
            for server in readable:
                with suppress(BlockingIOError):
                    while True:
                        self._receive(server)
            if len(self.arrived) > count:
                deadline = time.monotonic() + TIMEOUT

    def _receive(self, server: socket.socket) -> None:
        if server.type == socket.SOCK_STREAM:
            connection, key = server.accept()
            self.sockets.enter_context(connection)
        else:
            key = server.recv(2048)[-4:]
        if flow := self._sent.get((self._servers[server], key)):
            self.arrived.add(flow)


def probe(hosts: dict[str, Host], flows: list[Flow], expected: list[Flow], barrier: list[Flow]) -> set[Flow]:
    """Returns the flows that arrive. No policy stops those of the barrier, and they are sent last over the same links,
    so a flow that has not arrived after them was dropped.
    """
    with ExitStack() as sockets:
        attempt = Round(hosts, sockets)
        attempt.send(flows)
        attempt.wait(expected)
        attempt.send(barrier)
        attempt.wait(barrier)
        return attempt.arrived
