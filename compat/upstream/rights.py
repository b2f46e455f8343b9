"""What the chart's accounts and a kubelet cannot write into a Node, as kube-apiserver evaluates the policies."""

import json

from harness.client import Json
from harness.programs import run
from harness.waiting import expect
from release import Release

KEY = "litek8s.dev/wireguard-public-key"


def nodes(release: Release) -> None:
    """Needs the mesh, and node-1 older than node-2. Every write is a dry run."""
    cluster = release.cluster
    kubectl = ["kubectl", f"--kubeconfig={cluster.kubeconfig}", f"--cache-dir={cluster.directory}/cache"]
    selectors = "fieldSelector=spec.nodeName=node-1&labelSelector=app.kubernetes.io/component=agent"
    (pod,) = cluster.items(f"/api/v1/namespaces/vips/pods?{selectors}")
    bound = ["--bound-object-kind=Pod", f"--bound-object-name={pod['metadata']['name']}"]
    agent = [f"--token={run(*kubectl, '-n=vips', 'create', 'token', 'suite-litek8s-agent', *bound).strip()}"]
    # The group passes OwnerReferencesPermissionEnforcement, which most clusters lack. Policies go by the name.
    controllers = ["--as=system:serviceaccount:vips:suite-litek8s-controllers", "--as-group=system:masters"]
    kubelet = [f"--token={cluster.tokens['system:node:node-1']}"]

    def answer(user: list[str], **fields: Json) -> str:
        node = {"apiVersion": "v1", "kind": "Node", **fields}
        node["metadata"] = {"name": "node-1", **fields.get("metadata", {})}
        options = ["--server-side", "--force-conflicts", "--field-manager=test", "--dry-run=server", "--validate=false"]
        options += ["--subresource=status"] if "status" in fields else []
        try:
            return run(*kubectl, *user, "apply", *options, "-f=-", stdin=json.dumps(node))
        except ChildProcessError as error:
            return str(error).partition("failed:")[2]

    taken = {"annotations": {KEY: cluster.get("/api/v1/nodes/node-2")["metadata"]["annotations"][KEY]}}
    owner = {"apiVersion": "v1", "kind": "Namespace", "name": "gone", "uid": "0"}
    ours, policy = "serverside-applied", "of its status only the network's conditions"
    for said, wanted in [
        (answer(agent, metadata={"annotations": {KEY: "B" * 42 + "A="}}), ours),
        (answer(agent, status={"conditions": [{"type": "litek8s.dev/BehindNAT", "status": "Unknown"}]}), ours),
        (answer(agent, metadata=taken), "Node node-2 has this WireGuard key"),
        (answer(kubelet, metadata=taken), "Node node-2 has this WireGuard key"),
        (answer(kubelet, metadata={"labels": {"litek8s.dev/relay": "true"}}), "may not make itself a relay"),
        (answer(agent, metadata={"finalizers": ["example.com/stay"]}), policy),
        (answer(agent, status={"addresses": [{"type": "ExternalIP", "address": "198.51.100.9"}]}), policy),
        (answer(agent, status={"conditions": [{"type": "Ready", "status": "False"}]}), policy),
        (answer(controllers, metadata={"ownerReferences": [owner]}), policy),
    ]:
        expect(wanted in said, f"{wanted!r} is not in {said!r}")
