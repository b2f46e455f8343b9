"""Records what later versions owe to a release: the names in its manual, and a cluster as it stored it.

    release_fixture.py record NAME BINARY   as root, in a checkout of the release: writes compat/releases/NAME
    release_fixture.py promise BINARY       in a checkout of the release: rewrites compat/releases/promised.txt
    release_fixture.py check                fails if the source has a format version that no fixture has

It needs PYTHONPATH=compat.
The tests are in compat/tests/e2e/releases.rs. A fixture holds no private key and no token.

The tests make new keys for a fixture's placeholders. Log and snapshot are encrypted with a key that is no secret. The
join tokens and CA keys that are sealed in the cluster do not open with the new keys, so unit tests open those of
sealed.json instead.

In a release's directory, stored.tar.gz has a data directory after `kill -9`, a backup and an agent's state. pod/ has a
node's files about a running pod, and repository.tar.gz a restic repository. The files beside the directories are
samples of further formats, which unit tests beside their readers open.
"""

import base64
import json
import os
import re
import shutil
import sys
import tempfile
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import promises
from harness.programs import BUSYBOX, KUBECTL, ROOT, run
from harness.waiting import wait_for

RELEASES = ROOT / "compat/releases"
# The files whose `const VERSION` is written to a disk or sent to another server.
FORMATS = {
    "identity": "store/raft/src/identity.rs",
    "log": "store/raft/src/log/segment.rs",
    "vote": "store/raft/src/log/vote.rs",
    "snapshot": "store/raft/src/snapshot/format.rs",
    "membership": "store/raft/src/membership.rs",
    "store-entry": "store/src/codec/entry.rs",
    "store-snapshot": "store/src/snapshot.rs",
    "backup": "apiserver/cluster/src/backup.rs",
    "encryption": "apiserver/cluster/src/encryption/keys.rs",
    "agent-state": "node-agent/src/vip/state.rs",
    "pod-checkpoint": "node-agent/kubelet/src/checkpoint.rs",
    "pod-objects": "node-agent/kubelet/src/volumes/saved.rs",
    "pod-addresses": "node-agent/src/pods/service/stored.rs",
    "gateway-pods": "node-agent/policy/src/checkpoint.rs",
    "services": "node-agent/proxy/src/checkpoint.rs",
    "reachability": "node-agent/src/reachability/tracker.rs",
    "raft-messages": "store/raft/src/message.rs",
    "peers": "apiserver/cluster/src/peers/addresses.rs",
    "supervisor-protocol": "node-agent/kubelet/runtime/src/protocol.rs",
    "csi-volume": "node-agent/kubelet/plugins/src/csi/store.rs",
    "devices": "node-agent/kubelet/plugins/src/devices/checkpoint.rs",
    "standby-assignments": "node-agent/kubelet/src/standby_table/groups.rs",
    "standby-copies": "node-agent/kubelet/src/volumes/local_path/store/standby.rs",
    "standby-moment": "node-agent/kubelet/volume/src/replica/state.rs",
    "kubelet-root": "node-agent/kubelet/src/root.rs",
    "move-archive": "node-agent/kubelet/volume/src/archive/format.rs",
    "gateway-clients": "node-agent/src/gateway_clients/local.rs",
    "allowed-ips": "node-agent/src/vip/ledger.rs",
    "orphaned-pods": "node-agent/policy/src/orphans/checkpoint.rs",
}
CLUSTER = Path("/run/litek8s/dev/default")
VIP = "203.0.113.200"
PASSPHRASE = "it protects nothing"
# Resources whose objects expire, or are made again whenever a node returns.
TRANSIENT = ("events.", "leases.", "componentstatuses.", "vipaddresses.", "certificatesigningrequests.")
# Kinds that no controller writes.
UNTOUCHED = {"ConfigMap", "Secret", "Kettle", "Role", "RoleBinding", "ClusterRole", "ServiceAccount", "NetworkPolicy"}

Object = dict[str, Any]


def kubectl(line: str, stdin: str = "") -> str:
    flags = ["--kubeconfig", str(CLUSTER / "kubeconfig"), "--cache-dir", "/run/kubectl", "--namespace", "kept"]
    return run(KUBECTL, *flags, *line.split(), stdin=stdin)


def format_versions() -> Iterator[str]:
    for name, path in FORMATS.items():
        file = ROOT / path
        found = re.search(r"const VERSION: u\d+ = (\d+);", file.read_text()) if file.exists() else None
        if not found:
            sys.exit(f"{path} has no `const VERSION`: correct FORMATS in scripts/release_fixture.py")
        yield f"{name} {found[1]}"


def command_line(binary: Path, *command: str) -> Iterator[str]:
    """A line for each subcommand, flag and variable in --help. A flag that takes a value is followed by VALUE."""
    text = run(binary, *command, "--help")
    words = {f"${variable}" for variable in re.findall(r"\bLITEK8S_[A-Z0-9_]+|(?<=\[env: )[A-Z0-9_]+", text)}
    for short, long, value in re.findall(r"^ {2,6}(?:(-\w), )?(--[\w-]+)( <)?", text, re.M):
        words |= {flag + (" VALUE" if value else "") for flag in (short, long) if flag}
    yield " ".join(["litek8s", *command])
    yield from (" ".join(["litek8s", *command, word]) for word in sorted(words))
    commands = text.partition("\nCommands:\n")[2].partition("\n\n")[0]
    for subcommand in re.findall(r"^  ([a-z][\w-]*)", commands, re.M):
        if subcommand != "help":
            yield from command_line(binary, *command, subcommand)


def lasting_part(item: Object) -> Object:
    """What a later version must return of an object. Controllers go on writing the rest."""
    metadata = item["metadata"]
    identity = {key: metadata[key] for key in ("namespace", "name", "uid") if key in metadata}
    part = {"apiVersion": item["apiVersion"], "kind": item["kind"], "metadata": identity}
    applied = [entry for entry in metadata.get("managedFields", []) if entry["manager"] == "first"]
    if item["kind"] == "Node":
        return part | {"spec": {"podCIDRs": item["spec"]["podCIDRs"]}}
    if metadata["name"] == "kube-root-ca.crt" or not (applied or metadata.get("namespace") == "kept"):
        del identity["uid"]  # The server's own objects: it may bring them up to date.
        return part
    if item["kind"] in UNTOUCHED:
        return item
    if not applied:
        return part | {key: item[key] for key in ("spec", "data") if key in item}
    metadata["managedFields"] = applied
    del metadata["resourceVersion"]
    return {key: value for key, value in item.items() if key != "status"}


def write_expected(path: Path) -> None:
    resources = []
    for name in kubectl("api-resources --verbs list,create --output name").split():
        if not f"{name}.".startswith(TRANSIENT):
            resources.append(name)
    listed = kubectl(f"get {','.join(resources)} --all-namespaces --show-managed-fields --output json")
    objects = [lasting_part(item) for item in json.loads(listed)["items"]]
    path.write_text(json.dumps({"resources": resources, "objects": objects}, indent=1))


def remove_secrets(directory: Path) -> list[bytes]:
    """Puts a placeholder into every file that holds a key or a token. Returns pieces of what they held."""
    pieces = []
    for path in directory.rglob("*"):
        holds_secret = path.name.endswith((".key", "key.pem", "-token", ".kubeconfig")) and not path.is_symlink()
        if holds_secret and not path.read_text().startswith("placeholder"):
            # A certificate may come before the key, and is public.
            secret = path.read_bytes().rpartition(b"BEGIN PRIVATE KEY")[2]
            pieces.append(max(secret.split(), key=len)[-32:])
            path.write_text(f"placeholder for {path.name}\n")
    return pieces


def use_placeholder_key(binary: Path) -> None:
    """Rotates the server to a key that is no secret: the fixture's log and snapshot cannot be read without it."""
    path = CLUSTER / "server/secrets-encryption/keys.json"
    placeholder = {"generation": 2, "secret": "placeholder"}
    run(binary, "dev", "kill", "server")
    path.write_text(json.dumps({"keys": [*json.loads(path.read_text())["keys"], placeholder]}))
    run(binary, "dev", "up", "--nodes", "1")
    wait_for("the rotation", lambda: json.loads(path.read_text())["keys"] == [placeholder])


def store_cluster(binary: Path, out: Path) -> list[bytes]:
    """Fills a dev cluster, takes a backup, writes some more, and kills it. Returns pieces of its secrets."""
    run(binary, "dev", "up", "--nodes", "1")
    use_placeholder_key(binary)
    apply = "apply --server-side --filename - --field-manager"
    kubectl(f"{apply} first", (RELEASES / "definitions.yaml").read_text())
    kubectl("wait --for condition=Established crd/kettles.example.org")
    kubectl(f"{apply} first", (RELEASES / "objects.yaml").read_text())
    kubectl(f"{apply} second", "{apiVersion: v1, kind: ConfigMap, metadata: {name: shared}, data: {second: two}}")
    kubectl('patch kettle one --subresource status --type merge --patch {"status":{"hot":true}}')
    kubectl("delete kettle held --wait=false")
    known = CLUSTER / "nodes/node-1/last-known.json"
    wait_for("the VIP", lambda: known.exists() and VIP in known.read_text() and "office" in known.read_text())
    wait_for("the pods", lambda: len(kubectl("get pods --output name").split()) == 3)
    write_expected(out / "backup.json")

    # The server has its keys in memory, and reads the files only to put them into the backup.
    server = CLUSTER / "server"
    token = shutil.copy(server / "server-token", "/run/token")
    secrets = remove_secrets(server)
    (out / "passphrase").write_text(PASSPHRASE)
    url = kubectl("config view --output jsonpath={.clusters[0].cluster.server}")
    save = ["server", "snapshot", "save", "--server", url, "--token-file", token]
    run(binary, *save, "--passphrase-file", out / "passphrase", out / "backup")

    # The backup has made a snapshot, so these changes are only in the log.
    kubectl("delete configmap deleted-later")
    kubectl("create configmap in-the-log --from-literal a=b")
    kubectl("create secret generic in-the-log --from-literal a=b")
    kubectl("label kettle one changed=later")
    write_expected(out / "server.json")
    run(binary, "dev", "kill", "server")
    run(binary, "dev", "kill", "node-1")
    for source, name in ((server, "server"), (CLUSTER / "nodes/node-1", "agent")):
        shutil.copytree(source, out / name, symlinks=True, ignore=shutil.ignore_patterns("*.sock", "*.log"))
    run(binary, "dev", "down")
    return secrets + remove_secrets(out)


def store_pod(binary: Path, out: Path) -> None:
    """Runs a pod in a new dev cluster, and copies the files with which a restarted agent goes on with it."""
    run(binary, "dev", "up", "--nodes", "2")
    try:
        kubectl("cordon node-2")
        run(binary, "dev", "load", BUSYBOX)
        kubectl("apply --server-side --filename -", (RELEASES / "pod.yaml").read_text())
        kubectl("wait --for condition=Ready --timeout 120s pod/running")
        uid = kubectl("get pod running --output jsonpath={.metadata.uid}")
        node = CLUSTER / "nodes/node-1"
        policy = node / "network-policy.json"
        wait_for("the policy", lambda: policy.exists() and uid in policy.read_text())
        out.mkdir()
        for name in ("dns.json", "services.json", "reachability.json"):
            wait_for(name, (node / name).exists)
        run(binary, "dev", "kill", "node-1")
        for path in (*node.glob(f"pods/{uid}/*.json"), *node.glob("*.json")):
            (out / path.name).write_text(path.read_text() + "\n")
    finally:
        run(binary, "dev", "down")


def store_repository(binary: Path, archive: Path) -> None:
    """Backs up a claim and the server of a new dev cluster, and packs the restic repository with its password."""
    with tempfile.TemporaryDirectory(dir="/var/tmp") as scratch:
        out = Path(scratch)
        repository, password = out / "repository", out / "password"
        passphrase = out / "passphrase"
        password.write_text("it protects nothing either")
        passphrase.write_text(PASSPHRASE)
        run(binary, "dev", "up", "--nodes", "1")
        try:
            use_placeholder_key(binary)
            run(binary, "dev", "load", BUSYBOX)
            kubectl("apply --server-side --filename -", (RELEASES / "claim.yaml").read_text())
            kubectl("wait --for condition=Ready --timeout 120s pod/writer")
            wait_for("the volume", lambda: 'local-path-created: "true"' in kubectl("get pv --output yaml"))
            secrets = remove_secrets(CLUSTER / "server")
            keys = f"--from-file RESTIC_PASSWORD={password} --from-file SNAPSHOT_PASSPHRASE={passphrase}"
            kubectl(f"create secret generic backup --namespace kube-system {keys}")
            config = {"apiVersion": "litek8s.dev/v1", "kind": "BackupConfig", "metadata": {"name": "default"}}
            spec = {"repository": str(repository), "node": "node-1"}
            kubectl("create --filename -", json.dumps(config | {"spec": spec}))
            for condition in ("BackedUp", "Maintained"):
                kubectl(f"wait --for condition={condition} --timeout 240s backupconfig/default")
        finally:
            run(binary, "dev", "down")
        credential = f"RESTIC_PASSWORD={password}"
        restore = ["restore", "cluster", "--repository", str(repository), "--credential", credential, "--yes"]
        run(binary, *restore, "--passphrase-file", passphrase, "--data-dir", out / "restored", "--node-name", "server")
        refuse_secrets(out / "restored", secrets)
        names = [path.name for path in (repository, password, passphrase)]
        run("tar", "--numeric-owner", "--sort=name", "-C", out, "-czf", archive, *names)


def refuse_secrets(directory: Path, pieces: list[bytes]) -> None:
    for path in directory.rglob("*"):
        content = path.read_bytes() if path.is_file() else b""
        if any(secret in content or base64.b64encode(secret) in content for secret in (b"PRIVATE KEY", *pieces)):
            sys.exit(f"{path.relative_to(directory)} holds a secret: extend remove_secrets")


def hide_machine() -> None:
    """The Node of a fixture does not tell which machine recorded it."""
    run("mount", "-t", "tmpfs", "tmpfs", "/run")
    run("ip", "link", "set", "lo", "up")
    for path, text in (
        ("/etc/machine-id", "00000000000000000000000000000001"),
        ("/proc/sys/kernel/random/boot_id", "00000000-0000-4000-8000-000000000001"),
    ):
        stand_in = Path("/run", Path(path).name)
        stand_in.write_text(text + "\n")
        run("mount", "--bind", stand_in, path)


def record(name: str, binary: Path) -> None:
    fixture = RELEASES / name
    if fixture.exists():
        sys.exit(f"{fixture} exists, and a fixture is never recorded again: choose another name")
    if os.getpid() != 1:
        # In namespaces of its own, with which every process and mount ends.
        namespaces = ["--mount", "--net", "--pid", "--fork", "--kill-child", "--mount-proc"]
        os.execvp("unshare", ["unshare", *namespaces, sys.executable, *sys.argv])
    hide_machine()
    with tempfile.TemporaryDirectory() as scratch:
        out = Path(scratch)
        refuse_secrets(out, store_cluster(binary, out))
        fixture.mkdir()
        store_pod(binary, fixture / "pod")
        store_repository(binary, fixture / "repository.tar.gz")
        run("tar", "--numeric-owner", "--sort=name", "-C", out, "-czf", fixture / "stored.tar.gz", ".")
    (fixture / "formats.txt").write_text("".join(f"{line}\n" for line in format_versions()))


def check() -> None:
    recorded = {line for path in RELEASES.glob("*/formats.txt") for line in path.read_text().splitlines()}
    missing = [version for version in format_versions() if version not in recorded]
    if missing:
        sys.exit(f"no fixture has the format {', '.join(missing)}: see Compatibility in CONTRIBUTING.md")


if __name__ == "__main__":
    match sys.argv[1:]:
        case ["record", name, binary]:
            record(name, Path(binary).resolve())
        case ["promise", binary]:
            promises.record(command_line(Path(binary).resolve()), "HEAD")
        case ["check"]:
            check()
        case _:
            sys.exit(__doc__)
