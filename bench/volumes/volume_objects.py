"""The claims and pods of the benchmark."""

import json
import time
from typing import Any

from pod_api import COMMAND, IMAGE, TIMEOUT, PodApi, send

CLAIMS = "/api/v1/namespaces/default/persistentvolumeclaims"


def create_claims(api: PodApi, names: list[str], storage_class: str, size: str) -> None:
    connection, resources = api.connect(), {"requests": {"storage": size}}
    spec = {"storageClassName": storage_class, "accessModes": ["ReadWriteOnce"], "resources": resources}
    for name in names:
        claim = {"apiVersion": "v1", "kind": "PersistentVolumeClaim", "metadata": {"name": name}, "spec": spec}
        send(connection, "POST", CLAIMS, json.dumps(claim))


def pod_spec(claims: list[str]) -> dict[str, Any]:
    """A pod that sleeps, with each claim at /CLAIM."""
    mounts = [{"name": claim, "mountPath": f"/{claim}"} for claim in claims]
    return {
        "containers": [{"name": "c", "image": IMAGE, "command": COMMAND, "volumeMounts": mounts}],
        "volumes": [{"name": claim, "persistentVolumeClaim": {"claimName": claim}} for claim in claims],
    }


def await_absence(api: PodApi, collection: str, text: str) -> None:
    """Waits until no object of a collection contains this text."""
    connection, deadline = api.connect(), time.monotonic() + TIMEOUT
    while text in send(connection, "GET", collection, None):
        if time.monotonic() > deadline:
            raise TimeoutError(f"{collection} still has {text} after {TIMEOUT} s")
        time.sleep(0.2)
