"""The claims and pods of the benchmark."""

from typing import Any

from harness.objects import busybox, manifest
from harness.waiting import wait_for
from pod_api import TIMEOUT, PodApi

CLAIMS = "/api/v1/namespaces/default/persistentvolumeclaims"


def create_claims(api: PodApi, names: list[str], storage_class: str, size: str) -> None:
    connection, resources = api.connect(), {"requests": {"storage": size}}
    spec = {"storageClassName": storage_class, "accessModes": ["ReadWriteOnce"], "resources": resources}
    for name in names:
        connection.send("POST", CLAIMS, manifest("v1/PersistentVolumeClaim", name, spec))


def pod_spec(claims: list[str]) -> dict[str, Any]:
    """A pod that sleeps, with each claim at /CLAIM."""
    mounts = [{"name": claim, "mountPath": f"/{claim}"} for claim in claims]
    volumes = [{"name": claim, "persistentVolumeClaim": {"claimName": claim}} for claim in claims]
    return {**busybox(volumeMounts=mounts), "volumes": volumes}


def await_absence(api: PodApi, collection: str, text: str) -> None:
    """Waits until no object of a collection contains this text."""
    client = api.connect()
    wait_for(f"{text} to leave {collection}", lambda: text not in client.send("GET", collection), TIMEOUT, 0.2)
