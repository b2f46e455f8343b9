"""Creates and deletes pods, and times them by a watch, as upstream's pod start SLI does."""

import base64
import http.client
import json
import ssl
import subprocess
import threading
import time
from pathlib import Path
from typing import Any

PODS = "/api/v1/namespaces/default/pods"
IMAGE = "localhost/busybox:debian"
# The first process of a container ignores a signal that it has no handler for.
COMMAND = ["sh", "-c", "trap 'exit 0' TERM; sleep 100000 & wait"]
TIMEOUT = 300


def read_kubeconfig(path: Path) -> Any:
    view = ["kubectl", f"--kubeconfig={path}", "config", "view", "--flatten", "--minify", "--output=json"]
    return json.loads(subprocess.run(view, check=True, stdout=subprocess.PIPE).stdout)


class PodApi:
    """The pods of the namespace `default`. Times are those of `time.monotonic`."""

    def __init__(self, kubeconfig: Path) -> None:
        config = read_kubeconfig(kubeconfig)
        cluster, user = config["clusters"][0]["cluster"], config["users"][0]["user"]
        self._address = cluster["server"].removeprefix("https://")
        self._tls = ssl.create_default_context(cadata=base64.b64decode(cluster["certificate-authority-data"]).decode())
        identity = kubeconfig.with_suffix(".pem")
        identity.touch(mode=0o600)
        identity.write_bytes(b"\n".join(base64.b64decode(user[f"client-{x}-data"]) for x in ("certificate", "key")))
        self._tls.load_cert_chain(identity)
        self._seen: dict[tuple[str, str], float] = {}
        self._changed = threading.Condition()
        watch = self.connect()
        watch.request("GET", f"{PODS}?watch=1&resourceVersion=0")
        threading.Thread(target=self._follow, args=(watch.getresponse(),), daemon=True).start()

    def connect(self) -> http.client.HTTPSConnection:
        connection = http.client.HTTPSConnection(self._address, context=self._tls, timeout=TIMEOUT)
        connection.connect()
        return connection

    def start(self, names: list[str], command: list[str] = COMMAND, app: str = "sleep") -> float:
        """Creates pods with the label `app`. Returns the seconds from the first request until all are Running."""
        spec = {"containers": [{"name": "c", "image": IMAGE, "command": command}]}
        return self.start_specs(dict.fromkeys(names, spec), app)

    def start_specs(self, specs: dict[str, Any], app: str = "sleep") -> float:
        """The same, with the spec of each pod by its name."""
        connection = self.connect()
        began = time.monotonic()
        for name, spec in specs.items():
            pod = {"apiVersion": "v1", "kind": "Pod", "metadata": {"name": name, "labels": {"app": app}}, "spec": spec}
            send(connection, "POST", PODS, json.dumps(pod))
        return max(self.when(name, "Running") for name in specs) - began

    def delete(self, names: list[str]) -> None:
        """Returns when the node has removed the pods."""
        connection = self.connect()
        for name in names:
            send(connection, "DELETE", f"{PODS}/{name}", None)
        for name in names:
            self.when(name, "deleted")

    def _follow(self, events: http.client.HTTPResponse) -> None:
        try:
            for line in events:
                now, event = time.monotonic(), json.loads(line)
                pod = event["object"]
                stage = "deleted" if event["type"] == "DELETED" else pod["status"]["phase"]
                with self._changed:
                    self._seen.setdefault((pod["metadata"]["name"], stage), now)
                    self._changed.notify_all()
        except (OSError, http.client.HTTPException):
            # The cluster is being removed. Otherwise `when` reports the pod that it misses.
            return

    def when(self, name: str, stage: str) -> float:
        """Waits for a phase of the pod, or for "deleted". Returns when the watch showed it."""
        with self._changed:
            if not self._changed.wait_for(lambda: (name, stage) in self._seen, TIMEOUT):
                raise TimeoutError(f"pod {name} is not {stage} after {TIMEOUT} s")
            return self._seen[name, stage]


def send(connection: http.client.HTTPSConnection, method: str, path: str, body: str | None) -> str:
    connection.request(method, path, body, {"content-type": "application/json"})
    response = connection.getresponse()
    text = response.read().decode()
    if response.status >= 300:
        raise RuntimeError(f"{method} {path}: {response.status} {text}")
    return text
