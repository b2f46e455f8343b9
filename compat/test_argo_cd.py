"""Argo CD syncs the objects of docs/tutorial.md from Git, as root: test_argo_cd.py BINARY.

It follows a commit, prunes and undoes a deletion: at first, after a change of leader, and after a reboot of every
machine. The world is that of test_tutorial.py, with two more servers and `git daemon`.
"""

import argparse
import contextlib
import json
import re
import shutil
from pathlib import Path

from harness.cluster import DevCluster
from harness.hosts import inside, leave_network
from harness.image import image
from harness.manual import with_values
from harness.objects import manifest
from harness.programs import ROOT, TOOLS, prepare_process, run
from harness.servers import Servers
from harness.waiting import eventually, expect
from test_tutorial import AUTHORITY, NAME, VALUES, load_images, start_authority
from vm_and_home.readme import HOME_NETWORK, HOME_NODES, MEMBERS, VM

APPLICATION = ["--namespace=argocd", "application/tutorial"]
# The address at which each client reaches Traefik.
CLIENTS = {"outside": VM, "pod-laptop": "192.168.1.50"}
# Charts have such Roles. The server drops the empty list, and Argo CD must find no difference.
EMPTY_ROLE = {"apiVersion": "rbac.authorization.k8s.io/v1", "kind": "Role", "metadata": {"name": "empty"}, "rules": []}


class Repository:
    """The tutorial's files and its Ingress, served outside the cluster."""

    url = f"git://{AUTHORITY}/tutorial"

    def __init__(self, cluster: DevCluster, cleanup: contextlib.ExitStack) -> None:
        self.directory = cluster.directory / "git/tutorial"
        self.directory.mkdir(parents=True)
        self.git("init", "--initial-branch=main")
        # Not through `git`, whose child would outlive it.
        daemon = Path(self.git("--exec-path"), "git-daemon")
        with inside(cluster.network("outside")):
            Servers(cluster.directory, cleanup).start(
                daemon, f"--listen={AUTHORITY}", "--export-all", "--base-path=git"
            )

    def git(self, *arguments: str) -> str:
        return run("env", "GIT_CONFIG_GLOBAL=/dev/null", "git", "-C", self.directory, *arguments).strip()

    def commit(self, version: str) -> str:
        """The counter names the version in its answers, and each version has a ConfigMap of its own."""
        samples = ROOT / "docs/samples/tutorial"
        files = {name: (samples / name).read_text() for name in ("counter.yaml", "traefik.yaml", "vip.yaml")}
        page = (ROOT / "docs/tutorial.md").read_text()
        [files["ingress.yaml"]] = re.findall(r"<<EOF\n(apiVersion: \S+\nkind: Ingress\n.*?)EOF", page, re.DOTALL)
        metadata = {"name": version, "labels": {"version": version}}
        files["version.json"] = json.dumps({"apiVersion": "v1", "kind": "ConfigMap", "metadata": metadata})
        files["role.json"] = json.dumps(EMPTY_ROLE)
        values = VALUES | {"valueFrom: {fieldRef: {fieldPath: spec.nodeName}}": f"value: {version}"}
        for name, text in files.items():
            (self.directory / name).write_text(with_values(text, values))
        self.git("add", ".")
        self.git("-c", "user.name=test", "-c", "user.email=test@example.org", "commit", "--message", version)
        return self.git("rev-parse", "HEAD")


def start_cluster(binary: Path, cleanup: contextlib.ExitStack) -> DevCluster:
    cluster = DevCluster(binary, cleanup, "argo")
    names = ",".join(f"{member}={name}" for name, member in MEMBERS.items())
    flags = [f"--home-network={HOME_NETWORK}", f"--node-name={names}"]
    cluster.up("{servers: 3, serversAreNodes: true, homes: [{nodes: 2}]}", *flags).add_laptop("192.168.1.200")
    cluster.kubectl("label", "node", "cloud-vm", "topology.kubernetes.io/zone=cloud")
    cluster.kubectl("label", "node", *HOME_NODES, "topology.kubernetes.io/zone=home")
    load_images(cluster, trusted=start_authority(cluster, cleanup))
    return cluster


def install(cluster: DevCluster) -> None:
    git = Path(shutil.which("git"))
    libraries = {path: Path("/", path) for path in re.findall(r"/(\S+) \(0x", run("ldd", git))}
    files = {"argocd": TOOLS / "argocd/bin/argocd", "usr/bin/git": git, **libraries}
    cluster.import_image("server", image("localhost/argocd:test", ["/argocd"], files))
    cluster.kubectl("apply", f"--filename={ROOT}/compat/vm_and_home/argo_cd.yaml")
    cluster.kubectl("rollout", "status", "--namespace=argocd", "statefulset/argocd", "--timeout=4m")


def create_application(cluster: DevCluster) -> None:
    destination = {"server": "https://kubernetes.default.svc", "namespace": "default"}
    project = {
        "sourceRepos": [Repository.url],
        "destinations": [destination],
        "clusterResourceWhitelist": [{"group": "*", "kind": "*"}],
    }
    application = {
        "project": "tutorial",
        "source": {"repoURL": Repository.url, "path": ".", "targetRevision": "main"},
        "destination": destination,
        "syncPolicy": {"automated": {"prune": True, "selfHeal": True}},
    }
    metadata = {
        "finalizers": ["resources-finalizer.argocd.argoproj.io"],
        "annotations": {"argocd.argoproj.io/compare-options": "ServerSideDiff=true"},
    }
    cluster.create(
        manifest("argoproj.io/v1alpha1/AppProject", "tutorial", project, namespace="argocd"),
        manifest("argoproj.io/v1alpha1/Application", "tutorial", application, namespace="argocd", **metadata),
    )


def expect_synced(cluster: DevCluster, revision: str) -> None:
    status = cluster.kubectl_get(*APPLICATION).get("status", {})
    if status.get("sync", {}).get("revision") != revision:
        # As a webhook of the Git server does. Changes in the cluster must be noticed without it.
        cluster.kubectl("annotate", "--overwrite", *APPLICATION, "argocd.argoproj.io/refresh=normal")
    found = status["sync"]["revision"], status["sync"]["status"], status["health"]["status"], status.get("conditions")
    expect(found == (revision, "Synced", "Healthy", None), found)
    expect(status["operationState"]["phase"] == "Succeeded", status["operationState"])


def visit(cluster: DevCluster, version: str) -> None:
    for client, address in CLIENTS.items():
        curl = ["curl", "-fsS", "--noproxy", "*", "--max-time", "5", "--cacert", cluster.directory / "root.pem"]
        answer = cluster.inside(client, *curl, "--resolve", f"{NAME}:443:{address}", f"https://{NAME}")
        expect(re.fullmatch(rf"visit \d+, served by {version}\n", answer), answer)


def deploy(cluster: DevCluster, repository: Repository, version: str) -> None:
    revision = repository.commit(version)
    eventually(f"the sync of {version}", lambda: expect_synced(cluster, revision), interval=2)
    versions = cluster.kubectl("get", "configmaps", "--selector=version", "--output=name").split()
    assert versions == [f"configmap/{version}"], versions
    cluster.kubectl("delete", "service/counter", "--wait=false")
    eventually("the deleted Service", lambda: cluster.kubectl("get", "service/counter"), interval=2)
    eventually(f"the answers of {version}", lambda: visit(cluster, version), interval=2)
    print(f"{version}: synced, pruned, healed and served", flush=True)


def test(cluster: DevCluster, repository: Repository) -> None:
    create_application(cluster)
    deploy(cluster, repository, "first")
    with cluster.without_leader(MEMBERS):
        deploy(cluster, repository, "new-leader")
    for member in ("server-2", "server-3", *MEMBERS.values()):
        cluster.dev("reboot", member)
    deploy(cluster, repository, "rebooted")
    cluster.kubectl("delete", *APPLICATION, "--timeout=4m")
    left = cluster.kubectl("get", "deployments,pods,persistentvolumeclaims,ingresses,vipnetworks", "--output=name")
    assert not left, f"the Application is deleted, but not {left}"


def main() -> None:
    parser = argparse.ArgumentParser()
    parser.add_argument("binary", type=Path)
    options = parser.parse_args()
    prepare_process()
    leave_network()
    with contextlib.ExitStack() as cleanup:
        cluster = start_cluster(options.binary.resolve(), cleanup)
        try:
            install(cluster)
            test(cluster, Repository(cluster, cleanup))
        except Exception:
            print(cluster.kubectl("get", "pods,services,events", "--all-namespaces", "--output=wide"))
            logs = ["logs", "--all-containers", "--prefix", "--ignore-errors", "--tail=30"]
            print(cluster.kubectl(*logs, "--selector=app"))
            print(cluster.kubectl(*logs, "--namespace=argocd", "--selector=app.kubernetes.io/part-of=argocd"))
            raise


if __name__ == "__main__":
    main()
