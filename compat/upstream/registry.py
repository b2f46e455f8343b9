"""A registry for pulls.py, with listeners of all kinds in a node's network namespace."""

import contextlib
import hashlib
import json
import ssl
from collections.abc import Callable, Iterator
from dataclasses import dataclass
from http.server import BaseHTTPRequestHandler
from pathlib import Path
from socketserver import ThreadingTCPServer

from harness.client import Json
from harness.hosts import inside
from harness.programs import run
from harness.traffic import in_background

# Runtimes are lenient with loopback, so the node gets a further address.
ADDRESS = "198.18.255.1"
CERTIFICATES = f"""cd "$0"
    new="openssl req -nodes -days 2 -x509 -newkey" ec="ec -pkeyopt ec_paramgen_curve:P-256"
    name="-addext subjectAltName=IP:{ADDRESS}" leaf="-addext basicConstraints=CA:FALSE"
    make() {{ file=$1; shift; $new "$@" -subj "/CN=$file" -keyout "$file.key" -out "$file"; }}
    make own $ec $name
    make other $ec $name
    make nameless $ec
    make weak rsa:1024 $name
    make edwards ed25519 $name
    make middle $ec -CA own -CAkey own.key
    make chained $ec $name $leaf -CA middle -CAkey middle.key
    make chained-authority $ec $name -CA middle -CAkey middle.key
    cat own middle | tee -a chained >>chained-authority
    printf '%s\\n' '-----BEGIN CERTIFICATE-----' '<paste it here>' '-----END CERTIFICATE-----' | cat - own >untidy
    openssl req -nodes -newkey $ec -subj /CN=v1 -keyout v1.key | openssl x509 -req -CA own -CAkey own.key -out v1"""


@dataclass(frozen=True)
class Listener:
    """A port of the registry, and what the node is told about it."""

    port: int
    # Files of CERTIFICATES. Without the first it speaks plain HTTP.
    certificate: str = ""
    ca_file: str = ""
    insecure: bool = False
    # Those of TLS 1.2, which is then the only version.
    ciphers: str = ""
    # The node is told nothing about any other.
    address: str = ADDRESS

    @property
    def host(self) -> str:
        return self.address if self.port in (80, 443) else f"{self.address}:{self.port}"

    @property
    def url(self) -> str:
        return f"http{'s' if self.certificate else ''}://{self.host}"


def digest(data: bytes, algorithm: str = "sha256") -> str:
    return f"{algorithm}:{hashlib.new(algorithm, data).hexdigest()}"


# The media type and the bytes, by digest.
CONTENT: dict[str, tuple[str, bytes]] = {}


def put(media_type: str, content: Json, algorithm: str = "sha256") -> Json:
    """Stores bytes or JSON, and returns the descriptor."""
    data = content if isinstance(content, bytes) else json.dumps(content).encode()
    CONTENT[digest(data, algorithm)] = (media_type, data)
    return {"mediaType": media_type, "digest": digest(data, algorithm), "size": len(data)}


class Request(BaseHTTPRequestHandler):
    """For `/AREA/REPOSITORY/KIND/VERSION`. The area is `v2`, unless an answer has sent the client elsewhere."""

    server: "Server"

    def do_GET(self) -> None:
        self.body = self.rfile.read(int(self.headers.get("Content-Length", 0)))
        self.area, self.repository, self.kind, version = self.path.split("?")[0].split("/")[1:]
        tagged, behaviour = self.server.repositories[self.repository]
        self.digest = version if ":" in version else tagged
        self.offset = int(self.headers.get("Range", "bytes=0-")[6:-1])
        behaviour(self)

    def do_HEAD(self) -> None:
        self.do_GET()

    def do_POST(self) -> None:
        self.do_GET()

    def answer(self, status: int, headers: Json = None, body: bytes = b"") -> None:
        """A header with the value None is left out."""
        self.send_response(status)
        for key, value in {"Content-Length": len(body), **(headers or {})}.items():
            if value is not None:
                self.send_header(key, str(value))
        self.end_headers()
        if self.command != "HEAD":
            self.wfile.write(body)

    def serve(self, headers: Json = None, change: Callable[[bytes], bytes] = bytes) -> None:
        """Answers as a registry should, but for the arguments."""
        if self.digest not in CONTENT:
            return self.answer(404)
        media_type, data = CONTENT[self.digest]
        rest = data[self.offset :]
        usual = {"Content-Type": media_type, "Docker-Content-Digest": self.digest, "Content-Length": len(rest)}
        if self.offset:
            usual["Content-Range"] = f"bytes {self.offset}-{len(data) - 1}/{len(data)}"
        return self.answer(206 if self.offset else 200, usual | (headers or {}), change(rest))

    def log_message(self, *_: object) -> None:
        pass


Behaviour = Callable[[Request], None]
# The digest that every tag stands for, and who answers.
Repositories = dict[str, tuple[str, Behaviour]]


class Server(ThreadingTCPServer):
    daemon_threads, request_queue_size = True, 128

    def __init__(self, listener: Listener, repositories: Repositories, certificates: Path) -> None:
        super().__init__((listener.address, listener.port), Request)
        self.repositories = repositories
        if listener.certificate:
            context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
            context.set_ciphers(f"{listener.ciphers or 'DEFAULT'}:@SECLEVEL=0")
            if listener.ciphers:
                context.maximum_version = ssl.TLSVersion.TLSv1_2
            context.load_cert_chain(certificates / listener.certificate, certificates / f"{listener.certificate}.key")
            self.socket = context.wrap_socket(self.socket, server_side=True, do_handshake_on_connect=False)

    def handle_error(self, *_: object) -> None:
        """Clients are meant to break off handshakes."""


@contextlib.contextmanager
def serving(network: Path, listeners: set[Listener], repositories: Repositories, directory: Path) -> Iterator[None]:
    """The certificates are written into `directory`."""
    run("sh", "-ec", CERTIFICATES, directory)
    with contextlib.ExitStack() as cleanup:
        with inside(network):
            run("ip", "address", "add", ADDRESS, "dev", "lo", "scope", "host")
            servers = [Server(one, repositories, directory) for one in listeners]
        for server in servers:
            cleanup.enter_context(in_background(server))
        yield
