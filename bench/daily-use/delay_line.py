"""Delays the packets between two addresses, on kernels without netem.

The lab's forwarder acknowledges data at once. Here TCP runs from end to end, so its windows count as on a real line.
"""

import contextlib
import fcntl
import multiprocessing
import os
import select
import struct
import time
from collections import deque
from collections.abc import Iterator
from pathlib import Path

from harness.hosts import inside
from harness.programs import run

# From linux/if_tun.h. With segmentation offload a packet has up to 64 KiB, so the line needs little processor time.
TUNSETIFF, TUNSETOFFLOAD = 0x400454CA, 0x400454D0
IFF_TUN, IFF_NO_PI, IFF_VNET_HDR = 0x1, 0x1000, 0x4000
TUN_F_CSUM, TUN_F_TSO4 = 0x1, 0x2
MAX_PACKET = 66_000
# A network namespace, and an address that it has.
End = tuple[Path, str]


@contextlib.contextmanager
def device(end: End, peer: str) -> Iterator[int]:
    """A TUN device that gets the packets to `peer`. It goes, and its route too, when it is closed."""
    network, address = end
    with contextlib.ExitStack() as cleanup:
        with inside(network):
            tun = os.open("/dev/net/tun", os.O_RDWR)
            cleanup.callback(os.close, tun)
            fcntl.ioctl(tun, TUNSETIFF, struct.pack("16sH22x", b"delay", IFF_TUN | IFF_NO_PI | IFF_VNET_HDR))
            fcntl.ioctl(tun, TUNSETOFFLOAD, TUN_F_CSUM | TUN_F_TSO4)
            run("ip", "link", "set", "delay", "txqueuelen", "10000", "up")
            run("ip", "route", "add", peer, "dev", "delay", "src", address)
        yield tun


def forward(one: int, other: int, seconds: float) -> None:
    queue: deque[tuple[float, int, bytes]] = deque()
    while True:
        timeout = max(0, queue[0][0] - time.monotonic()) if queue else None
        for tun in select.select([one, other], [], [], timeout)[0]:
            queue.append((time.monotonic() + seconds, other if tun == one else one, os.read(tun, MAX_PACKET)))
        while queue and queue[0][0] <= time.monotonic():
            os.write(*queue.popleft()[1:])


@contextlib.contextmanager
def delayed(one: End, other: End, round_trip: float) -> Iterator[None]:
    """Adds half of `round_trip`, in seconds, to each direction. Open connections go on."""
    with device(one, other[1]) as first, device(other, one[1]) as second:
        line = multiprocessing.get_context("fork").Process(target=forward, args=(first, second, round_trip / 2))
        line.start()
        try:
            yield
        finally:
            line.kill()
            line.join()
