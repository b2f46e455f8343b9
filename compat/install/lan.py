"""A home network for virtual machines, in a network namespace without a way out.

This process is its router, its DNS server, a web server and the machines' neighbour, so no client is emulated.
"""

import ctypes
import os
import socket
import struct
import subprocess
import time
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from socketserver import BaseRequestHandler, UDPServer
from threading import Thread

from virtual_machine import TIMEOUT, TOOLS, Host

ROUTER = Host("router", "192.168.1.1", "fd00:1::1")
# The only name that the router knows.
ROUTER_NAME = "router.example"
CLONE_NEWNET = 0x4000_0000


class Dns(BaseRequestHandler):
    """Answers with the router's A record, or with none (RFC 1035, 4.1)."""

    def handle(self) -> None:
        query, server = self.request
        question = query[12 : query.index(0, 12) + 5]
        name = b"".join(bytes([len(label)]) + label.encode() for label in ROUTER_NAME.split("."))
        is_known = question.lower() == name + b"\0\0\1\0\1"
        header = query[:2] + struct.pack("!5H", 0x8180, 1, is_known, 0, 0)
        record = struct.pack("!3HIH", 0xC00C, 1, 1, 0, 4) + socket.inet_aton(ROUTER.address)
        server.sendto(header + question + (record if is_known else b""), self.client_address)


class Page(BaseHTTPRequestHandler):
    def do_GET(self) -> None:
        self.wfile.write(b"HTTP/1.0 200 OK\r\n\r\nrouter\n")


class DualStackServer(ThreadingHTTPServer):
    address_family = socket.AF_INET6


class Lan:
    """Making one moves this process into the new namespace. Its scripts run on the router."""

    def __init__(self) -> None:
        if ctypes.CDLL(None, use_errno=True).unshare(CLONE_NEWNET) != 0:
            raise OSError(ctypes.get_errno(), "failed to make a network namespace")
        # Without this machine's proxies and kubeconfig.
        self.environment = {"PATH": f"{TOOLS}/bin:{os.environ['PATH']}"}
        self.run(
            "ip link set lo up; ip link add lan address 52:54:00:00:00:01 up type bridge\n"
            f"ip address add {ROUTER.address}/24 dev lan; ip address add {ROUTER.ipv6_address}/64 dev lan nodad"
        )
        for server in (UDPServer((ROUTER.address, 53), Dns), DualStackServer(("::", 80), Page)):
            Thread(target=server.serve_forever, daemon=True).start()

    def add_tap(self, name: str) -> str:
        self.run(f"ip tuntap add dev {name} mode tap; ip link set dev {name} master lan up")
        return name

    def run(self, script: str) -> str:
        command = ["timeout", str(TIMEOUT), "bash", "-euo", "pipefail", "-c", script]
        done = subprocess.run(command, env=self.environment, input="", capture_output=True, text=True, check=False)
        if done.returncode != 0:
            raise RuntimeError(
                f"on the router, exit status {done.returncode} of:\n{script}\n{done.stdout}{done.stderr}"
            )
        return done.stdout.strip()

    def eventually(self, script: str) -> str:
        """Repeats a script until it succeeds."""
        deadline = time.monotonic() + TIMEOUT
        while time.monotonic() < deadline:
            try:
                return self.run(script)
            except RuntimeError:
                time.sleep(5)
        return self.run(script)
