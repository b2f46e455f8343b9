"""Makes images of files. `image.py CATATONIT` writes that of containerd's sandboxes to the standard output."""

import hashlib
import io
import json
import platform
import sys
import tarfile
from collections.abc import Mapping
from pathlib import Path

ARCHITECTURE = {"x86_64": "amd64", "aarch64": "arm64"}[platform.machine()]


def tar(files: Mapping[str, bytes | str]) -> bytes:
    """Text is the target of a link."""
    packed = io.BytesIO()
    with tarfile.open(fileobj=packed, mode="w") as archive:
        for name, content in files.items():
            info = tarfile.TarInfo(name)
            if isinstance(content, str):
                info.type, info.linkname = tarfile.SYMTYPE, content
                archive.addfile(info)
            else:
                info.size, info.mode = len(content), 0o755
                archive.addfile(info, io.BytesIO(content))
    return packed.getvalue()


def configuration(layers: list[bytes], parameters: object, architecture: str = ARCHITECTURE) -> object:
    rootfs = {"type": "layers", "diff_ids": [f"sha256:{hashlib.sha256(layer).hexdigest()}" for layer in layers]}
    return {"architecture": architecture, "os": "linux", "config": parameters, "rootfs": rootfs}


def image(tag: str, entrypoint: list[str], files: Mapping[str, Path | str], architecture: str = ARCHITECTURE) -> bytes:
    """As `docker save` writes one."""
    layer = tar({name: file if isinstance(file, str) else file.read_bytes() for name, file in files.items()})
    config = configuration([layer], {"Entrypoint": entrypoint}, architecture)
    manifest = [{"Config": "config.json", "RepoTags": [tag], "Layers": ["layer.tar"]}]
    texts = {"manifest.json": json.dumps(manifest).encode(), "config.json": json.dumps(config).encode()}
    return tar({**texts, "layer.tar": layer})


if __name__ == "__main__":
    sys.stdout.buffer.write(image("localhost/pause:1", ["/pause", "-P"], {"pause": Path(sys.argv[1])}))
