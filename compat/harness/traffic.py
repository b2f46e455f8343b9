"""HTTP, DNS and SCTP between network namespaces: single requests, a stream of them, and servers that record them."""

import contextlib
import socket
import socketserver
import struct
import threading
from collections.abc import Iterator
from pathlib import Path

from harness.hosts import inside
from harness.waiting import eventually, expect

MIRROR_PORT = 8080
TYPE_A = bytes.fromhex("0001 0001")


def connect(network: Path, address: str, port: int, timeout: float) -> socket.socket:
    with inside(network):
        return socket.create_connection((address, port), timeout)


def fetch(network: Path, address: str, port: int = 80, path: str = "/", timeout: float = 2) -> str:
    """The body of the answer. The default timeout suits only a request that is repeated."""
    with connect(network, address, port, timeout) as connection:
        connection.sendall(f"GET {path} HTTP/1.0\r\n\r\n".encode())
        with connection.makefile("rb") as answer:
            return answer.read().partition(b"\r\n\r\n")[2].decode().strip()


def await_answer(network: Path, address: str, *expected: str, port: int = 80, path: str = "/") -> None:
    def attempt() -> None:
        answer = fetch(network, address, port, path)
        expect(answer in expected, answer)

    eventually(f"{address}:{port}{path} to answer with one of {expected}", attempt)


def expect_closed(network: Path, address: str, port: int = 80) -> None:
    with contextlib.suppress(OSError), connect(network, address, port, timeout=1):
        raise AssertionError(f"{address}:{port} takes connections")


@contextlib.contextmanager
def uninterrupted(network: Path, addresses: list[str]) -> Iterator[None]:
    """Asks the addresses all the time, and fails at the end if a request did. A slow answer is an answer."""
    done, answered, failures = threading.Event(), set(), []

    def ask() -> None:
        while not done.wait(0.05):
            for address in addresses:
                try:
                    expect(fetch(network, address, timeout=60), "an empty answer")
                    answered.add(address)
                except (AssertionError, OSError) as error:
                    failures.append(f"{address}: {error!r}")

    thread = threading.Thread(target=ask, daemon=True)
    thread.start()
    try:
        yield
    finally:
        done.set()
    thread.join()
    expect(not failures and answered == set(addresses), f"{len(failures)} requests failed: {failures[:10]}")


@contextlib.contextmanager
def mirror(network: Path) -> Iterator[set[tuple[str, str]]]:
    """Answers each request with its source address. Yields the sources and paths that it has seen so far."""
    seen: set[tuple[str, str]] = set()

    class Handler(socketserver.StreamRequestHandler):
        def handle(self) -> None:
            with contextlib.suppress(OSError):
                request = self.rfile.readline().decode().split()
                seen.update((self.client_address[0], path) for path in request[1:2])
                while self.rfile.readline().strip():
                    pass
                self.wfile.write(f"HTTP/1.0 200 OK\r\n\r\n{self.client_address[0]}".encode())

    class Server(socketserver.ThreadingTCPServer):
        allow_reuse_address = daemon_threads = True

    with inside(network):
        server = Server(("", MIRROR_PORT), Handler)
    with in_background(server):
        yield seen


@contextlib.contextmanager
def name_server(network: Path, address: str, only: str = "") -> Iterator[set[bytes]]:
    """Says that every name, or `only` one, has its own address. Yields the first labels of the names asked for."""
    seen: set[bytes] = set()
    known = b"".join(bytes([len(label)]) + label.encode() for label in f"{only}.".split(".")) + TYPE_A

    class Handler(socketserver.DatagramRequestHandler):
        def handle(self) -> None:
            query = self.rfile.read()
            question = query[12 : query.index(0, 12) + 5]
            seen.add(question[1 : 1 + question[0]])
            count = int(question.lower() == known if only else question.endswith(TYPE_A))
            record = bytes.fromhex("c00c 0001 0001 00000000 0004") + socket.inet_aton(address)
            self.wfile.write(query[:2] + bytes.fromhex(f"8180 0001 000{count} 0000 0000") + question + record * count)

    with inside(network):
        server = socketserver.UDPServer((address, 53), Handler)
    with in_background(server):
        yield seen


@contextlib.contextmanager
def in_background(server: socketserver.BaseServer) -> Iterator[None]:
    with server:
        threading.Thread(target=server.serve_forever, args=(0.05,), daemon=True).start()
        try:
            yield
        finally:
            server.shutdown()


def crc32c_entry(crc: int) -> int:
    for _ in range(8):
        crc = crc >> 1 ^ 0x82F63B78 * (crc & 1)
    return crc


CRC32C = [crc32c_entry(byte) for byte in range(256)]


def sctp_init(source: int, port: int, token: bytes) -> bytes:
    """An INIT chunk whose last field is the token, so that the kernel needs no SCTP sockets (RFC 9260)."""
    packet = struct.pack("!HHII BBH IIHH", source, port, 0, 0, 1, 0, 20, 1, 65535, 1, 1) + token
    crc = 0xFFFFFFFF
    for byte in packet:
        crc = crc >> 8 ^ CRC32C[(crc ^ byte) & 0xFF]
    return packet[:8] + struct.pack("<I", crc ^ 0xFFFFFFFF) + packet[12:]
