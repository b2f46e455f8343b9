"""Runs docs/install/containers.md unchanged with Docker, and its single container with Podman too.

A user without privileges runs the page's commands. Debian's nginx takes the place of the published image.
"""

import argparse
import contextlib
import json
import re
import shutil
from pathlib import Path
from secrets import token_hex

from harness.client import Json
from harness.cluster import scratch_directory
from harness.engine import BRIDGE, USER, Docker, Engine, Podman, node_image
from harness.manual import Manual, expect_no_finding
from harness.objects import busybox, manifest
from harness.programs import ROOT, TOOLS, prepare_process
from harness.waiting import eventually, expect

PAGE = ROOT / "docs/install/containers.md"
COMPOSE_FILE = "docs/samples/containers/compose.yaml"
# Writes down how it was started and stopped.
DATABASE = 'trap "echo term >>/data/log; exit" TERM; echo start >>/data/log; while sleep 0.2; do :; done'
CLEAN_RESTART = ["start", "hook", "term", "start"]
MEMORY = 1536 << 20


class Owner:
    """The reader of the page, in a checkout in which `make node-image` has run."""

    def __init__(self, engine: Engine, archive: Path) -> None:
        self.engine, self.manual, self.exports = engine, Manual(PAGE), "export KUBECONFIG=$PWD/kubeconfig\n"
        for source, path in [(archive, "dist/litek8s-node.tar"), (ROOT / COMPOSE_FILE, COMPOSE_FILE)]:
            (engine.home / path).parent.mkdir(parents=True)
            shutil.copy(source, engine.home / path)
        for name in ("busybox", "nginx"):
            engine.copy_to_home(TOOLS / f"images/{name}.tar")

    def shell(self, script: str, stdin: str = "") -> str:
        script = re.sub(r"\bdocker\b", self.engine.program, script)
        return self.engine.run("bash", "-ec", self.exports + script, as_user=True, stdin=stdin)

    def follow(self, heading: str, block: str = "") -> str:
        block = block or self.manual.next(heading)
        output = self.shell(block)
        self.exports += "".join(re.findall(r"^export .*\n", block, re.MULTILINE))
        print(f"{self.engine.program}: {heading}\n{output}", flush=True)
        return output

    def get(self, what: str) -> Json:
        return json.loads(self.shell(f"kubectl get {what} --output=json"))

    def create(self, kind: str, name: str, spec: Json) -> None:
        self.shell("kubectl create --filename=-", stdin=json.dumps(manifest(kind, name, spec)))

    def await_output(self, script: str, wanted: list[str]) -> None:
        def matches() -> None:
            found = self.shell(script).split()
            expect(found == wanted, found)

        eventually(f"{script} to print {wanted}", matches, interval=1)

    def start_database(self, node: str) -> None:
        claim = {"accessModes": ["ReadWriteOnce"], "resources": {"requests": {"storage": "1Mi"}}}
        self.create("v1/PersistentVolumeClaim", "data", claim)
        hook = {"preStop": {"exec": {"command": ["sh", "-c", "echo hook >>/data/log"]}}}
        spec = busybox(["sh", "-c", DATABASE], lifecycle=hook, volumeMounts=[{"name": "data", "mountPath": "/data"}])
        spec["volumes"] = [{"name": "data", "persistentVolumeClaim": {"claimName": "data"}}]
        self.create("v1/Pod", "db", {**spec, "nodeSelector": {"kubernetes.io/hostname": node}})
        self.await_log(["start"])

    def await_log(self, lines: list[str]) -> None:
        self.await_output("kubectl exec db -- cat /data/log", lines)

    def node_names(self) -> list[str]:
        return [node["metadata"]["name"] for node in self.get("nodes")["items"]]


def back_up(owner: Owner, spec: Json, flags: str = "") -> None:
    """`flags` add the repository's credentials to the Secret."""
    secrets = " ".join(f"--from-literal={key}={token_hex()}" for key in ("RESTIC_PASSWORD", "SNAPSHOT_PASSPHRASE"))
    owner.shell(f"kubectl create secret generic backup --namespace=kube-system {secrets} {flags}")
    owner.create("litek8s.dev/v1/BackupConfig", "default", spec)
    owner.shell("kubectl wait backupconfig/default --for=condition=BackedUp --timeout=4m")


def back_up_over_sftp(owner: Owner) -> None:
    """The node in the container `agent` stores the cluster's snapshot in the owner's home directory."""
    engine, sshd = owner.engine, TOOLS / "sshd/usr"
    owner.shell("ssh-keygen -qt ed25519 -N '' -f user-key")
    engine.host.shell("""mkdir /run/sshd; ssh-keygen -qt ed25519 -N '' -f /run/host-key
        echo sshd:x:65533:65534::/run/sshd:/bin/false >>/etc/passwd""")
    options = [f"ListenAddress={BRIDGE}:2222", "PidFile=none", "StrictModes=no", "Subsystem=sftp internal-sftp"]
    options += [f"AuthorizedKeysFile={engine.home}/user-key.pub", "AuthenticationMethods=publickey"]
    command = [sshd / "sbin/sshd", "-De", "-f/dev/null", "-h/run/host-key", *(f"-o{one}" for one in options)]
    engine.host.start("sshd", "env", f"LD_LIBRARY_PATH={next(sshd.glob('lib/*-linux-gnu'))}", *command)
    eventually("sshd", lambda: owner.shell(f"docker exec agent ssh-keyscan -p 2222 {BRIDGE} >known-hosts"))
    spec = {"repository": f"sftp://{USER}@{BRIDGE}:2222/{engine.home}/repository", "node": owner.node_names()[0]}
    back_up(owner, spec, "--from-file=SSH_PRIVATE_KEY=user-key --from-file=SSH_KNOWN_HOSTS=known-hosts")
    assert list((engine.home / "repository/snapshots").iterdir())


def check_doctor(owner: Owner) -> None:
    """The test's engine has no name server to forward queries to."""
    report = owner.shell("docker compose exec -T server litek8s doctor")
    expect_no_finding(re.sub(r".*ForwardedDNSFails.*", "", report))


def compose(owner: Owner) -> None:
    owner.follow("Load the image")
    owner.follow("Start a server and two agents")
    nodes = {node["metadata"]["name"]: node["status"] for node in owner.get("nodes")["items"]}
    assert sorted(nodes) == ["agent-1", "agent-2", "server"], nodes.keys()
    assert nodes["agent-1"]["capacity"]["memory"] == "2Gi", nodes["agent-1"]["capacity"]
    for node in nodes:
        owner.shell(f"""docker compose exec -T {node} litek8s image import - <busybox.tar
            docker compose exec -T {node} litek8s image import --tag nginx:1.29 - <nginx.tar""")
    assert "Welcome to nginx" in owner.follow("Publish an application")
    owner.start_database("agent-1")
    back_up(owner, {"repository": "/var/lib/cluster-backups", "node": "server"})

    output = owner.follow("Stop and start the cluster")
    assert "Welcome to nginx" in output, output
    owner.await_log(CLEAN_RESTART)
    eventually("doctor", lambda: check_doctor(owner), interval=2)
    assert owner.node_names() == sorted(nodes)
    backups = owner.shell("docker compose exec -T server litek8s backup list")
    assert "default/data" in backups, backups
    owner.shell("docker compose exec -T server litek8s backup check --read-data")

    owner.engine.restart()
    owner.await_log([*CLEAN_RESTART, *CLEAN_RESTART[1:]])
    owner.follow("Remove the cluster")
    left = owner.shell("docker ps --all --quiet; docker volume ls --quiet")
    assert not left, left


def check_limits(owner: Owner, node: str) -> None:
    capacity = owner.get(f"node/{node}")["status"]["capacity"]
    assert (capacity["memory"], capacity["cpu"]) == ("1536Mi", "1500m"), capacity
    stats = json.loads(owner.shell(f"kubectl get --raw /api/v1/nodes/{node}/proxy/stats/summary"))["node"]
    used, available = stats["memory"]["workingSetBytes"], stats["memory"]["availableBytes"]
    assert 0 < used < MEMORY and used + available == MEMORY, stats["memory"]
    assert stats["rlimit"]["maxpid"] == 2000 and 0 < stats["rlimit"]["curproc"] < 2000, stats["rlimit"]


def check_pods(owner: Owner) -> None:
    """One pod has a CPU limit above the container's and sees the node's new mounts, and one has a user namespace."""
    mounts = [{"name": "root", "mountPath": "/host", "mountPropagation": "HostToContainer"}]
    resources = {"requests": {"cpu": "10m"}, "limits": {"cpu": "4"}}
    spec = busybox(volumeMounts=mounts, resources=resources)
    owner.create("v1/Pod", "exporter", {**spec, "volumes": [{"name": "root", "hostPath": {"path": "/"}}]})
    owner.create("v1/Pod", "confined", {**busybox(), "hostUsers": False})
    owner.shell("kubectl wait pod/exporter pod/confined --for=condition=Ready --timeout=4m")
    owner.shell("docker exec litek8s sh -ec 'mount -t tmpfs tmpfs /var/tmp; echo arrived >/var/tmp/file'")
    assert owner.shell("kubectl exec exporter -- cat /host/var/tmp/file") == "arrived\n"
    owner.shell("kubectl delete pod exporter confined --now")


def await_single_node(owner: Owner) -> None:
    eventually("the kubeconfig", lambda: owner.shell("docker cp litek8s:/var/lib/litek8s/admin.kubeconfig kubeconfig"))
    eventually("the node", lambda: owner.shell("kubectl wait nodes --all --for=condition=Ready"), interval=1)
    owner.shell("docker exec -i litek8s litek8s image import - <busybox.tar")


def started_by_a_script(owner: Owner, image: str) -> None:
    """The node is not the container's main process, so it has not made the container's mounts shared."""
    flags = "--listen 0.0.0.0:6443 --kubeconfig-server https://127.0.0.1:6443 --node-dir /var/lib/litek8s/agent"
    owner.shell(f"""docker run -d --name litek8s --privileged -p 127.0.0.1:6443:6443 --entrypoint sh {image} \
        -c 'litek8s apiserver {flags} & wait'""")
    await_single_node(owner)
    check_pods(owner)
    owner.shell("docker rm --force litek8s")


def single_container(owner: Owner, flags: str) -> None:
    """It is replaced, as for a new image, and has no host name."""
    start = owner.manual.next("Run a single container")
    owner.follow("Run a single container", start)
    await_single_node(owner)
    [node] = owner.node_names()
    owner.start_database(node)
    # An orphan stays in the list of processes unless process 1 reaps it.
    owner.shell("docker exec litek8s sh -c 'sleep 1 >/dev/null 2>&1 & echo $! >/tmp/orphan'")
    eventually("the orphan", lambda: owner.shell("docker exec litek8s sh -c '[ ! -e /proc/$(cat /tmp/orphan) ]'"))
    boot = owner.get(f"node/{node}")["status"]["nodeInfo"]["bootID"]

    owner.shell("docker stop litek8s")
    assert owner.shell("docker inspect --format {{.State.ExitCode}} litek8s").strip() == "0"
    owner.shell("docker rm litek8s")
    owner.shell(start.replace("--detach", f"--detach --memory {MEMORY} --cpus 1.5 --pids-limit 2000 {flags}"))
    owner.await_log(CLEAN_RESTART)
    assert owner.node_names() == [node]
    assert owner.get(f"node/{node}")["status"]["nodeInfo"]["bootID"] != boot
    eventually("the container's limits", lambda: check_limits(owner, node), interval=1)
    check_pods(owner)
    owner.shell("docker stop litek8s; docker start litek8s")
    owner.await_log([*CLEAN_RESTART, *CLEAN_RESTART[1:]])
    owner.shell("docker rm --force litek8s")
    print(f"{owner.engine.program}: a replaced container keeps its node, and reports its limits", flush=True)


def separate_containers(owner: Owner, image: str) -> None:
    """A server that is no node and an agent keep their names too."""
    start = f"""docker run -d --name api --network lan -v api:/var/lib/litek8s -v join:/join -p 127.0.0.1:6443:6443 \
            {image} apiserver --listen 0.0.0.0:6443 --tls-san api --kubeconfig-server https://127.0.0.1:6443 \
            --agent-token-file /join/token
        timeout 240 sh -c 'until docker exec api litek8s server list; do sleep 1; done'
        docker cp api:/var/lib/litek8s/admin.kubeconfig kubeconfig
        docker run -d --name agent --network lan --privileged -v agent:/var/lib/litek8s -v join:/join \
            {image} agent --server https://api:6443 --token-file /join/token"""
    boot = "docker exec agent cat /proc/sys/kernel/random/boot_id"
    is_registered = f"kubectl get nodes --output=jsonpath={{..bootID}} | grep -x $({boot})"

    def names() -> list[str]:
        eventually("the node", lambda: owner.shell(is_registered), interval=1)
        return [owner.shell("docker exec api litek8s server list").splitlines()[1].split()[0], *owner.node_names()]

    owner.shell(f"docker network create lan; {start}")
    before = names()
    assert len(before) == 2 and all(re.fullmatch("[0-9a-f]{12}", name) for name in before), before
    owner.shell(f"docker stop agent api; docker rm agent api; {start}")
    assert names() == before
    back_up_over_sftp(owner)
    print("a server and an agent keep their names, and back up over SFTP", flush=True)


@contextlib.contextmanager
def owner_of(engine_of, archive: Path):
    with contextlib.ExitStack() as cleanup:
        owner = Owner(engine_of(cleanup), archive)
        try:
            yield owner
        except Exception:
            logs = "for one in $(docker ps --all --quiet); do docker logs --tail=30 $one 2>&1; done"
            print(owner.shell(f"{logs}; kubectl get nodes,pods,events --request-timeout=10s 2>&1 || true"))
            raise


def main() -> None:
    parser = argparse.ArgumentParser()
    parser.add_argument("binary", type=Path)
    options = parser.parse_args()
    prepare_process()
    with contextlib.ExitStack() as cleanup:
        image, archive = node_image(options.binary.resolve(), scratch_directory(cleanup))
        with owner_of(Docker, archive) as owner:
            compose(owner)
            single_container(owner, "--init")
            assert not owner.manual.unused(), owner.manual.unused()
        with owner_of(lambda cleanup: Docker(cleanup, containerd_store=True), archive) as owner:
            owner.follow("Load the image")
            started_by_a_script(owner, image)
            separate_containers(owner, image)
        with owner_of(Podman, archive) as owner:
            owner.follow("Load the image")
            single_container(owner, "")


if __name__ == "__main__":
    main()
