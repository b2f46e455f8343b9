"""Sends packets between network namespaces and reports what arrives. One JSON request and one answer per line.

A flow has `client` and `server` (paths of namespaces), `protocol`, the `address` and `port` that the client dials, the
port to `listen` on, and perhaps a `source`, which need not be the client's own.
"""

import contextlib
import json
import os
import select
import socket
import subprocess
import sys
import threading
import time
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from typing import Any

from harness.hosts import enter
from harness.traffic import sctp_init

Flow = dict[str, Any]
SCTP, IP_TRANSPARENT, IPV6_TRANSPARENT = 132, 19, 75
KINDS = {"tcp": (socket.SOCK_STREAM, 0), "udp": (socket.SOCK_DGRAM, 0), "sctp": (socket.SOCK_RAW, SCTP)}
# Seconds: how long flows are tried after all expected ones have arrived, how long at most, and one attempt.
QUIET, LIMIT, ATTEMPT = 0.4, 3.0, 0.2


def family(address: str) -> int:
    return socket.AF_INET6 if ":" in address else socket.AF_INET


def listen(flow: Flow) -> socket.socket:
    enter(flow["server"])
    server = socket.socket(family(flow["address"]), *KINDS[flow["protocol"]])
    if flow["protocol"] != "sctp":
        server.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)
        if server.family == socket.AF_INET6:
            server.setsockopt(socket.IPPROTO_IPV6, socket.IPV6_V6ONLY, 1)
        server.bind(("", flow["listen"]))
    if flow["protocol"] == "tcp":
        server.listen(64)
    return server


def dial(flow: Flow, timeout: float) -> socket.socket:
    client = socket.socket(family(flow["address"]), *KINDS[flow["protocol"]])
    client.settimeout(timeout)
    if flow["source"]:
        level = (socket.IPPROTO_IPV6, IPV6_TRANSPARENT) if ":" in flow["source"] else (0, IP_TRANSPARENT)
        client.setsockopt(*level, 1)
        client.bind((flow["source"], 0))
    client.connect((flow["address"], flow["port"]))
    return client


def send(flow: Flow, token: bytes, arrived: dict[bytes, str], done: threading.Event) -> None:
    enter(flow["client"])
    source_port = 1024 + int.from_bytes(token, "big") % 60000
    while token not in arrived and not done.is_set():
        if flow["protocol"] == "icmp":
            line = ["ping", "-nqc1", f"-W{ATTEMPT}", flow["address"]]
            if subprocess.run(line, capture_output=True, check=False).returncode == 0:
                arrived[token] = "echo"
        else:
            with contextlib.suppress(OSError), dial(flow, ATTEMPT) as client:
                client.send(sctp_init(source_port, flow["port"], token) if flow["protocol"] == "sctp" else token)
        done.wait(0.03)


def receive(server: socket.socket, arrived: dict[bytes, str]) -> None:
    if server.type == socket.SOCK_STREAM:
        connection, source = server.accept()
        with connection, contextlib.suppress(OSError):
            connection.settimeout(ATTEMPT)
            arrived[connection.recv(4)] = source[0]
    else:
        data, source = server.recvfrom(2048)
        arrived[data[-4:]] = source[0]


def probe(flows: list[Flow], expected: int) -> list[str | None]:
    """Tries all flows at once, and returns the source with which each arrived. The first `expected` are waited for."""
    tokens = [os.urandom(4) for _ in flows]
    arrived: dict[bytes, str] = {}
    done = threading.Event()
    listening = {(f["server"], f["protocol"], family(f["address"]), f["listen"]): f for f in flows}
    servers = [listen(flow) for flow in listening.values() if flow["protocol"] != "icmp"]
    with ThreadPoolExecutor(len(flows)) as pool:
        clients = [pool.submit(send, flow, token, arrived, done) for flow, token in zip(flows, tokens, strict=True)]
        end = time.monotonic() + LIMIT
        while time.monotonic() < end:
            for server in select.select(servers, [], [], 0.02)[0]:
                receive(server, arrived)
            if all(token in arrived for token in tokens[:expected]):
                end = min(end, time.monotonic() + (QUIET if expected < len(flows) else 0))
        done.set()
    for server in servers:
        server.close()
    for client in clients:
        client.result()
    return [arrived.get(token) for token in tokens]


connections: list[tuple[socket.socket, socket.socket]] = []


def hold(flow: Flow) -> int:
    """Opens a TCP connection and returns its number."""
    with listen(flow) as server:
        enter(flow["client"])
        connections.append((dial(flow, 20), server.accept()[0]))
    return len(connections) - 1


def exchange(connection: int, timeout: float) -> str:
    """Sends a byte each way. Returns "open", or the error."""
    client, server = connections[connection]
    try:
        for sender, receiver in ((client, server), (server, client)):
            receiver.settimeout(timeout)
            sender.send(b".")
            if not receiver.recv(1):
                return "closed"
    except OSError as error:
        return type(error).__name__
    return "open"


class Scan(threading.Thread):
    """Connects to port 80 of some addresses again and again, and remembers those that accept."""

    def __init__(self, client: str, addresses: list[str]) -> None:
        super().__init__(daemon=True)
        self.client, self.addresses, self.done = client, addresses, threading.Event()
        self.accepted: set[str] = set()
        self.rounds = 0

    def run(self) -> None:
        enter(self.client)
        while not self.done.is_set():
            attempts = {socket.socket(family(address)): address for address in self.addresses}
            for attempt, address in attempts.items():
                attempt.setblocking(False)
                attempt.connect_ex((address, 80))
            self.done.wait(0.05)
            for attempt, address in attempts.items():
                with attempt, contextlib.suppress(OSError):
                    attempt.getpeername()
                    self.accepted.add(address)
            self.rounds += 1


scans: list[Scan] = []


def start_scan(client: str, addresses: list[str]) -> None:
    scans.append(Scan(client, addresses))
    scans[-1].start()


def end_scan() -> list[str]:
    scan = scans.pop()
    was_running = scan.is_alive()
    scan.done.set()
    scan.join()
    assert was_running and scan.rounds > 0, "the scan did not run"
    return sorted(scan.accepted)


OPERATIONS: dict[str, Callable[..., Any]] = {f.__name__: f for f in (probe, hold, exchange, start_scan, end_scan)}

for text in sys.stdin:
    request = json.loads(text)
    # In a thread of its own, so that this one stays in its namespace.
    with ThreadPoolExecutor(1) as thread:
        result = thread.submit(OPERATIONS[request.pop("operation")], **request)
        error = result.exception()
    print(json.dumps({"error": repr(error)} if error else {"result": result.result()}), flush=True)
