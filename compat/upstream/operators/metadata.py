"""What becomes of metadata that is written through `status`, of an empty list of managers, and of unusual times."""

import json
from pathlib import Path

from differential import read
from harness.client import Json
from harness.waiting import wait_for

from operators.session import APPLY, MERGE, NAMESPACE, Session

MARK = "probe.example/mark"
OWNER = {"apiVersion": "v1", "kind": "Node", "name": "gone", "uid": MARK}
METADATA = {"labels": {MARK: ""}, "annotations": {MARK: ""}, "finalizers": [MARK], "ownerReferences": [OWNER]}
# Those whose status has rules of its own, and some that have none.
KINDS = {
    *("APIService", "FlowSchema", "PriorityLevelConfiguration", "ValidatingAdmissionPolicy", "VolumeAttachment"),
    *("ResourceClaim", "ServiceCIDR", "Deployment", "Pod", "Node", "Ingress", "CronJob"),
}
TIMES = ("23:59:59Z", "23:59:59z", "23:59:59,5+01:00", "23:59:60Z", "23:59:59+01", "23:59:59Z[UTC]", "23:59+01:00")


def marked(fields: Json) -> str:
    return " ".join(name for name in sorted(fields) if name != "managedFields" and MARK in json.dumps(fields[name]))


def write_metadata(session: Session, manifest: Json) -> None:
    client, kind, name = session.client, manifest["kind"], manifest["metadata"]["name"]
    collection = wait_for(kind, lambda: client.collection(manifest, NAMESPACE))
    client.send("POST", collection, manifest)
    path, query = f"{collection}/{name}", "dryRun=All&fieldManager=probe"
    patch = {"apiVersion": manifest["apiVersion"], "kind": kind, "metadata": {"name": name, **METADATA}}
    for verb, media in (("patch", MERGE), ("apply", APPLY)):
        result = client.call("PATCH", f"{path}/status?{query}", patch, media).body["metadata"]
        own: Json = next((it["fieldsV1"] for it in result["managedFields"] if it["manager"] == "probe"), {})
        outcome = {"changed": marked(result), "owned": marked(own.get("f:metadata", {}))}
        session.outcomes[f"{kind} {verb} metadata through status"] = outcome
    for subresource in ("", "/status"):
        answer = client.call("PATCH", f"{path}{subresource}?{query}", {"metadata": {"managedFields": []}}, MERGE)
        has_managers = "managedFields" in answer.body["metadata"]
        session.outcomes[f"{kind}{subresource} without managers"] = answer.ok, has_managers
    client.call("DELETE", path)


def write_times(session: Session) -> None:
    client, group = session.client, "times.example"
    schema = {"type": "object", "properties": {"firstTimestamp": {"type": "string", "format": "date-time"}}}
    version = {"name": "v1", "served": True, "storage": True, "schema": {"openAPIV3Schema": schema}}
    spec = {"group": group, "scope": "Cluster", "names": {"plural": "clocks", "kind": "Clock"}, "versions": [version]}
    definition = {"metadata": {"name": f"clocks.{group}"}, "spec": spec}
    client.send("POST", "/apis/apiextensions.k8s.io/v1/customresourcedefinitions", definition)
    clocks, events = f"/apis/{group}/v1/clocks", "/api/v1/namespaces/default/events"
    wait_for("the definition", lambda: client.call("GET", clocks).ok)
    for time in TIMES:
        fields = {"metadata": {"name": "a"}, "firstTimestamp": f"2016-12-31T{time}"}
        for path, api_version, kind in ((clocks, f"{group}/v1", "Clock"), (events, "v1", "Event")):
            answer = client.call("POST", f"{path}?dryRun=All", {"apiVersion": api_version, "kind": kind, **fields})
            session.outcomes[f"{kind} at {time}"] = answer.code


def run(session: Session) -> None:
    write_times(session)
    manifests = [it for file in sorted((Path(__file__).parents[1] / "manifests").iterdir()) for it in read(file)]
    for kind in sorted(KINDS):
        write_metadata(session, next(it for it in manifests if it["kind"] == kind))
