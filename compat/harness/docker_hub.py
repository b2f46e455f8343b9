"""Stands in for Docker Hub on a test's own internet: a read-only registry with TLS, and a name server that finds it."""

import hashlib
import io
import json
import ssl
import tarfile
from contextlib import ExitStack
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from pathlib import Path

from harness.hosts import inside
from harness.programs import run
from harness.traffic import in_background, name_server

NAME = "registry-1.docker.io"
MEDIA = "application/vnd.oci.image"


class DockerHub:
    """Answers at `address` until `cleanup` ends. Its clients must trust the file `certificate`."""

    def __init__(self, network: Path, address: str, directory: Path, cleanup: ExitStack) -> None:
        self.certificate, key = directory / "docker-hub.pem", directory / "docker-hub.key"
        request = f"req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -subj /CN={NAME}"
        request += f" -addext subjectAltName=DNS:{NAME} -addext basicConstraints=CA:FALSE"
        run("openssl", *request.split(), "-keyout", key, "-out", self.certificate)
        # By their tags and digests.
        contents: dict[str, bytes] = {}
        self._contents = contents

        class Handler(BaseHTTPRequestHandler):
            def do_HEAD(self) -> None:
                content = self.content()
                self.send_response(200 if content or self.path == "/v2/" else 404)
                self.send_header("Content-Length", str(len(content)))
                if "/manifests/" in self.path:
                    self.send_header("Content-Type", f"{MEDIA}.manifest.v1+json")
                self.end_headers()

            def do_GET(self) -> None:
                self.do_HEAD()
                self.wfile.write(self.content())

            def content(self) -> bytes:
                name, _, reference = ("", "", *self.path.partition("?")[0].split("/"))[-3:]
                return contents.get(reference) or contents.get(f"{name}:{reference}", b"")

            def log_message(self, format: str, *arguments: object) -> None:
                pass

        tls = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
        tls.load_cert_chain(self.certificate, key)
        with inside(network):
            server = ThreadingHTTPServer((address, 443), Handler)
        server.socket = tls.wrap_socket(server.socket, server_side=True, do_handshake_on_connect=False)
        cleanup.enter_context(in_background(server))
        cleanup.enter_context(name_server(network, address, only=NAME))

    def publish(self, tag: str, archive: bytes) -> None:
        """Serves an archive in the format of `docker save` as an official image, such as `redis:7`."""
        with tarfile.open(fileobj=io.BytesIO(archive)) as packed:
            files = {member.name: file.read() for member in packed if (file := packed.extractfile(member))}
        [image] = json.loads(files["manifest.json"])
        manifest = {
            "schemaVersion": 2,
            "mediaType": f"{MEDIA}.manifest.v1+json",
            "config": self._add(files[image["Config"]], "config.v1+json"),
            "layers": [self._add(files[layer], "layer.v1.tar") for layer in image["Layers"]],
        }
        self._contents[tag] = json.dumps(manifest).encode()
        self._add(self._contents[tag], "manifest.v1+json")

    def _add(self, content: bytes, kind: str) -> dict[str, object]:
        digest = f"sha256:{hashlib.sha256(content).hexdigest()}"
        self._contents[digest] = content
        return {"mediaType": f"{MEDIA}.{kind}", "digest": digest, "size": len(content)}
