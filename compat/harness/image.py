"""Makes images of files. `image.py CATATONIT` writes that of containerd's sandboxes to the standard output."""

import hashlib
import io
import json
import platform
import sys
import tarfile
from pathlib import Path


def tar(files: dict[str, bytes]) -> bytes:
    packed = io.BytesIO()
    with tarfile.open(fileobj=packed, mode="w") as archive:
        for name, content in files.items():
            info = tarfile.TarInfo(name)
            info.size, info.mode = len(content), 0o755
            archive.addfile(info, io.BytesIO(content))
    return packed.getvalue()


def image(tag: str, entrypoint: list[str], files: dict[str, Path]) -> bytes:
    """As `docker save` writes one."""
    layer = tar({name: file.read_bytes() for name, file in files.items()})
    config = {
        "architecture": {"x86_64": "amd64", "aarch64": "arm64"}[platform.machine()],
        "os": "linux",
        "config": {"Entrypoint": entrypoint},
        "rootfs": {"type": "layers", "diff_ids": [f"sha256:{hashlib.sha256(layer).hexdigest()}"]},
    }
    manifest = [{"Config": "config.json", "RepoTags": [tag], "Layers": ["layer.tar"]}]
    texts = {"manifest.json": json.dumps(manifest).encode(), "config.json": json.dumps(config).encode()}
    return tar({**texts, "layer.tar": layer})


if __name__ == "__main__":
    sys.stdout.buffer.write(image("localhost/pause:1", ["/pause", "-P"], {"pause": Path(sys.argv[1])}))
