"""The unusual images and registries of pulls.py. Each image has a script that checks its files and settings."""

import base64
import gzip
import json
import platform
import tarfile
from collections.abc import Callable
from dataclasses import dataclass
from pathlib import Path
from urllib.parse import unquote

from harness.client import Json
from node_cases import END, SPARSE, entry, folder, symlink
from registry import CONTENT, Behaviour, Listener, Request, digest, put

OCI, DOCKER = "application/vnd.oci.image.", "application/vnd.docker."
ARCHITECTURE, OF_32_BITS = {"x86_64": ("amd64", "386"), "aarch64": ("arm64", "arm")}[platform.machine()]
PLAIN, TLS, HTTPS = Listener(5000), Listener(5001, "own", "own"), Listener(443, "own", "own")
LOGIN = base64.b64encode(b"user:placeholder").decode()


def gzipped(layer: bytes, algorithm: str = "sha256") -> Json:
    return put(OCI + "layer.v1.tar+gzip", gzip.compress(layer, 1, mtime=0), algorithm)


def zstd(data: bytes, window_bits: int = 20) -> bytes:
    """A frame of one raw block (RFC 8878, 3.1.1)."""
    return b"\x28\xb5\x2f\xfd\0" + bytes([window_bits - 10 << 3]) + (len(data) << 3 | 1).to_bytes(3, "little") + data


def packed(suffix: str, compress: Callable[[bytes], bytes]) -> Callable[[bytes], Json]:
    return lambda layer: put(f"{OCI}layer.v1.tar{suffix}", compress(layer))


def foreign(layer: bytes) -> Json:
    blob = gzipped(layer) | {"mediaType": OCI + "layer.nondistributable.v1.tar+gzip"}
    stored = put(*CONTENT.pop(blob["digest"]), "sha512")
    return blob | {"urls": [f"{PLAIN.url}/files/plain-http/blobs/{name}" for name in ("a:1", stored["digest"])]}


def hard_link(name: str, target: str, **fields: object) -> bytes:
    return entry(name, b"", type=tarfile.LNKTYPE, linkname=target, **fields)


def document(kind: str, algorithm: str = "sha256", **fields: Json) -> Json:
    return put(f"{OCI}{kind}.v1+json", {"schemaVersion": 2, **fields}, algorithm)


def index(*entries: tuple[Json, str]) -> Json:
    return document("index", manifests=[x | {"platform": {"os": "linux", "architecture": on}} for x, on in entries])


BASE = folder("bin") + entry("bin/busybox", Path("/bin/busybox").read_bytes()) + entry("old/a", b"a")
BASE += b"".join(symlink(f"bin/{name}", "busybox") for name in ("sh", "stat", "grep")) + symlink("lib", "old") + END
BASE_BLOB, BASE_ID = gzipped(BASE), digest(BASE)
A = entry("a", b"a")


@dataclass(frozen=True)
class Case:
    """BusyBox, then `layers`, then a layer with the script. That one is unique, so that each case has to fetch it."""

    script: str = "true"
    layers: tuple[bytes, ...] = ()
    pack: Callable[[bytes], Json] = gzipped
    # Fields that replace those of the configuration.
    config: Json = None
    # Of the digests of configuration and manifest.
    algorithm: str = "sha256"
    # Gets the descriptor of the manifest, and returns what the tag stands for.
    wrap: Callable[[Json], Json] = dict
    version: str = ":1"
    listener: Listener = PLAIN
    behaviour: Behaviour = Request.serve
    has_login: bool = False

    def push(self, name: str) -> str:
        """Returns the digest."""
        layers = [*self.layers, entry("check", f"# {name}\n{self.script}".encode()) + END]
        config = {"os": "linux", "architecture": ARCHITECTURE, "config": {"Cmd": ["/bin/sh", "-e", "/check"]}}
        rootfs = {"type": "layers", "diff_ids": [BASE_ID, *map(digest, layers)]}
        blob = put(OCI + "config.v1+json", {**config, "rootfs": rootfs, **(self.config or {})}, self.algorithm)
        manifest = document("manifest", self.algorithm, config=blob, layers=[BASE_BLOB, *map(self.pack, layers)])
        return str(self.wrap(manifest)["digest"])


def layer(script: str, *entries: bytes) -> Case:
    return Case(script, (b"".join(entries) + END,))


def read(descriptor: Json) -> Json:
    return json.loads(CONTENT[descriptor["digest"]][1])


def with_attestation(manifest: Json) -> Json:
    config, layers = read(manifest)["config"], read(manifest)["layers"]
    return document("manifest", config=config, layers=[*layers, put("application/vnd.in-toto+json", {"a": 1})])


def schema_1(manifest: Json) -> Json:
    blobs = [{"blobSum": blob["digest"]} for blob in reversed(read(manifest)["layers"])]
    history = [{"v1Compatibility": json.dumps(read(read(manifest)["config"]))}] * len(blobs)
    text = json.dumps({"schemaVersion": 1, "fsLayers": blobs, "history": history})
    protected = base64.urlsafe_b64encode(json.dumps({"formatLength": len(text) - 1, "formatTail": "fQ"}).encode())
    signed = json.loads(text) | {"signatures": [{"protected": protected.decode().rstrip("=")}]}
    return put(DOCKER + "distribution.manifest.v1+prettyjws", signed)


def redirect(kinds: str, to: Listener, then: Behaviour = Request.serve) -> Behaviour:
    def behave(request: Request) -> None:
        if request.area == "v2" and request.kind in kinds:
            return request.answer(307, {"Location": f"{to.url}/files{request.path.removeprefix('/v2')}"})
        return then(request)

    return behave


def basic(realm: str) -> Behaviour:
    def behave(request: Request) -> None:
        if request.headers["Authorization"] == f"Basic {LOGIN}":
            return request.serve()
        return request.answer(401, {"WWW-Authenticate": f'Basic realm="{realm}"'})

    return behave


def tokens(method: str = "GET", parameters: str = "", *, is_private: bool = False) -> Behaviour:
    def behave(request: Request) -> None:
        asked = unquote(f"{request.path} {request.body.decode()} {request.headers['Authorization']}")
        is_admitted = not is_private or LOGIN in asked or "password=placeholder" in asked
        if request.area == "token":
            token = "good" if is_admitted and f"repository:{request.repository}:pull" in asked else "bad"
            status = 200 if request.command == method else 405
            return request.answer(status, body=json.dumps({"access_token": token}).encode())
        if asked.endswith("Bearer good"):
            return request.serve()
        realm = f"{PLAIN.url}/token/{request.repository}/-/-"
        return request.answer(401, {"WWW-Authenticate": f'Bearer realm="{realm}",service=a{parameters}'})

    return behave


def encoded(request: Request) -> None:
    if request.kind == "manifests" and request.command == "GET":
        return request.serve({"Content-Encoding": "gzip", "Content-Length": None}, gzip.compress)
    return request.serve()


def last_layer(change: Callable[[bytes], bytes]) -> Behaviour:
    return lambda request: request.serve(change=lambda x: change(x) if x[0] == 0x1F and len(x) < 1000 else x)


LONG, DEEP = "n" * 200, "d/" * 140
GLOBAL = tarfile.TarInfo.create_pax_global_header({"comment": "commit"})
XATTRS = {"SCHILY.xattr.com.apple.provenance": "a\nb", "SCHILY.xattr.user.a": "", "LIBARCHIVE.xattr.b": "Yg"}
LAYERS = {
    "sized-folder": layer("[ -s /a ]", folder("d", size=1024), A),
    "sized-links": layer("[ -s /b -a -s /c ]", A, symlink("b", "a", size=1), hard_link("c", "a", size=1)),
    "sparse": layer("[ $(stat -c %s /a) = 9000 ]", entry("a", b"data", pax_headers=SPARSE)),
    "unpadded": Case("[ -s /a ]", (A[:513],)),
    "climbing-path": layer("[ -s /a ]", entry("../../a", b"a")),
    "climbing-link": layer("[ -s /b ]", A, hard_link("b", "../a")),
    "absolute-paths": layer("[ -s /b ]", entry("//d/./a", b"a"), hard_link("/b", "/d/a")),
    "gnu-long-name": layer(f"[ -f /{LONG} ]", tarfile.TarInfo(LONG).tobuf(tarfile.GNU_FORMAT)),
    "global-header": layer("[ -s /a ]", GLOBAL, A),
    "latin-1-name": layer("[ -s /caf? ]", entry("caf\udce9", b"a")),
    "large-owner": layer("[ $(stat -c %u /a) = 4000000000 ]", entry("a", uid=4000000000)),
    "no-owner": layer("[ $(stat -c %u:%g /a) = 0:0 ]", entry("a", uid=2**32 - 1, gid=-1)),
    "before-1970": layer("[ -f /a ]", entry("a", mtime=-86400)),
    "fractional-time": layer("stat -c %y /a | grep -F .25", entry("a", mtime=1000.25)),
    "link-with-mode": layer("[ $(stat -c %a:%u /a) = 640:7 ]", A, hard_link("b", "a", mode=0o640, uid=7)),
    "link-to-below": layer("[ -s /b ]", hard_link("b", "old/a")),
    "through-symlink": layer("[ -s /lib/b ]", entry("lib/b", b"b")),
    "opaque-last": layer("[ -s /old/b -a ! -e /old/a ]", entry("old/b", b"b"), entry("old/.wh..wh..opq")),
    "whiteout-in-file": layer("[ -f /old ]", entry("old", b"a"), entry("old/.wh.a")),
    "repeated-entry": layer("[ -s /a/b ]", A, folder("a"), entry("a/b"), entry("a/b", b"b")),
    "special-files": layer("[ -p /p ]", entry("p", type=tarfile.FIFOTYPE), entry("c", type=b"3", devmajor=1)),
    "macos-attributes": layer("[ -f /a ]", entry("a", pax_headers=XATTRS)),
    "root-as-file": layer("[ -s /a ]", entry("."), A),
    "deep-path": layer(f"[ -f /{DEEP}a ]", entry(DEEP + "a")),
    "empty-layers": Case(layers=(b"", END, END)),
    "many-layers": Case("[ -f /0 -a -f /129 ]", tuple(entry(str(number)) for number in range(130))),
    "uncompressed": Case(pack=packed("", bytes)),
    "mislabelled": Case(pack=packed("+gzip", bytes)),
    "gzip-members": Case(pack=packed("+gzip", lambda x: gzip.compress(x[:99]) + gzip.compress(x[99:]))),
    "gzip-padded": Case(pack=packed("+gzip", lambda x: gzip.compress(x) + bytes(512))),
    "zstd-chunked": Case(pack=packed("+zstd", lambda x: zstd(x[:99]) + zstd(x[99:]) + b"P*M\x18\1\0\0\0a")),
    "zstd-window": Case(pack=packed("+zstd", lambda x: zstd(x, 29))),
}
MANIFESTS = {
    "sha512-layer": Case(pack=lambda x: gzipped(x, "sha512")),
    "sha512-name": Case(algorithm="sha512", version="@{}"),
    "sha384-in-index": Case(algorithm="sha384", wrap=lambda x: index((x, ARCHITECTURE))),
    "tag-and-digest": Case(version=":other@{}"),
    "foreign-layer": Case(pack=foreign),
    "attestation-layer": Case(wrap=with_attestation),
    "nested-index": Case(wrap=lambda x: document("index", manifests=[index((x, "unknown"), (x, ARCHITECTURE))])),
    "only-32-bits": Case(config={"architecture": OF_32_BITS}, wrap=lambda x: index((x, OF_32_BITS))),
    "wrong-architecture": Case(config={"architecture": "s390x"}),
    "schema-1": Case(wrap=schema_1),
    "json-case": Case("[ $A = b ]", config={"CONFIG": {"env": ["A=b"], "Volumes": None}}),
    "relative-folder": Case("[ -s a ]", config={"Config": {"WorkingDir": "old"}}),
    "unknown-user": Case("grep 'Gid:.13' /proc/self/status", config={"Config": {"User": "12:13"}}),
}
REGISTRIES = {
    "plain-http": Case(),
    "plain-localhost": Case(listener=Listener(5002, address="localhost")),
    "self-signed-localhost": Case(listener=Listener(5003, "own", address="localhost")),
    "self-signed": Case(listener=TLS),
    "unordered-chain": Case(listener=Listener(5004, "chained", "own")),
    "chained-authority": Case(listener=Listener(5005, "chained-authority", "own")),
    "untidy-ca-file": Case(listener=Listener(5006, "own", "untidy")),
    "ed25519": Case(listener=Listener(5007, "edwards", "edwards")),
    "rsa-1024": Case(listener=Listener(5008, "weak", "weak")),
    "only-cbc": Case(listener=Listener(5009, "own", "own", ciphers="ECDHE-ECDSA-AES128-SHA")),
    "unverified-v1": Case(listener=Listener(5010, "v1", insecure=True, ciphers="AESGCM")),
    "blobs-without-tls": Case(listener=TLS, behaviour=redirect("blobs", PLAIN)),
    "tags-without-tls": Case(listener=TLS, behaviour=redirect("manifests", PLAIN)),
    "token-without-tls": Case(listener=TLS, behaviour=tokens()),
    "password-without-tls": Case(listener=TLS, behaviour=tokens(is_private=True), has_login=True),
    "upgrade-to-tls": Case(
        listener=Listener(80, ca_file="own"), behaviour=redirect("blobs manifests", HTTPS, basic("a")), has_login=True
    ),
    "oauth-only": Case(behaviour=tokens("POST", is_private=True), has_login=True),
    "example-scope": Case(behaviour=tokens(parameters=',scope="repository:user/image:pull"')),
    "accented-realm": Case(behaviour=basic("Accès privé"), has_login=True),
    "no-head": Case(behaviour=lambda x: x.answer(405) if x.command == "HEAD" else x.serve()),
    "no-digest-or-length": Case(behaviour=lambda x: x.serve({"Docker-Content-Digest": None, "Content-Length": None})),
    "folded-header": Case(behaviour=lambda x: x.serve({"Content-Security-Policy": "a;\r\n  b"})),
    "encoded-manifest": Case(behaviour=encoded),
    "broken-download": Case(behaviour=last_layer(lambda x: x[:50])),
}
# No runtime may run these.
INVALID = {
    "other-authority": Case(listener=Listener(5011, "own", "other")),
    "no-alternative-name": Case(listener=Listener(5012, "nameless", "nameless")),
    "changed-layer": Case(behaviour=last_layer(lambda x: x[:4] + b"time" + x[8:])),
    "changed-sha512": Case(pack=lambda x: gzipped(x, "sha512"), behaviour=last_layer(lambda x: x[:4] + b"t" + x[5:])),
    "cut-layer": Case(layers=(entry("a", bytes(2000))[:1500],)),
}
CASES = LAYERS | MANIFESTS | REGISTRIES | INVALID
