"""The part of node.py that pulls: one pod has a container for each of pull_cases.py."""

import json
from pathlib import Path

from harness.client import Json
from harness.cluster import Cluster
from harness.waiting import eventually, expect
from pull_cases import CASES, HTTPS, INVALID, LOGIN
from registry import ADDRESS, serving

LISTENERS = {case.listener for case in CASES.values()}
LISTED = [listener for listener in LISTENERS if listener.address == ADDRESS]


def write_registries_yaml(directory: Path) -> Path:
    mirrors, configs = {}, {}
    for one in LISTED:
        ca_file = str(directory / one.ca_file) if one.ca_file else None
        mirrors[one.host] = {"endpoint": [one.url]}
        configs[one.host] = {"tls": {"ca_file": ca_file, "insecure_skip_verify": one.insecure}}
    file = directory / "registries.yaml"
    file.write_text(json.dumps({"mirrors": mirrors, "configs": configs}))
    return file


def write_hosts_toml(directory: Path, node: Path) -> None:
    """The same for containerd."""
    for one in LISTED:
        ca = f'ca = "{directory / one.ca_file}"' if one.ca_file else ""
        file = node / "registries" / one.host / "hosts.toml"
        file.parent.mkdir(parents=True)
        file.write_text(f'server = "{one.url}"\n{ca}\nskip_verify = {json.dumps(one.insecure)}\n[host]\n')


def outcome(status: Json) -> tuple[str, str]:
    """With the runtime's message. Raises while the container is on its way."""
    [(state, details)] = status["state"].items()
    reason = details.get("reason", "")
    expect(state == "terminated" or "Image" in reason or "Error" in reason, status)
    return {"Completed": "runs", "Error": "runs wrongly"}.get(reason, "fails"), details.get("message", "")


def observe(cluster: Cluster, directory: Path) -> dict[str, str]:
    """The outcomes by `pull CASE`. The cluster has one node."""

    def outcomes() -> dict[str, tuple[str, str]]:
        pod = json.loads(cluster.kubectl("get", "--raw=/api/v1/namespaces/default/pods/pulls"))
        return {status["name"]: outcome(status) for status in pod["status"]["containerStatuses"]}

    repositories, containers, auths = {}, [], {}
    for name, case in CASES.items():
        digest, repository = case.push(name), f"{case.listener.host}/{name}"
        repositories[name] = (digest, case.behaviour)
        containers.append({"name": name, "image": repository + case.version.format(digest)})
        if case.has_login:
            auths[repository] = {"auth": LOGIN}
    spec = {"containers": containers, "restartPolicy": "Never", "imagePullSecrets": [{"name": "pulls"}]}
    objects: list[Json] = [
        {"kind": "Secret", "type": "kubernetes.io/dockercfg", "stringData": {".dockercfg": json.dumps(auths)}},
        {"kind": "Pod", "spec": {**spec, "automountServiceAccountToken": False}},
    ]
    with serving(cluster.network("node-1"), LISTENERS | {HTTPS}, repositories, directory):
        cluster.create(*({"apiVersion": "v1", "metadata": {"name": "pulls"}, **one} for one in objects))
        # A kubelet pulls and starts them one after another, and reports only then.
        found = eventually("the pulls", outcomes, timeout=12 * len(CASES), interval=2)
    for name, (result, message) in found.items():
        if result != "runs":
            print(f"pull {name} {result}: ...{message[-170:]}")
    expect(found["plain-http"][0] == "runs" and all(found[name][0] == "fails" for name in INVALID), found)
    return {f"pull {name}": result for name, (result, _) in found.items()}


def summary(ours: dict[str, str], theirs: dict[str, str]) -> str:
    here, upstream = (sum(side[f"pull {name}"] == "runs" for name in CASES) for side in (ours, theirs))
    return f"of {len(CASES) - len(INVALID)} unusual images and registries, {here} run here and {upstream} upstream"
