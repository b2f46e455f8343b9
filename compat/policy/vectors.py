"""Runs the cases that Cyclonus generates with real packets between the pods of a dev cluster: vectors.py BINARY FILE.

Each connection is tried to the pod's address and to its Service. One from a pod to itself is left out, because no
policy can stop it. Needs root, and kubectl and the busybox image from `make tools`.
"""

import argparse
import copy
import gzip
import ipaddress
import json
import resource
import sys
import time
from contextlib import ExitStack
from pathlib import Path
from typing import Any

from harness.client import Client
from harness.cluster import DevCluster
from harness.objects import busybox, manifest
from harness.processes import pod_network
from harness.waiting import eventually, wait_for
from packets import PORTS, Flow, Host, probe

Json = dict[str, Any]
POD_NETWORK = ipaddress.IPv4Network("10.42.0.0/16")
NODES = ("node-1", "node-2")
# Pods that no case selects, one on each node.
BARRIER = ("barrier/a", "barrier/b")
# The label by which a Service finds its pod. No case mentions it.
SERVICE = "litek8s.dev/vector"
# Seconds for what must happen.
TIMEOUT = 60
# How often a step is probed before it counts as wrong.
ATTEMPTS = 5


def path_of(kind: str, name: str, group: str = "api/v1") -> str:
    """The path of `NAMESPACE/NAME`, or without a name that of the collection."""
    namespace, _, name = name.partition("/")
    return f"/{group}/namespaces/{namespace}/{kind}/{name}".rstrip("/")


def policy_path(name: str) -> str:
    return path_of("networkpolicies", name, "apis/networking.k8s.io/v1")


def name_of(meta: Json) -> str:
    return f"{meta['namespace']}/{meta['name']}"


class Steps:
    """Makes the cluster what a step says, and probes it."""

    def __init__(self, api: Client) -> None:
        self.api = api
        self.namespaces: dict[str, Json] = {}
        self.pods: dict[str, Json] = {}
        self.policies: dict[str, Json] = {}
        self.hosts: dict[str, Host] = {}
        # Of each pod: its own, and that of its Service.
        self.addresses: dict[str, tuple[str, str]] = {}
        self.generations: dict[str, tuple[str, int]] = {}

    def become(self, namespaces: dict[str, Json], pods: dict[str, Json], policies: dict[str, Json]) -> None:
        for name in self.policies.keys() - policies.keys():
            self._call("DELETE", policy_path(name))
            del self.generations[name]
        for name in self.pods.keys() - pods.keys():
            self.hosts.pop(name).close()
            self._call("DELETE", path_of("pods", name))
            self._call("DELETE", path_of("services", name))
        for name in self.namespaces.keys() - namespaces.keys():
            self._call("DELETE", f"/api/v1/namespaces/{name}")
        for name, labels in namespaces.items():
            if name not in self.namespaces:
                self._call("POST", "/api/v1/namespaces", {"metadata": {"name": name, "labels": labels}})
            elif labels != self.namespaces[name]:
                self._replace(f"/api/v1/namespaces/{name}", "/metadata/labels", labels)
        for index, (name, labels) in enumerate(pods.items()):
            if name not in self.pods:
                self._create_pod(name, labels, NODES[index % len(NODES)])
            elif labels != self.pods[name]:
                self._replace(path_of("pods", name), "/metadata/labels", {**labels, SERVICE: name.split("/")[1]})
        for name, policy in policies.items():
            if name not in self.policies:
                meta = self._call("POST", policy_path(name.split("/")[0]), policy)["metadata"]
            else:
                meta = self._replace(policy_path(name), "/spec", policy["spec"])["metadata"]
            self.generations[name] = (meta["uid"], meta["generation"])
        self.namespaces, self.pods, self.policies = dict(namespaces), dict(pods), policies
        wait_for("the policies to be in force", self._is_settled, TIMEOUT, interval=0.02)

    def _call(self, method: str, path: str, body: object = None) -> Json:
        media = "application/json-patch+json" if method == "PATCH" else "application/json"
        return dict(json.loads(self.api.send(method, path, body, media)))

    def _replace(self, path: str, field: str, value: Json) -> Json:
        return self._call("PATCH", path, [{"op": "replace", "path": field, "value": value}])

    def _create_pod(self, name: str, labels: Json, node: str) -> None:
        namespace, short = name.split("/")
        served = [(f"serve-{port}-{kind.lower()}", kind, port) for kind in ("TCP", "UDP", "SCTP") for port in PORTS]
        named = [{"name": text, "protocol": kind, "containerPort": port} for text, kind, port in served]
        spec = busybox(["sleep", "86400"], ports=named) | {"nodeName": node, "terminationGracePeriodSeconds": 0}
        pod = manifest("v1/Pod", short, spec, labels={**labels, SERVICE: short})
        ports = [{"name": text, "protocol": kind, "port": port} for text, kind, port in served]
        service = {"metadata": {"name": short}, "spec": {"selector": {SERVICE: short}, "ports": ports}}
        frontend = self._call("POST", path_of("services", namespace), service)["spec"]["clusterIP"]
        # It is forbidden until the namespace has its ServiceAccount.
        created = eventually(name, lambda: self._call("POST", path_of("pods", namespace), pod))
        self.hosts[name] = Host(eventually(f"{name} to run", lambda: pod_network(created["metadata"]["uid"])))
        own = wait_for(name, lambda: self._call("GET", path_of("pods", name))["status"].get("podIP"))
        self.addresses[name] = (own, frontend)

    def _is_settled(self) -> bool:
        """Whether each policy is in force as it is now, no other is left, and all nodes have loaded their objects."""
        in_force = set()
        for status in self._call("GET", "/apis/litek8s.dev/v1/networkpolicystatuses")["items"]:
            loaded, _, nodes = status.get("status", {}).get("nodes", "?").partition("/")
            if loaded == nodes:
                in_force.add((status["metadata"]["ownerReferences"][0]["uid"], status["spec"]["policyGeneration"]))
        if not in_force.issuperset(self.generations.values()):
            return False
        parts = self._call("GET", "/apis/litek8s.dev/v1/nodepolicies")["items"]
        for node in NODES:
            own = [part for part in parts if part["spec"]["node"] == node]
            last = max((part["spec"]["serial"] for part in own), default=None)
            if own and all(part.get("status", {}).get("applied") != last for part in own):
                return False
        compiled = {name_of(policy["source"]) for part in parts for policy in part["spec"].get("policies", [])}
        return compiled <= self.policies.keys()

    def compare(self, expected: list[Json]) -> tuple[int, list[str]]:
        """Returns how many flows were tried, and those that did not do as expected."""
        verdicts = {
            Flow(cell["From"], cell["To"], cell["Proto"], address, cell["Port"]): cell["Ok"] == "."
            for cell in expected
            if cell["From"] != cell["To"]
            for address in self.addresses[cell["To"]]
        }
        barrier = [Flow(a, b, "TCP", self.addresses[b][0], PORTS[0]) for a, b in (BARRIER, BARRIER[::-1])]
        allowed = [flow for flow, passes in verdicts.items() if passes]
        arrived = probe(self.hosts, list(verdicts), allowed, barrier)
        wanted = {**verdicts, **dict.fromkeys(barrier, True)}
        wrong = [flow for flow, passes in wanted.items() if passes != (flow in arrived)]
        return len(verdicts), [f"{'passed' if flow in arrived else 'dropped'}: {flow}" for flow in wrong]


def translate(policy: Json, pods: list[ipaddress.IPv4Address]) -> Json:
    """Moves the networks that hold all pods of the file, so that they hold all of ours and keep their nesting."""

    def move(text: str) -> str:
        network = ipaddress.IPv4Network(text)
        inside = sum(address in network for address in pods)
        if network.prefixlen == 0 or (inside == 0 and not network.overlaps(POD_NETWORK)):
            return text
        if inside < len(pods):
            raise ValueError(f"{text} holds only some of the pods, which cannot be translated")
        # Nine addresses fit into no network smaller than a /28.
        return str(POD_NETWORK.supernet(min(28 - network.prefixlen, POD_NETWORK.prefixlen - 1)))

    policy = copy.deepcopy(policy)
    for rule in policy["spec"].get("ingress", []) + policy["spec"].get("egress", []):
        for peer in rule.get("from", []) + rule.get("to", []):
            if block := peer.get("ipBlock"):
                block.update({"cidr": move(block["cidr"]), "except": list(map(move, block.get("except", [])))})
    return policy


def act(action: Json, namespaces: dict[str, Json], pods: dict[str, Json]) -> None:
    """Applies an action on namespaces and pods. A step lists its policies itself."""
    for verb, what in action.items():
        if what is None or verb.endswith("Policy"):
            continue
        namespace = what["Namespace"]
        if verb in ("CreateNamespace", "SetNamespaceLabels"):
            namespaces[namespace] = what["Labels"]
        elif verb in ("CreatePod", "SetPodLabels"):
            pods[f"{namespace}/{what['Pod']}"] = what["Labels"]
        elif verb == "DeletePod":
            del pods[f"{namespace}/{what['Pod']}"]
        elif verb == "DeleteNamespace":
            del namespaces[namespace]
            for name in [name for name in pods if name.startswith(f"{namespace}/")]:
                del pods[name]
        else:
            raise ValueError(f"unknown action {verb}")


def run(steps: Steps, vectors: Json, only: list[int]) -> bool:
    addresses = [ipaddress.IPv4Address(pod["ip"]) for pod in vectors["pods"].values()]
    cases = [case for case in vectors["cases"] if not only or case["n"] in only]
    start = {**{name: {} for name in BARRIER}, **{name: pod["labels"] for name, pod in vectors["pods"].items()}}
    steps.become({"barrier": {}, **vectors["namespaces"]}, start, {})
    everything = [{**cell, "Ok": "."} for cell in vectors["cases"][0]["steps"][0]["expected"]]
    deadline = time.monotonic() + TIMEOUT
    while wrong := steps.compare(everything)[1]:
        print(f"without policies: {len(wrong)} wrong", *wrong[:4], sep="\n  ", flush=True)
        if time.monotonic() > deadline:
            return False

    failed, flows, repeated = set(), 0, 0
    for case in cases:
        namespaces, pods = {"barrier": {}, **vectors["namespaces"]}, dict(start)
        for number, step in enumerate(case["steps"], 1):
            for action in step["actions"] or []:
                act(action, namespaces, pods)
            policies = {name_of(one["metadata"]): translate(one, addresses) for one in step["policies"] or []}
            steps.become(namespaces, pods, policies)
            for attempt in range(1, ATTEMPTS + 1):
                tried, wrong = steps.compare(step["expected"])
                if not wrong:
                    break
                where = f"case {case['n']} ({case['description']}), step {number}, attempt {attempt}"
                print(f"{where}: {len(wrong)} wrong", *wrong[:4], sep="\n  ", flush=True)
            else:
                failed.add(case["n"])
            flows, repeated = flows + tried, repeated + (attempt > 1)
    print(f"{len(cases) - len(failed)} of {len(cases)} cases agree, in {flows} flows; {repeated} steps were repeated")
    return bool(cases) and not failed


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("binary", type=Path)
    parser.add_argument("file", type=Path)
    parser.add_argument("--case", type=int, action="append", default=[], help="only this case; may be repeated")
    options = parser.parse_args()
    vectors = json.loads(gzip.decompress(options.file.read_bytes()))
    resource.setrlimit(resource.RLIMIT_NOFILE, (resource.getrlimit(resource.RLIMIT_NOFILE)[1],) * 2)
    with ExitStack() as cleanup:
        cluster = DevCluster(options.binary.absolute(), cleanup, "vectors").up(f"nodes: {len(NODES)}")
        agrees = run(Steps(Client(cluster.kubeconfig)), vectors, options.case)
    sys.exit(0 if agrees else 1)


if __name__ == "__main__":
    main()
