"""A home network for virtual machines, in a network namespace without a way out.

This process is its router, its DNS server, a web server and the machines' neighbour, so no client is emulated.
"""

import os
import socket
from contextlib import ExitStack
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from pathlib import Path

from harness.hosts import leave_network
from harness.programs import run
from harness.traffic import in_background, name_server
from harness.waiting import eventually
from virtual_machine import TIMEOUT, Host

ROUTER = Host("router", "192.168.1.1", "fd00:1::1")
# The only name that the router knows.
ROUTER_NAME = "router.example"


class Page(BaseHTTPRequestHandler):
    def do_GET(self) -> None:
        self.wfile.write(b"HTTP/1.0 200 OK\r\n\r\nrouter\n")


class DualStackServer(ThreadingHTTPServer):
    address_family = socket.AF_INET6


class Lan:
    """Making one moves this process into the new namespace. Its scripts run on the router."""

    def __init__(self, cleanup: ExitStack) -> None:
        leave_network()
        # Without this machine's proxies and kubeconfig.
        self.environment = {"PATH": os.environ["PATH"]}
        self.run(
            "ip link add lan address 52:54:00:00:00:01 up type bridge\n"
            f"ip address add {ROUTER.address}/24 dev lan; ip address add {ROUTER.ipv6_address}/64 dev lan nodad"
        )
        cleanup.enter_context(name_server(Path("/proc/thread-self/ns/net"), ROUTER.address, only=ROUTER_NAME))
        cleanup.enter_context(in_background(DualStackServer(("::", 80), Page)))

    def add_tap(self, name: str) -> str:
        self.run(f"ip tuntap add dev {name} mode tap; ip link set dev {name} master lan up")
        return name

    def run(self, script: str) -> str:
        variables = (f"{name}={value}" for name, value in self.environment.items())
        return run("env", "-i", *variables, "timeout", str(TIMEOUT), "bash", "-euo", "pipefail", "-c", script).strip()

    def eventually(self, script: str) -> str:
        """Repeats a script until it succeeds."""
        return eventually("a script on the router", lambda: self.run(script), TIMEOUT, interval=5)
