"""Debian's docker-registry in a dev cluster, with images that are written straight into its storage."""

import contextlib
import hashlib
import io
import json
import os
import random
import re
import subprocess
import tarfile
from collections.abc import Callable, Iterable
from dataclasses import dataclass
from pathlib import Path
from typing import IO, cast

from harness.client import Json
from harness.image import ARCHITECTURE
from harness.programs import BUSYBOX, TOOLS, run
from harness.waiting import wait_for

PROGRAM = TOOLS / "bin/docker-registry"
# The address of a dev cluster's member `outside`.
ADDRESS = "192.0.2.254:5000"
MEDIA_TYPE = "application/vnd.oci.image"
# Adds the entries of a layer.
Filler = Callable[[tarfile.TarFile], None]


@dataclass(frozen=True)
class Layer:
    descriptor: Json
    diff_id: str


class HashingPipe(io.RawIOBase):
    def __init__(self, pipe: IO[bytes]) -> None:
        self.pipe, self.hash = pipe, hashlib.sha256()

    def write(self, data: object) -> int:
        self.hash.update(cast(bytes, data))
        return self.pipe.write(cast(bytes, data))


class Registry:
    """All images are tags of the repository `app`. `settings` is a `registries.yaml` for the nodes."""

    def __init__(self, directory: Path) -> None:
        self._directory, self._storage = directory, directory / "docker/registry/v2"
        self._log, self.settings = directory / "registry.log", directory / "registries.yaml"
        self.settings.write_text(json.dumps({"mirrors": {ADDRESS: {"endpoint": [f"http://{ADDRESS}"]}}}))
        self._base = self.layer(busybox_files)

    def layer(self, fill: Filler, compressor: str = "gzip") -> Layer:
        """`compressor` is `gzip` or `zstd`, with its flags."""
        file, command = self._directory / "new", compressor.split()
        with file.open("wb") as output, subprocess.Popen(command, stdin=subprocess.PIPE, stdout=output) as process:
            pipe = HashingPipe(cast(IO[bytes], process.stdin))
            with tarfile.open(fileobj=cast(IO[bytes], pipe), mode="w|", format=tarfile.GNU_FORMAT) as archive:
                fill(archive)
        if process.returncode != 0:
            raise ChildProcessError(f"{compressor} failed with code {process.returncode}")
        return Layer(self._store(file, f"layer.v1.tar+{command[0]}"), f"sha256:{pipe.hash.hexdigest()}")

    def image(self, tag: str, layers: Iterable[Layer]) -> str:
        """Puts the layers on one with BusyBox, and returns the image's name."""
        stack = [self._base, *layers]
        rootfs = {"type": "layers", "diff_ids": [layer.diff_id for layer in stack]}
        config = {"architecture": ARCHITECTURE, "os": "linux", "config": {}, "rootfs": rootfs}
        manifest = {
            "schemaVersion": 2,
            "mediaType": f"{MEDIA_TYPE}.manifest.v1+json",
            "config": self._document(config, "config.v1+json"),
            "layers": [layer.descriptor for layer in stack],
        }
        self._link(f"_manifests/tags/{tag}/current", self._document(manifest, "manifest.v1+json")["digest"])
        return f"{ADDRESS}/app:{tag}"

    def serve(self, network: Path, cleanup: contextlib.ExitStack) -> None:
        """Runs the registry in the network namespace of `outside` until `cleanup` ends."""
        storage = {"filesystem": {"rootdirectory": str(self._directory)}}
        config, enter = self._directory / "config.json", ("nsenter", f"--net={network}")
        config.write_text(json.dumps({"version": "0.1", "storage": storage, "http": {"addr": ADDRESS}}))
        with self._log.open("w") as log:
            process = cleanup.enter_context(
                subprocess.Popen([*enter, PROGRAM, "serve", config], stdout=log, stderr=log)
            )
        cleanup.callback(process.kill)
        wait_for("the registry", lambda: run(*enter, "ss", "-Hltn", "src", ADDRESS))

    def served_bytes(self) -> int:
        """The bytes of all finished downloads of blobs."""
        return sum(map(int, re.findall(r'"GET /v2/\S+/blobs/[^"]*" \d+ (\d+)', self._log.read_text())))

    def _document(self, value: Json, kind: str) -> Json:
        (self._directory / "new").write_text(json.dumps(value))
        return self._store(self._directory / "new", kind)

    def _store(self, file: Path, kind: str) -> Json:
        with file.open("rb") as content:
            digits = hashlib.file_digest(content, "sha256").hexdigest()
        descriptor = {"mediaType": f"{MEDIA_TYPE}.{kind}", "digest": f"sha256:{digits}", "size": file.stat().st_size}
        folder = self._storage / "blobs/sha256" / digits[:2] / digits
        folder.mkdir(parents=True, exist_ok=True)
        file.rename(folder / "data")
        for links in ("_layers", "_manifests/revisions"):
            self._link(f"{links}/sha256/{digits}", f"sha256:{digits}")
        return descriptor

    def _link(self, path: str, digest: str) -> None:
        folder = self._storage / "repositories/app" / path
        folder.mkdir(parents=True, exist_ok=True)
        (folder / "link").write_text(digest)


def busybox_files(archive: tarfile.TarFile) -> None:
    """The files of the tests' image, whose only layer is the largest member of its archive."""
    with tarfile.open(BUSYBOX) as image:
        largest = image.extractfile(max(image, key=lambda member: member.size))
        with tarfile.open(fileobj=largest) as layer:
            for entry in layer:
                archive.addfile(entry, layer.extractfile(entry) if entry.isfile() else None)


def small_files(count: int) -> Filler:
    """Files of 0.5 to 8 kB of source code, 25 to a folder, as in `node_modules`."""

    def fill(archive: tarfile.TarFile) -> None:
        text = b"".join(path.read_bytes() for path in sorted(Path(os.__file__).parent.rglob("*.py")))
        numbers = random.Random(1)
        for number in range(count):
            entry = tarfile.TarInfo(f"modules/{number // 1000}/{number // 25}/file-{number}.js")
            entry.size, start = numbers.randint(500, 8000), numbers.randrange(len(text) - 8000)
            archive.addfile(entry, io.BytesIO(text[start : start + entry.size]))

    return fill


def programs(megabytes: int) -> Filler:
    """Upstream's programs and containerd's, repeated as often as it takes. The last one is cut off at the size."""

    def fill(archive: tarfile.TarFile) -> None:
        folders = ("upstream/bin", "kubelet/bin", "containerd/usr/bin")
        files = sorted({path.name: path for folder in folders for path in (TOOLS / folder).iterdir()}.items())
        missing, number = megabytes * 10**6, 0
        while missing > 0:
            name, path = files[number % len(files)]
            entry = tarfile.TarInfo(f"opt/{number // len(files)}/{name}")
            entry.size, entry.mode = min(path.stat().st_size, missing), 0o755
            with path.open("rb") as content:
                archive.addfile(entry, content)
            missing, number = missing - entry.size, number + 1

    return fill
