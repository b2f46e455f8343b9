"""Connections that stay open, and that the client never gives up itself."""

import contextlib
import socket
import threading
import time
from collections.abc import Iterator

from harness.traffic import connect
from harness.waiting import eventually, wait_for
from outage_client import Target

CONNECTIONS = 6
ECHO_PORT = 7
# TCP's retransmissions have resumed by then, after the longest silence.
STALL_TIMEOUT = 60


class Connection:
    """Has one byte echoed each second."""

    def __init__(self, target: Target) -> None:
        self.socket = eventually("a connection", lambda: connect(target.network, target.address, ECHO_PORT, 5))
        self.socket.settimeout(None)
        self.last_echoed = 0.0
        self.thread = threading.Thread(target=self._run, daemon=True)
        self.thread.start()
        wait_for("its first echo", lambda: self.last_echoed, interval=0.01)

    def _run(self) -> None:
        with self.socket, contextlib.suppress(OSError):
            while True:
                sent = time.monotonic()
                self.socket.sendall(b"x")
                if not self.socket.recv(1):
                    return
                self.last_echoed = sent
                time.sleep(1)

    def close(self) -> None:
        with contextlib.suppress(OSError):
            self.socket.shutdown(socket.SHUT_RDWR)


@contextlib.contextmanager
def connected(targets: dict[str, Target]) -> Iterator[dict[str, list[Connection]]]:
    with contextlib.ExitStack() as stack:
        yield {
            name: [stack.enter_context(contextlib.closing(Connection(target))) for _ in range(CONNECTIONS)]
            for name, target in targets.items()
        }


def count_broken(connections: dict[str, list[Connection]]) -> dict[str, int]:
    """Those that have ended, or that echo nothing from now on."""
    now, every = time.monotonic(), [one for some in connections.values() for one in some]
    with contextlib.suppress(TimeoutError):
        wait_for("echoes", lambda: all(x.last_echoed > now or not x.thread.is_alive() for x in every), STALL_TIMEOUT)
    return {name: sum(one.last_echoed <= now for one in some) for name, some in connections.items()}
