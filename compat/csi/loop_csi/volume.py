"""A volume in the shared folder. Its state is in files and in the kernel, so any process may crash at any time."""

import fcntl
import os
import shutil
import subprocess
import time
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from enum import StrEnum
from pathlib import Path
from typing import BinaryIO

from . import kernel
from .journal import NODE, STORAGE, append, require

# Seconds for the kernel to release a device after its last unmount, or the end of a node, on a busy machine.
RELEASE_TIMEOUT = 20
# A bind mount of a device file keeps no device open. So the image of a block volume begins with a file system of this
# size, which is mounted at the staging path, and the pod gets the partition behind it.
HEADER_BYTES = 1 << 20


class Kind(StrEnum):
    EXT4 = "ext4"
    XFS = "xfs"
    BLOCK = "block"
    # The only kind that several nodes may use at once.
    DIRECTORY = "directory"


class Volume:
    def __init__(self, handle: str) -> None:
        self.handle, self.folder = handle, STORAGE / "volumes" / handle
        # A handle is CLAIM_UID. Tests name a volume by its claim.
        self.subject = handle.partition("_")[0]
        # An image, or a directory.
        self.data = self.folder / "data"

    def __str__(self) -> str:
        return self.subject

    def exists(self) -> bool:
        return (self.folder / "kind").is_symlink()

    @property
    def kind(self) -> Kind:
        return Kind(os.readlink(self.folder / "kind"))

    @property
    def size(self) -> int:
        return self.data.stat().st_size - self._header(self.kind)

    @staticmethod
    def _header(kind: Kind) -> int:
        return HEADER_BYTES if kind == Kind.BLOCK else 0

    def create(self, kind: Kind, size: int) -> None:
        if self.exists():
            return
        self.delete()
        (self.folder / "attachments").mkdir(parents=True)
        if kind == Kind.DIRECTORY:
            self.data.mkdir()
        else:
            self.data.touch()
            os.truncate(self.data, self._header(kind) or size)
            subprocess.run(["mkfs.xfs" if kind == Kind.XFS else "mkfs.ext4", "-q", self.data], check=True)
            os.truncate(self.data, self._header(kind) + size)
        (self.folder / "kind").symlink_to(kind)

    def delete(self) -> None:
        require(not self.nodes(), f"{self} is deleted while it is attached to {self.nodes()}")
        (self.folder / "kind").unlink(missing_ok=True)
        with suppress(FileNotFoundError):
            shutil.rmtree(self.folder)

    def resize(self, size: int) -> None:
        if self.kind != Kind.DIRECTORY:
            os.truncate(self.data, self._header(self.kind) + max(size, self.size))

    def nodes(self) -> set[str]:
        return {path.name for path in self.folder.glob("attachments/*")}

    def attach(self, node: str) -> None:
        # Of two that race, at least one sees the other.
        (self.folder / "attachments" / node).touch()
        nodes = self.nodes()
        require(self.kind == Kind.DIRECTORY or nodes == {node}, f"{self} is attached to {nodes} at once")

    def is_fenced(self) -> bool:
        """Whether the test expects it to be taken from a node that still runs."""
        return (STORAGE / f"{self.subject}.fenced").exists()

    def detach(self, node: str) -> None:
        if node in self.nodes():
            self.require_unused(f"{self} is detached from {node} while it is mounted", timeout=0)
            (self.folder / "attachments" / node).unlink()

    @contextmanager
    def _locked(self, violation: str, timeout: float) -> Iterator[BinaryIO]:
        """A loop device keeps the open file, and so this lock: the kernel says whether any node has the volume."""
        deadline = time.monotonic() + timeout
        with self.data.open("r+b", buffering=0) as image:
            while True:
                with suppress(BlockingIOError):
                    fcntl.flock(image, fcntl.LOCK_EX | fcntl.LOCK_NB)
                    break
                require(time.monotonic() < deadline, violation)
                time.sleep(0.01)
            yield image

    def require_unused(self, violation: str, timeout: float = RELEASE_TIMEOUT) -> None:
        if self.kind != Kind.DIRECTORY:
            with self._locked(violation, timeout) as image:
                # A child that another thread is starting may have the file open too.
                fcntl.flock(image, fcntl.LOCK_UN)

    def mount(self, path: Path, options: list[str]) -> None:
        if self.kind == Kind.DIRECTORY:
            return kernel.mount(self.data, path, ["bind"])
        with (
            self._locked(f"{self} is staged while it is mounted elsewhere", RELEASE_TIMEOUT) as image,
            kernel.loop_device(image, partitioned=self.kind == Kind.BLOCK) as device,
        ):
            if self.kind == Kind.BLOCK:
                kernel.set_partition(device, 1, 0, HEADER_BYTES)
                kernel.set_partition(device, 2, HEADER_BYTES, self.size)
                kernel.mount(kernel.partition(device, 1), path, [], Kind.EXT4)
            else:
                kernel.mount(device, path, options, self.kind)

    def grow(self, path: Path) -> None:
        """Lets what is mounted at `path` fill the image."""
        device = kernel.device_of(path)
        kernel.reread_capacity(device)
        if self.kind == Kind.BLOCK:
            kernel.set_partition(device, 2, HEADER_BYTES, self.size)
        else:
            subprocess.run(["xfs_growfs", path], check=True, stdout=subprocess.DEVNULL)

    def require_marker(self, path: Path) -> None:
        """Writes a file into a new volume, which must be there ever after."""
        if not (self.folder / "marked").exists():
            (path / ".marker").touch()
            (self.folder / "marked").touch()
        require((path / ".marker").exists(), f"files of {self} were deleted below {path}")

    def add_target(self, path: Path) -> None:
        append(self.folder / f"targets.{NODE}", str(path))

    def targets(self) -> set[Path]:
        """Where it is published on this node."""
        listed = self.folder / f"targets.{NODE}"
        return set(filter(kernel.is_mounted, map(Path, listed.read_text().splitlines()))) if listed.exists() else set()
