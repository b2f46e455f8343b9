"""What external-provisioner, -attacher and -resizer do with a driver's Controller service, in one process."""

import string
from collections.abc import Callable

from . import NAME, TOPOLOGY_KEY, api, faults
from .api import Json
from .rpc import Status
from .volume import Kind, Volume

STORAGE_API, VOLUMES = "/apis/storage.k8s.io/v1", "/api/v1/persistentvolumes"
FINALIZER = f"external-attacher/{NAME.replace('.', '-')}"
UNITS = {"": 1, "Ki": 1 << 10, "Mi": 1 << 20, "Gi": 1 << 30}


def to_bytes(quantity: str) -> int:
    return int(quantity.rstrip(string.ascii_letters)) * UNITS[quantity.lstrip(string.digits)]


def call(name: str, volume: Volume, effect: Callable[[], None], **request: str) -> None:
    if faults.run(name, volume.subject, request, effect, lambda: True) == faults.NOT_A_MESSAGE:
        raise Status("INTERNAL", f"failed to decode the response to {name}")


def update(path: str, old: Json, **changes: Json) -> Json:
    """Patches an object unless it has changed."""
    metadata = changes.get("metadata", {}) | {"resourceVersion": old["metadata"]["resourceVersion"]}
    return api.call("PATCH", path, changes | {"metadata": metadata})


def reconcile_claim(claim: Json) -> None:
    metadata = claim["metadata"]
    provisioner = metadata.get("annotations", {}).get("volume.kubernetes.io/storage-provisioner")
    if provisioner != NAME or "deletionTimestamp" in metadata:
        return
    volume = Volume(f"{metadata['name']}_{metadata['uid']}")
    size = claim["spec"]["resources"]["requests"]["storage"]
    if not claim["spec"].get("volumeName"):
        provision(claim, volume, size)
    elif claim["status"]["phase"] == "Bound" and to_bytes(claim["status"]["capacity"]["storage"]) < to_bytes(size):
        resize(claim, volume, size)


def provision(claim: Json, volume: Volume, size: str) -> None:
    metadata, wanted = claim["metadata"], claim["spec"]
    storage_class = api.call("GET", f"{STORAGE_API}/storageclasses/{wanted['storageClassName']}")
    parameters = storage_class["parameters"]
    kind = Kind.BLOCK if wanted["volumeMode"] == "Block" else Kind(parameters["kind"])
    source: Json = {"driver": NAME, "volumeHandle": volume.handle, "volumeAttributes": {"kind": kind}}
    if kind in (Kind.EXT4, Kind.XFS):
        source["fsType"] = kind
    for step in ("stage", "publish", "expand"):
        if secret := parameters.get(f"csi.storage.k8s.io/node-{step}-secret-name"):
            namespace = parameters[f"csi.storage.k8s.io/node-{step}-secret-namespace"]
            source[f"node{step.title()}SecretRef"] = {"name": secret, "namespace": namespace}
    reference = {key: metadata[key] for key in ("namespace", "name", "uid")}
    spec = {key: wanted[key] for key in ("accessModes", "storageClassName", "volumeMode")} | {
        "capacity": {"storage": size},
        "claimRef": {"apiVersion": "v1", "kind": "PersistentVolumeClaim", **reference},
        "csi": source,
        "mountOptions": storage_class.get("mountOptions", []),
        "persistentVolumeReclaimPolicy": storage_class["reclaimPolicy"],
    }
    if storage_class["volumeBindingMode"] == "WaitForFirstConsumer":
        if not (node := metadata["annotations"].get("volume.kubernetes.io/selected-node")):
            return
        term = {"matchExpressions": [{"key": TOPOLOGY_KEY, "operator": "In", "values": [node]}]}
        spec["nodeAffinity"] = {"required": {"nodeSelectorTerms": [term]}}
    call("CreateVolume", volume, lambda: volume.create(kind, to_bytes(size)), size=size)
    own = {"name": f"pvc-{metadata['uid']}", "annotations": {"pv.kubernetes.io/provisioned-by": NAME}}
    api.call("POST", VOLUMES, {"apiVersion": "v1", "kind": "PersistentVolume", "metadata": own, "spec": spec})


def resize(claim: Json, volume: Volume, size: str) -> None:
    metadata, status = claim["metadata"], claim["status"]
    path = f"/api/v1/namespaces/{metadata['namespace']}/persistentvolumeclaims/{metadata['name']}/status"

    def report(old: Json, step: str, condition: str) -> Json:
        progress = {"allocatedResources": {"storage": size}, "allocatedResourceStatuses": {"storage": step}}
        return update(path, old, status={**progress, "conditions": [{"type": condition, "status": "True"}]})

    if status.get("allocatedResourceStatuses", {}).get("storage", "").startswith("NodeResize"):
        return
    claim = report(claim, "ControllerResizeInProgress", "Resizing")
    call("ControllerExpandVolume", volume, lambda: volume.resize(to_bytes(size)), size=size)
    api.call("PATCH", f"{VOLUMES}/{claim['spec']['volumeName']}", {"spec": {"capacity": {"storage": size}}})
    report(claim, "NodeResizePending", "FileSystemResizePending")


def reconcile_volume(persistent: Json) -> None:
    spec, name = persistent["spec"], persistent["metadata"]["name"]
    if spec.get("csi", {}).get("driver") != NAME or "deletionTimestamp" in persistent["metadata"]:
        return
    if persistent.get("status", {}).get("phase") == "Released" and spec["persistentVolumeReclaimPolicy"] == "Delete":
        attachments = api.call("GET", f"{STORAGE_API}/volumeattachments")["items"]
        if any(one["spec"]["source"].get("persistentVolumeName") == name for one in attachments):
            raise Status("FAILED_PRECONDITION", "it is still attached")
        volume = Volume(spec["csi"]["volumeHandle"])
        call("DeleteVolume", volume, volume.delete)
        api.call("DELETE", f"{VOLUMES}/{name}")


def node_id(node: str) -> str:
    for driver in api.call("GET", f"{STORAGE_API}/csinodes/{node}")["spec"].get("drivers") or []:
        if driver["name"] == NAME:
            return str(driver["nodeID"])
    raise Status("NOT_FOUND", f"CSINode {node} does not list the driver")


def reconcile_attachment(attachment: Json) -> None:
    metadata, spec = attachment["metadata"], attachment["spec"]
    is_deleted = "deletionTimestamp" in metadata
    if spec["attacher"] != NAME or (attachment.get("status", {}).get("attached") and not is_deleted):
        return
    path, annotation = f"{STORAGE_API}/volumeattachments/{metadata['name']}", "csi.alpha.kubernetes.io/node-id"
    try:
        if FINALIZER not in metadata.get("finalizers", []):
            if not is_deleted:
                annotations = {annotation: node_id(spec["nodeName"])}
                update(path, attachment, metadata={"finalizers": [FINALIZER], "annotations": annotations})
            return
        persistent = api.call("GET", f"{VOLUMES}/{spec['source']['persistentVolumeName']}")
        volume, node = Volume(persistent["spec"]["csi"]["volumeHandle"]), metadata["annotations"][annotation]
        if is_deleted:
            call("ControllerUnpublishVolume", volume, lambda: volume.detach(node), node_id=node)
            update(path, attachment, metadata={"finalizers": None})
        else:
            call("ControllerPublishVolume", volume, lambda: volume.attach(node), node_id=node)
            status = {"attached": True, "attachmentMetadata": {"node": node}, "attachError": None}
            update(f"{path}/status", attachment, status=status)
    except Status as error:
        field = "detachError" if is_deleted else "attachError"
        update(f"{path}/status", attachment, status={field: {"message": str(error)}})
        raise


if __name__ == "__main__":
    api.Controller("/api/v1/persistentvolumeclaims", reconcile_claim).start()
    api.Controller(VOLUMES, reconcile_volume).start()
    api.Controller(f"{STORAGE_API}/volumeattachments", reconcile_attachment).run()
