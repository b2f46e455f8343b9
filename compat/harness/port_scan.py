"""Finds the open TCP and UDP ports of an IPv4 address in a test's own networks, by sending a packet to every port.

A TCP port is open if it answers a SYN with a SYN-ACK. A UDP port that says nothing may be open or filtered, so the
machines record which datagrams have passed all their filters. Such a port is open unless it was then refused.
"""

import json
import select
import socket
import struct
import time
from collections.abc import Callable, Iterator
from contextlib import ExitStack, contextmanager
from pathlib import Path

from harness.hosts import inside
from harness.programs import run
from harness.waiting import expect

PORTS = range(1, 65536)
# Fewer packets than the queue of a tunnel's device holds.
BATCH = 200
MAX_ROUNDS = 10
# How long an answer may take: within a batch, and at the end of a round. A later one counts in the next round.
PAUSE, PATIENCE = 0.05, 1.0
SO_RCVBUFFORCE, BUFFER_BYTES = 33, 16 << 20
SYN, RST, ACK, UNREACHABLE = 0x02, 0x04, 0x10, 3
# Only the repeated datagrams carry the marker, so the machines do not record the many ports that refuse at once.
FIRST, MARKER = b"ping", b"scan"
RECORD = f"meta l4proto udp @th,64,32 0x{MARKER.hex()} add @arrived {{ ct original proto-dst }}"
# The chains run after all others, and decide nothing.
RECORDER = f"""table ip scan {{
    set arrived {{ type inet_service; flags dynamic; size 65536; }}
    chain delivered {{ type filter hook input priority 1000000; {RECORD}; }}
    chain translated {{ type filter hook postrouting priority 1000000; ct status dnat {RECORD}; }}
}}"""


def open_ports(client: Path, address: str, machines: list[Path]) -> set[str]:
    """Such as `80/TCP`, as seen from the network namespace `client`. `machines` are those that may get the packets."""
    with recording(machines) as arrived, ExitStack() as cleanup:
        with inside(client):
            tcp, udp = TcpScan(address, cleanup), UdpScan(address, cleanup)
        tcp.run()
        udp.run()
        found = {"TCP": tcp.accepted, "UDP": udp.accepted | (arrived() & udp.unanswered)}
    return {f"{port}/{protocol}" for protocol, ports in found.items() for port in ports}


@contextmanager
def recording(machines: list[Path]) -> Iterator[Callable[[], set[int]]]:
    """Yields a function that returns the ports at which marked datagrams have arrived."""

    def nft(machine: Path, *arguments: str, stdin: str = "") -> str:
        with inside(machine):
            return run("nft", *arguments, stdin=stdin)

    def arrived() -> set[int]:
        listings = (json.loads(nft(one, "--json", "list set ip scan arrived"))["nftables"] for one in machines)
        return {port for listing in listings for port in listing[-1]["set"].get("elem", [])}

    with ExitStack() as cleanup:
        for machine in machines:
            with inside(machine):
                # By default, a machine refuses about one datagram a second. The setting belongs to the namespace.
                mask = Path("/proc/sys/net/ipv4/icmp_ratemask")
                mask.write_text("0")
            nft(machine, "--file", "-", stdin=RECORDER)
            cleanup.callback(nft, machine, "delete table ip scan")
        yield arrived


def checksum(data: bytes) -> int:
    """RFC 1071, for an even number of bytes."""
    return -int.from_bytes(data) % 0xFFFF


def payload(packet: bytes) -> bytes:
    """Of an IPv4 packet."""
    return packet[(packet[0] & 0x0F) * 4 :]


class Scan:
    """Asks the ports that have not answered, until a round brings no further answer."""

    protocol: int
    source_port: int

    def __init__(self, address: str, cleanup: ExitStack) -> None:
        self.address, self._cleanup = address, cleanup
        self.unanswered, self.accepted = set(PORTS), set[int]()
        self._icmp = self._socket(socket.SOCK_RAW, socket.IPPROTO_ICMP)
        self._readers: dict[socket.socket, Callable[[bytes, tuple[str, int]], None]] = {self._icmp: self._read_icmp}

    def send(self, port: int, is_repeated: bool) -> None:
        raise NotImplementedError

    def run(self) -> None:
        for number in range(MAX_ROUNDS):
            ports = sorted(self.unanswered)
            for start in range(0, len(ports), BATCH):
                batch = ports[start : start + BATCH]
                for port in batch:
                    self.send(port, number > 0)
                # An address that drops most packets would make every batch wait.
                is_silent = len(PORTS) - len(self.unanswered) < BATCH / 2
                self._receive(batch, PATIENCE if start == 0 else 0 if is_silent else PAUSE)
            self._receive(ports, PATIENCE)
            if not self.unanswered or (number > 0 and len(self.unanswered) == len(ports)):
                return
        expect(False, f"{self.address} loses too many packets: {len(self.unanswered)} ports have not answered")

    def _receive(self, ports: list[int], silence: float) -> None:
        """Until these ports have answered, or no port has for this many seconds."""
        deadline = time.monotonic() + silence
        while not self.unanswered.isdisjoint(ports):
            before = len(self.unanswered)
            for ready in select.select(list(self._readers), [], [], max(0, deadline - time.monotonic()))[0]:
                self._drain(ready)
            if len(self.unanswered) < before:
                deadline = time.monotonic() + silence
            elif time.monotonic() >= deadline:
                return

    def _drain(self, ready: socket.socket) -> None:
        for _ in PORTS:
            try:
                self._readers[ready](*ready.recvfrom(128, socket.MSG_DONTWAIT))
            except BlockingIOError:
                return

    def _socket(self, kind: int, protocol: int = 0) -> socket.socket:
        made = self._cleanup.enter_context(socket.socket(socket.AF_INET, kind, protocol))
        made.setsockopt(socket.SOL_SOCKET, SO_RCVBUFFORCE, BUFFER_BYTES)
        return made

    def _note(self, port: int, is_open: bool) -> None:
        self.unanswered.discard(port)
        if is_open:
            self.accepted.add(port)

    def _read_icmp(self, packet: bytes, _: tuple[str, int]) -> None:
        message = payload(packet)
        quoted = message[8:]
        if message[0] == UNREACHABLE and (quoted[9], socket.inet_ntoa(quoted[16:20])) == (self.protocol, self.address):
            source, port = struct.unpack_from("!HH", payload(quoted))
            if source == self.source_port:
                self._note(port, is_open=False)


class TcpScan(Scan):
    """The client's kernel resets each connection that is accepted, because no socket of its own has asked for it."""

    protocol = socket.IPPROTO_TCP

    def __init__(self, address: str, cleanup: ExitStack) -> None:
        super().__init__(address, cleanup)
        route, reserved = self._socket(socket.SOCK_DGRAM), self._socket(socket.SOCK_STREAM)
        route.connect((address, 1))
        reserved.bind((route.getsockname()[0], 0))
        source, self.source_port = reserved.getsockname()
        self._pseudo_header = socket.inet_aton(source) + socket.inet_aton(address) + struct.pack("!HH", 6, 20)
        self._raw = self._socket(socket.SOCK_RAW, socket.IPPROTO_TCP)
        self._readers[self._raw] = self._read

    def send(self, port: int, is_repeated: bool) -> None:
        header = struct.pack("!HHIIBBH", self.source_port, port, 1, 0, 5 << 4, SYN, 1024)
        self._raw.sendto(header + struct.pack("!HH", checksum(self._pseudo_header + header), 0), (self.address, 0))

    def _read(self, packet: bytes, sender: tuple[str, int]) -> None:
        port, own, flags = struct.unpack_from("!HH9xB", payload(packet))
        if (sender[0], own) == (self.address, self.source_port) and flags & (SYN | RST):
            self._note(port, is_open=flags & (SYN | ACK | RST) == SYN | ACK)


class UdpScan(Scan):
    protocol = socket.IPPROTO_UDP

    def __init__(self, address: str, cleanup: ExitStack) -> None:
        super().__init__(address, cleanup)
        self._datagrams = self._socket(socket.SOCK_DGRAM)
        self._datagrams.bind(("", 0))
        self.source_port = self._datagrams.getsockname()[1]
        self._readers[self._datagrams] = self._read

    def send(self, port: int, is_repeated: bool) -> None:
        self._datagrams.sendto(MARKER if is_repeated else FIRST, (self.address, port))

    def _read(self, _: bytes, sender: tuple[str, int]) -> None:
        if sender[0] == self.address:
            self._note(sender[1], is_open=True)
