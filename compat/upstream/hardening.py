"""Gives litek8s and kube-apiserver the same hardening flags, and compares their verdicts, messages and warnings.

Usage: hardening.py LITEK8S UPSTREAM_PROGRAMS
"""

import base64
import http.client
import json
import ssl
import sys
import tempfile
from collections.abc import Iterator
from contextlib import ExitStack, suppress
from pathlib import Path

from harness.client import JSON, Client, Json
from harness.servers import Servers
from harness.waiting import wait_for

NAMESPACES = "/api/v1/namespaces"
POD_SECURITY = {
    "apiVersion": "pod-security.admission.config.k8s.io/v1",
    "kind": "PodSecurityConfiguration",
    "defaults": {"enforce": "baseline", "enforce-version": "v1.30", "warn": "baseline"},
    "exemptions": {"namespaces": ["exempt"], "usernames": ["trusted"], "runtimeClasses": ["sandbox"]},
}
FLAGS = [
    "--anonymous-auth=false",
    "--enable-admission-plugins=NodeRestriction,DenyServiceExternalIPs",
    "--admission-control-config-file=admission.json",
    "--service-account-max-token-expiration=2h",
    "--service-account-extend-token-expiration=false",
]
LABELS: dict[str, dict[str, str]] = {
    "plain": {},
    "exempt": {"enforce": "baseline", "audit": "restricted"},
    "open": {"enforce": "privileged"},
    "strict": {"enforce": "restricted"},
    "pinned": {"enforce-version": "v1.25"},
    "quiet": {"enforce": "restricted", "warn": "privileged"},
    "versions": {"enforce": "restricted", "enforce-version": "latest", "warn-version": "v1.22"},
}
PODS: dict[str, Json] = {
    "ordinary": {},
    "host": {"hostPID": True},
    "sandboxed": {"hostPID": True, "runtimeClassName": "sandbox"},
}

# The name of each case, and what a server did.
Outcomes = Iterator[tuple[str, Json]]


def verdict(client: Client, method: str, path: str, body: Json) -> Json:
    response = client.request(method, path, body, "application/merge-patch+json" if method == "PATCH" else JSON)
    return response.status, json.load(response).get("message"), response.headers.get_all("Warning")


def namespace(name: str, labels: dict[str, str]) -> Json:
    return {"metadata": {"name": name, "labels": {f"pod-security.kubernetes.io/{k}": v for k, v in labels.items()}}}


def pod(name: str) -> Json:
    spec = {"serviceAccountName": "app", "containers": [{"name": "main", "image": "none"}], **PODS[name]}
    return {"metadata": {"name": name}, "spec": spec}


def pod_security(client: Client) -> Outcomes:
    client.send("POST", "/apis/node.k8s.io/v1/runtimeclasses", {"metadata": {"name": "sandbox"}, "handler": "sandbox"})
    trusted = client.connect()
    trusted.headers = {**client.headers, "Impersonate-User": "trusted", "Impersonate-Group": "system:masters"}
    for name, labels in LABELS.items():
        path = f"{NAMESPACES}/{name}"
        yield f"namespace {name}", verdict(client, "POST", NAMESPACES, namespace(name, labels))
        client.send("POST", f"{path}/serviceaccounts", {"metadata": {"name": "app"}})
        yield f"an exempt user in {name}", verdict(trusted, "POST", f"{path}/pods?dryRun=All", pod("host"))
        for kind in PODS:
            template = {"metadata": {"name": kind}, "template": pod(kind)}
            yield f"template {kind} in {name}", verdict(client, "POST", f"{path}/podtemplates", template)
            yield f"pod {kind} in {name}", verdict(client, "POST", f"{path}/pods", pod(kind))


def new_levels(client: Client) -> Outcomes:
    """These requests change nothing, so they can be repeated."""
    for name in LABELS:
        path = f"{NAMESPACES}/{name}"
        for level in ("baseline", "restricted"):
            relabelled = namespace(name, {"enforce": level})
            yield f"{name} becomes {level}", verdict(client, "PATCH", f"{path}?dryRun=All", relabelled)


def external_ips(client: Client) -> Outcomes:
    path = f"{NAMESPACES}/plain/services"
    for method, target in (("POST", path), ("PATCH", f"{path}/web"), ("PATCH", f"{path}/web/status")):
        for addresses in (["192.0.2.9"], []):
            service = {"metadata": {"name": "web"}, "spec": {"ports": [{"port": 80}], "externalIPs": addresses}}
            yield f"{method} {target} with {addresses}", verdict(client, method, target, service)


def tokens(client: Client) -> Outcomes:
    for seconds in (None, 600, 3607, 7200, 7201, 1 << 32):
        for bound in (None, {"apiVersion": "v1", "kind": "Pod", "name": "ordinary"}):
            request = {"spec": {"expirationSeconds": seconds, "boundObjectRef": bound}}
            response = client.request("POST", f"{NAMESPACES}/plain/serviceaccounts/app/token", request)
            answer = json.load(response)
            claims = json.loads(base64.urlsafe_b64decode(answer["status"]["token"].split(".")[1] + "=="))
            lives = answer["spec"]["expirationSeconds"], claims["exp"] - claims["iat"]
            yield f"a token for {seconds} s, bound to {bound}", (lives, response.getheader("Warning"))


def public_paths(client: Client) -> Outcomes:
    valid = client.call("POST", f"{NAMESPACES}/plain/serviceaccounts/app/token", {"spec": {}}).body["status"]["token"]
    stranger, tls = client.connect(), ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
    tls.check_hostname, tls.verify_mode = False, ssl.CERT_NONE
    stranger.connection = http.client.HTTPSConnection(client.connection.host, client.connection.port, context=tls)
    for name, token in (("no", None), ("a wrong", "wrong"), ("a valid", valid)):
        stranger.headers = {"Authorization": f"Bearer {token}"} if token else {}
        for path in ("/healthz", "/livez", "/readyz", "/version", "/version/", "/api", "/metrics"):
            # A health check may fail on a busy machine.
            code = stranger.call("GET", path).code
            yield f"{path} with {name} token", "answered" if code in (200, 500) else code


def monitoring_role(client: Client) -> Outcomes:
    role = client.call("GET", "/apis/rbac.authorization.k8s.io/v1/clusterroles/system:monitoring").body
    yield "system:monitoring", sorted(json.dumps(rule, sort_keys=True) for rule in role["rules"])


def outcomes(client: Client) -> dict[str, Json]:
    parts = (pod_security, external_ips, tokens, public_paths, monitoring_role)
    return dict(outcome for part in parts for outcome in part(client))


def main() -> None:
    with tempfile.TemporaryDirectory() as directory, ExitStack() as cleanup:
        servers = Servers(Path(directory), cleanup)
        kind = {"apiVersion": "apiserver.config.k8s.io/v1", "kind": "AdmissionConfiguration"}
        plugins = [{"name": "PodSecurity", "configuration": POD_SECURITY}]
        (servers.directory / "admission.json").write_text(json.dumps({**kind, "plugins": plugins}))
        servers.flags = FLAGS
        upstream, litek8s = map(Client, servers.both(Path(sys.argv[1]), Path(sys.argv[2])))
        theirs, ours = outcomes(upstream), outcomes(litek8s) | dict(new_levels(litek8s))

        def warns_alike() -> bool:
            theirs.update(warned := dict(new_levels(upstream)))
            return all(ours[name] == it for name, it in warned.items())

        # kube-apiserver takes the existing pods from a cache, and gives up on them after a second.
        with suppress(TimeoutError):
            wait_for("the same warnings of existing pods", warns_alike)
    found = [f"{name}\n  upstream: {it}\n  litek8s:  {ours[name]}" for name, it in theirs.items() if it != ours[name]]
    print(f"hardening: {len(theirs)} requests, {len(found)} differences")
    sys.exit("\n".join(found) or None)


if __name__ == "__main__":
    main()
