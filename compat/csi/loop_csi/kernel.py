"""Mounts and loop devices. Only a mount keeps a device alive, so all go with the node's mount namespace."""

import ctypes
import errno
import fcntl
import os
import struct
import threading
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path
from typing import BinaryIO

LIBC = ctypes.CDLL(None, use_errno=True)
# linux/mount.h, linux/loop.h and linux/blkpg.h.
MOUNT_FLAGS = {"ro": 1, "nosuid": 2, "nodev": 4, "noexec": 8, "remount": 32, "noatime": 1024, "bind": 4096}
LOOP_SET_CAPACITY, LOOP_CONFIGURE, LOOP_CTL_GET_FREE = 0x4C07, 0x4C0A, 0x4C82
LO_FLAGS_AUTOCLEAR, LO_FLAGS_PARTSCAN = 4, 8
BLKPG, BLKPG_ADD_PARTITION, BLKPG_RESIZE_PARTITION = 0x1269, 1, 3
# `fd` and `info.lo_flags` of struct loop_config.
LOOP_CONFIG = struct.Struct("I56xI240x")
# Another process may take a free device first.
MAX_ATTEMPTS = 100
ALLOCATION = threading.Lock()


def checked(result: int, path: Path) -> None:
    if result != 0:
        raise OSError(ctypes.get_errno(), os.strerror(ctypes.get_errno()), str(path))


def is_mounted(path: Path) -> bool:
    """Unlike `Path.is_mount`, it sees a bind mount within one file system."""

    def mount_id(of: Path) -> str:
        descriptor = os.open(of, os.O_PATH)
        try:
            return Path(f"/proc/self/fdinfo/{descriptor}").read_text().split("mnt_id:")[1].split()[0]
        finally:
            os.close(descriptor)

    try:
        return mount_id(path) != mount_id(path.parent)
    except FileNotFoundError:
        return False


def mount(source: Path, target: Path, options: list[str], kind: str = "") -> None:
    flags = ctypes.c_ulong(sum(MOUNT_FLAGS.get(option, 0) for option in set(options)))
    data = ",".join(option for option in options if option not in MOUNT_FLAGS)
    checked(LIBC.mount(bytes(source), bytes(target), kind.encode(), flags, data.encode()), target)


def unmount(target: Path) -> None:
    checked(LIBC.umount(bytes(target)), target)


@contextmanager
def loop_device(image: BinaryIO, partitioned: bool) -> Iterator[Path]:
    """A device that the kernel detaches at the end of the block, or when what was mounted in it is unmounted."""
    config = LOOP_CONFIG.pack(image.fileno(), LO_FLAGS_AUTOCLEAR | (LO_FLAGS_PARTSCAN if partitioned else 0))
    with configure_free_device(config) as device:
        yield Path(device.name)


def configure_free_device(config: bytes) -> BinaryIO:
    with ALLOCATION, open("/dev/loop-control", "rb", buffering=0) as control:
        for _ in range(MAX_ATTEMPTS):
            try:
                with open(f"/dev/loop{fcntl.ioctl(control, LOOP_CTL_GET_FREE)}", "r+b", buffering=0) as device:
                    fcntl.ioctl(device, LOOP_CONFIGURE, config)
                    return open(device.name, "rb", buffering=0)
            except OSError as error:
                if error.errno not in (errno.EBUSY, errno.ENXIO):
                    raise
    raise OSError(errno.EBUSY, "no free loop device")


def device_of(path: Path) -> Path:
    """The whole loop device that a file is on, or that a device file is a partition of."""
    number = path.stat().st_rdev or path.stat().st_dev
    entry = Path(f"/sys/dev/block/{os.major(number)}:{os.minor(number)}").resolve()
    return Path("/dev", (entry.parent if (entry / "partition").exists() else entry).name)


def reread_capacity(device: Path) -> None:
    with device.open("rb", buffering=0) as file:
        fcntl.ioctl(file, LOOP_SET_CAPACITY)


def partition(device: Path, number: int) -> Path:
    return Path(f"{device}p{number}")


def set_partition(device: Path, number: int, start: int, length: int) -> None:
    """Adds or resizes a partition, in bytes. No table is written."""
    operation = BLKPG_RESIZE_PARTITION if partition(device, number).exists() else BLKPG_ADD_PARTITION
    data = ctypes.create_string_buffer(struct.pack("qqi132x", start, length, number))
    with device.open("rb", buffering=0) as file:
        fcntl.ioctl(file, BLKPG, struct.pack("iiiP", operation, 0, len(data), ctypes.addressof(data)))
