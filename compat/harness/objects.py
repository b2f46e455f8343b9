"""The objects that several tests and benchmarks create."""

from harness.client import Json

IMAGE = "localhost/busybox:debian"
# The first process of a container ignores a signal that it has no handler for.
SLEEP = ["sh", "-c", "trap 'exit 0' TERM; sleep 100000 & wait"]
POLICIES = "/apis/networking.k8s.io/v1/namespaces/default/networkpolicies"


def manifest(kind: str, name: str, spec: Json, **metadata: Json) -> Json:
    """`kind` is as in `apps/v1/Deployment`."""
    version, _, kind = kind.rpartition("/")
    return {"apiVersion": version, "kind": kind, "metadata": {"name": name, **metadata}, "spec": spec}


def busybox(command: list[str] = SLEEP, **fields: Json) -> Json:
    """The spec of a pod with one container, which has these fields."""
    return {"containers": [{"name": "c", "image": IMAGE, "command": command, **fields}]}


def ingress_policy(name: str, app: str, rule: Json) -> Json:
    spec = {"podSelector": {"matchLabels": {"app": app}}, "ingress": [rule]}
    return manifest("networking.k8s.io/v1/NetworkPolicy", name, spec)
