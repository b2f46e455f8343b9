"""Creates and deletes pods, and times them by a watch, as upstream's pod start SLI does."""

import http.client
import json
import threading
import time
from pathlib import Path
from typing import Any

from harness.client import Client
from harness.objects import SLEEP, busybox, manifest

PODS = "/api/v1/namespaces/default/pods"
TIMEOUT = 300


class PodApi:
    """The pods of the namespace `default`. Times are those of `time.monotonic`."""

    def __init__(self, kubeconfig: Path) -> None:
        self.connect = Client(kubeconfig, TIMEOUT).connect
        self._seen: dict[tuple[str, str], float] = {}
        self._changed = threading.Condition()
        watch = self.connect().request("GET", f"{PODS}?watch=1&resourceVersion=0")
        threading.Thread(target=self._follow, args=(watch,), daemon=True).start()

    def start(self, names: list[str], command: list[str] = SLEEP, app: str = "sleep") -> float:
        """Creates pods with the label `app`. Returns the seconds from the first request until all are Running."""
        return self.start_specs(dict.fromkeys(names, busybox(command)), app)

    def start_specs(self, specs: dict[str, Any], app: str = "sleep") -> float:
        """The same, with the spec of each pod by its name."""
        connection = self.connect()
        began = time.monotonic()
        for name, spec in specs.items():
            connection.send("POST", PODS, manifest("v1/Pod", name, spec, labels={"app": app}))
        return max(self.when(name, "Running") for name in specs) - began

    def delete(self, names: list[str]) -> None:
        """Returns when the node has removed the pods."""
        connection = self.connect()
        for name in names:
            connection.send("DELETE", f"{PODS}/{name}")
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
