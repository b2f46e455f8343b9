"""A registry with damaged and hostile images, at 127.0.0.1:5000: registry.py BUSYBOX-ARCHIVE OUTSIDE

Each image is NAME:1, with the layer of the archive and one of its own. OUTSIDE is the folder at which their links aim.
"""

import gzip
import hashlib
import io
import json
import sys
import tarfile
from dataclasses import dataclass
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer

MEDIA_TYPE = "application/vnd.oci.image"
MIB = 1 << 20
ARCHIVE, OUTSIDE = sys.argv[1:]
UP = "../" * 16


@dataclass
class Layer:
    """`blob` is what the manifest describes, and `sent` what a client gets."""

    tar: bytes
    blob: bytes
    sent: bytes


def digest(content: bytes) -> str:
    return f"sha256:{hashlib.sha256(content).hexdigest()}"


def header(name: str, kind: bytes = tarfile.REGTYPE, size: int = 0, target: str = "") -> bytes:
    info = tarfile.TarInfo(name)
    info.type, info.size, info.linkname = kind, size, target
    return info.tobuf()


def file(name: str, text: str) -> bytes:
    return header(name, size=len(text)) + text.encode() + bytes(-len(text) % 512)


def symlink(name: str, target: str) -> bytes:
    return header(name, tarfile.SYMTYPE, target=target)


def layer(*entries: bytes) -> Layer:
    tar = b"".join(entries) + bytes(1024)
    blob = gzip.compress(tar)
    return Layer(tar, blob, blob)


def refused(name: str, *entries: bytes) -> Layer:
    """It begins with a file that must not stay on the node."""
    return layer(file("refused-file", name), *entries)


def layers() -> dict[str, Layer]:
    filler = file("filler", "".join(map(str, range(100_000))))
    corrupt, altered, long, stalling = (refused(name, filler) for name in ("corrupt", "altered", "long", "stalling"))
    corrupt.blob = corrupt.sent = corrupt.blob[: len(corrupt.blob) // 2]
    altered.sent = altered.blob[:-1] + bytes([altered.blob[-1] ^ 1])
    long.blob = long.blob[:100]
    stalling.sent = stalling.blob[:100]
    # 4 GiB of zeros in 4 MiB. No client gets as far as the digest of the unpacked layer.
    start = file("refused-file", "bomb") + header("zeros", size=4096 * MIB)
    bomb = gzip.compress(start) + gzip.compress(bytes(MIB)) * 4097
    return {
        "corrupt": corrupt,
        "altered": altered,
        "long": long,
        "stalling": stalling,
        "bomb": Layer(start, bomb, bomb),
        "hard-link": refused("hard-link", header("stolen", tarfile.LNKTYPE, target=f"{OUTSIDE}/kept")),
        "links": layer(
            symlink("absolute", OUTSIDE),
            symlink("relative", UP + OUTSIDE),
            file("absolute/kept", "image"),
            file("relative/added", "image"),
            file(f"{UP}{OUTSIDE}/climbed", "image"),
            symlink("etc/hosts", f"{OUTSIDE}/hosts"),
            symlink("etc/resolv.conf", f"{UP}{OUTSIDE}/resolv.conf"),
            symlink("var/run", OUTSIDE),
        ),
        "no-folders": layer(file("etc/ssl/certs/x", "certificate")),
    }


def describe(kind: str, content: bytes) -> dict[str, object]:
    return {"mediaType": f"{MEDIA_TYPE}.{kind}", "digest": digest(content), "size": len(content)}


def documents() -> dict[str, bytes]:
    """The body for each path."""
    with tarfile.open(ARCHIVE) as archive:
        files = {member.name: (archive.extractfile(member) or io.BytesIO()).read() for member in archive}

    def blob(descriptor: dict[str, str]) -> bytes:
        return files["blobs/" + descriptor["digest"].replace(":", "/")]

    busybox = json.loads(blob(json.loads(files["index.json"])["manifests"][0]))
    base, settings = blob(busybox["layers"][0]), json.loads(blob(busybox["config"]))
    served = {}
    for name, own in layers().items():
        settings["rootfs"]["diff_ids"] = [digest(base), digest(own.tar)]
        config = json.dumps(settings).encode()
        parts = [describe("layer.v1.tar", base), describe("layer.v1.tar+gzip", own.blob)]
        manifest = json.dumps(busybox | {"config": describe("config.v1+json", config), "layers": parts}).encode()
        for reference in ("1", digest(manifest), "sha256:" + "0" * 64):
            served[f"/v2/{name}/manifests/{reference}"] = manifest
        for described, sent in ((config, config), (base, base), (own.blob, own.sent)):
            served[f"/v2/{name}/blobs/{digest(described)}"] = sent
    return served


class Handler(BaseHTTPRequestHandler):
    served = documents()

    def do_HEAD(self) -> None:
        self.begin()

    def do_GET(self) -> None:
        body = self.begin()
        self.wfile.write(body)
        if self.path.startswith("/v2/stalling/blobs/") and body.startswith(b"\x1f\x8b"):
            # Until the client closes the connection.
            self.rfile.read(1)

    def begin(self) -> bytes:
        body = self.served.get(self.path)
        self.send_response(404 if body is None else 200)
        self.send_header("Content-Type", f"{MEDIA_TYPE}.manifest.v1+json")
        self.end_headers()
        return body or b'{"errors": [{"code": "MANIFEST_UNKNOWN", "message": "manifest unknown"}]}'


ThreadingHTTPServer.request_queue_size = 128
ThreadingHTTPServer(("127.0.0.1", 5000), Handler).serve_forever()
