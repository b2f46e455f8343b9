"""A small client of one API server, with one connection that it keeps."""

import base64
import copy
import http.client
import json
import ssl
import tempfile
import urllib.parse
from dataclasses import dataclass
from pathlib import Path
from typing import Any

from harness.programs import KUBECTL, run

Json = Any
JSON = "application/json"


class ApiError(RuntimeError):
    def __init__(self, code: int, text: str) -> None:
        super().__init__(f"{code} {text}")
        self.code = code


@dataclass(frozen=True)
class Answer:
    code: int
    body: Json

    @property
    def ok(self) -> bool:
        return 200 <= self.code < 300

    @property
    def causes(self) -> set[tuple[str, str]]:
        """The field and the reason of each validation error."""
        causes = (self.body.get("details") or {}).get("causes") or []
        return {(cause.get("field", ""), cause.get("reason", "")) for cause in causes}

    def __str__(self) -> str:
        return str(self.code) if self.ok else f"{self.code} {' '.join(self.body.get('message', '').split()):.400}"


def condition(of: Json, kind: str) -> Json:
    """An object's condition of this type; empty if it has none."""
    return next((one for one in of.get("status", {}).get("conditions", []) if one["type"] == kind), {})


def read_kubeconfig(path: Path) -> Json:
    return json.loads(run(KUBECTL, "config", "view", f"--kubeconfig={path}", "--minify", "--flatten", "-ojson"))


def write_kubeconfig(path: Path, cluster: Json, token: str) -> Path:
    entries = {"context": {"cluster": "a", "user": "a"}, "cluster": cluster, "user": {"token": token}}
    lists = {f"{kind}s": [{"name": "a", kind: entry}] for kind, entry in entries.items()}
    path.touch(mode=0o600)
    path.write_text(json.dumps({"apiVersion": "v1", "kind": "Config", "current-context": "a", **lists}))
    return path


class Client:
    def __init__(self, kubeconfig: Path, timeout: int = 60) -> None:
        config = read_kubeconfig(kubeconfig)
        cluster, user = config["clusters"][0]["cluster"], config["users"][0]["user"]
        self.tls = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
        if cluster.get("insecure-skip-tls-verify"):
            self.tls.check_hostname, self.tls.verify_mode = False, ssl.CERT_NONE
        else:
            self.tls.load_verify_locations(cadata=base64.b64decode(cluster["certificate-authority-data"]).decode())
        if "client-key-data" in user:
            with tempfile.NamedTemporaryFile() as file:
                file.write(b"\n".join(base64.b64decode(user[f"client-{part}-data"]) for part in ("certificate", "key")))
                file.flush()
                self.tls.load_cert_chain(file.name)
        self.headers = {"Authorization": f"Bearer {user['token']}"} if "token" in user else {}
        address = urllib.parse.urlparse(cluster["server"]).netloc
        self.connection = http.client.HTTPSConnection(address, context=self.tls, timeout=timeout)
        self.resources: dict[tuple[str, str], Json] = {}

    def connect(self) -> "Client":
        """A client with a connection of its own, which is open already: no timed request pays for the handshake."""
        other, own = copy.copy(self), self.connection
        other.connection = http.client.HTTPSConnection(own.host, own.port, context=self.tls, timeout=own.timeout)
        other.connection.connect()
        return other

    def request(self, method: str, path: str, body: Json = None, media: str = JSON) -> http.client.HTTPResponse:
        data = None if body is None else json.dumps(body).encode()
        self.connection.request(method, path, data, {"Content-Type": media, **self.headers})
        return self.connection.getresponse()

    def send(self, method: str, path: str, body: Json = None, media: str = JSON) -> str:
        """For a request that must succeed. The response is not parsed."""
        response = self.request(method, path, body, media)
        text = response.read().decode()
        if response.status >= 300:
            raise ApiError(response.status, f"{method} {path}: {text}")
        return text

    def call(self, method: str, path: str, body: Json = None, media: str = JSON) -> Answer:
        """For a request that may fail. Without a response the code is 0."""
        try:
            response = self.request(method, path, body, media)
            text = response.read()
        except (OSError, http.client.HTTPException) as error:
            self.connection.close()
            return Answer(0, {"message": repr(error)})
        is_json = "json" in response.getheader("Content-Type", "")
        return Answer(response.status, json.loads(text) if is_json else {"message": text.decode(errors="replace")})

    def collection(self, manifest: Json, namespace: str) -> str | None:
        """The path at which an object is created; None if its kind is not served."""
        version, kind = manifest["apiVersion"], manifest["kind"]
        root = f"/apis/{version}" if "/" in version else f"/api/{version}"
        if (version, kind) not in self.resources:
            for resource in self.call("GET", root).body.get("resources") or []:
                if "/" not in resource["name"]:
                    self.resources[version, resource["kind"]] = resource
        if (resource := self.resources.get((version, kind))) is None:
            return None
        return (
            f"{root}/namespaces/{namespace}/{resource['name']}"
            if resource["namespaced"]
            else f"{root}/{resource['name']}"
        )
