"""A small client of one API server, with one connection that it keeps."""

import base64
import http.client
import json
import ssl
import subprocess
import tempfile
import urllib.parse
from dataclasses import dataclass
from pathlib import Path
from typing import Any

Json = Any
TIMEOUT = 60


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


def kubectl(*arguments: str) -> str:
    return subprocess.run(["kubectl", *arguments], check=True, stdout=subprocess.PIPE, text=True).stdout


class Client:
    def __init__(self, kubeconfig: Path) -> None:
        config = json.loads(kubectl("config", "view", f"--kubeconfig={kubeconfig}", "--minify", "--flatten", "-ojson"))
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
        self.connection = http.client.HTTPSConnection(address, context=self.tls, timeout=TIMEOUT)
        self.resources: dict[tuple[str, str], Json] = {}

    def call(self, method: str, path: str, body: Json = None, media: str = "application/json") -> Answer:
        data = None if body is None else json.dumps(body).encode()
        try:
            self.connection.request(method, path, data, {"Content-Type": media, **self.headers})
            response = self.connection.getresponse()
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
