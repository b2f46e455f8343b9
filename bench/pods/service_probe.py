"""Connections through Services, made in the network namespace of a node."""

import socket
import struct
import time
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

from harness.hosts import enter
from pod_api import TIMEOUT

Address = tuple[str, int]

# A SYN to a Service that is not there yet gets no answer. This is also the resolution of the times.
PROBE_INTERVAL = 0.002


def threads_in(netns: Path) -> ThreadPoolExecutor:
    """A thread whose sockets are in that namespace."""
    return ThreadPoolExecutor(1, initializer=enter, initargs=(netns,))


def connects(address: Address, timeout: float = PROBE_INTERVAL) -> bool:
    with socket.socket() as client:
        client.settimeout(timeout)
        # A reset leaves no socket in TIME_WAIT and no entry of conntrack.
        client.setsockopt(socket.SOL_SOCKET, socket.SO_LINGER, struct.pack("ii", 1, 0))
        return client.connect_ex(address) == 0


def when(what: str, condition: Callable[[], bool]) -> float:
    """The time at which `condition` first holds."""
    deadline = time.monotonic() + TIMEOUT
    while (began := time.monotonic()) < deadline:
        if condition():
            return time.monotonic()
        time.sleep(max(0.0, began + PROBE_INTERVAL - time.monotonic()))
    raise TimeoutError(f"timed out waiting for {what}")


class Backend:
    """A listener on a port of the node."""

    def __init__(self, port: int) -> None:
        self._listener = socket.create_server(("", port), backlog=1024)
        self._listener.setblocking(False)

    def accepted(self) -> bool:
        """Whether a connection has arrived since the last call."""
        for count in range(1024):
            try:
                self._listener.accept()[0].close()
            except BlockingIOError:
                return count > 0
        return True

    def is_behind(self, service: Address) -> bool:
        """Whether a new connection to the Service arrives here."""
        return connects(service) and self.accepted()

    def connect_time(self, service: Address, count: int) -> list[float]:
        """The seconds that each of `count` connections to the Service takes to be established."""
        times = []
        for _ in range(count):
            began = time.perf_counter()
            if not connects(service, TIMEOUT):
                raise RuntimeError(f"{service} refused a connection")
            times.append(time.perf_counter() - began)
            self.accepted()
        return times
