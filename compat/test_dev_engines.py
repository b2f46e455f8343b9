"""A user who is not root runs dev clusters through Docker or Podman, as docs/install/dev-clusters.md says. Needs root.

The engine and the user are on a host of the test's own. `vm` runs Docker on cgroup v2, in an emulated machine.
"""

import argparse
import contextlib
import json
import os
import pty
import signal
import socket
import subprocess
import sys
from pathlib import Path

from harness.cluster import scratch_directory
from harness.engine import PROGRAMS, Docker, Podman, node_image
from harness.hosts import inside, leave_network
from harness.manual import Manual
from harness.programs import BUSYBOX, ROOT, TOOLS, prepare_process, run
from harness.waiting import IS_EMULATED, TIMEOUT, eventually, expect, wait_for

PAGE = ROOT / "docs/install/dev-clusters.md"
CONTAINER, WELCOME = "litek8s-dev-default", "Welcome to nginx\n"


class Laptop:
    """The user's side of an engine."""

    def __init__(self, engine, binary, image, archive):
        self.engine, self.binary, self.image = engine, binary, image
        engine.install(binary, "litek8s")
        for file in (archive, TOOLS / "images/nginx.tar"):
            engine.cli("load", "--input", file)
        engine.cli("tag", "localhost/nginx:debian", "app:1")

    def command(self, script):
        return self.engine.command("bash", "-euo", "pipefail", "-c", script, as_user=True)

    def sh(self, script, stdin=""):
        return run("timeout", str(2 * TIMEOUT), *self.command(script), stdin=stdin)

    def show(self, script):
        print(f"$ {script.strip()}", flush=True)
        print(printed := self.sh(script), end="", flush=True)
        return printed

    def refused(self, script, *words):
        done = subprocess.run(self.command(script), input="", capture_output=True, text=True, timeout=TIMEOUT)
        print(f"$ {script}\n{done.stderr}", end="", flush=True)
        expect(done.returncode == 1 and all(word in done.stderr for word in words), done)

    def derive(self, name, script):
        """The node image, changed by a script."""
        self.engine.cli("run", "--name=draft", "--network=none", "--entrypoint=sh", self.image, "-ec", script)
        self.engine.cli("commit", "draft", name)
        self.engine.cli("rm", "--volumes", "draft")

    def published(self, service, port, cluster="default"):
        ports = json.loads(self.sh(f"litek8s dev status --name {cluster} -o json"))["published"]
        return {(one["service"], one["port"]): one["address"] for one in ports}[f"default/{service}", port]

    def await_nginx(self, address):
        eventually(f"nginx at {address}", lambda: expect(self.get(address) == WELCOME, "another page"))

    def get(self, address):
        return self.sh(f"curl -fsS -m 10 http://{address}/")

    def listen(self, address, port):
        with inside(self.engine.host.network):
            return socket.create_server((address, port))

    def expect_nothing_left(self):
        expect(not (left := self.engine.cli("ps", "--all", "--quiet")), f"containers are left: {left}")
        expect(not (left := self.engine.cli("volume", "ls", "--quiet")), f"volumes are left: {left}")
        expect(not (left := list(self.engine.home.glob(".local/state/litek8s/dev/*/"))), left)
        eventually("litek8s to end", lambda: expect("litek8s\n" not in self.processes(), self.processes()))
        cgroups = [path for cgroup in self.engine.host.cgroups for path in cgroup.path.rglob("litek8s-*")]
        expect(not cgroups, cgroups)

    def processes(self):
        return self.engine.host.shell("cat /proc/[0-9]*/comm 2>/dev/null || true")


def bad_input(laptop):
    """Each error says what to do, and leaves nothing behind."""
    engine, up = laptop.engine, "litek8s dev up --nodes 1"
    laptop.refused(f"PATH=/nowhere {PROGRAMS}/{up}", "Docker or Podman", "install")
    engine.cli("tag", laptop.image, "localhost/aside:1")
    engine.cli("rmi", laptop.image)
    laptop.refused(up, f"has no image {laptop.image}", "make node-image")
    engine.cli("tag", "localhost/aside:1", laptop.image)
    engine.set_access(False)
    laptop.refused(up, "permission denied", "ask for access")
    engine.stop()
    laptop.refused(up, f"cannot connect to {engine.program}", "start")
    engine.start()
    if engine.program == "podman":
        # Without the socket of root's service, Podman runs as the user.
        laptop.refused(f"env -u CONTAINER_HOST XDG_RUNTIME_DIR=$(mktemp -dp $HOME) {up}", "rootless", "--rootful")
    else:
        # A rootless dockerd needs subordinate IDs and rootlesskit. This client only claims to have one.
        claim = f'{PROGRAMS}/docker "$@" | sed \'s/name=seccomp[^"]*/name=rootless/\''
        laptop.sh("mkdir rootless; cat >rootless/docker; chmod +x rootless/docker", stdin=f"#!/bin/sh\n{claim}\n")
        laptop.refused(f"PATH=$HOME/rootless:$PATH {up}", "rootless", "docker context use")
    laptop.expect_nothing_left()

    with laptop.listen("127.0.0.1", 6443):
        laptop.refused(f"{up} --api-port 6443", "port 6443", "--api-port")
    old = r"""rm /usr/bin/litek8s; printf '#!/bin/sh\necho %s\n' "'{\"version\": \"0.0.1\"}'" >/usr/bin/litek8s"""
    laptop.derive("localhost/old:1", f"{old}; chmod +x /usr/bin/litek8s")
    laptop.refused(f"{up} --image localhost/old:1", "contains litek8s 0.0.1", "same version")
    laptop.refused(f"{up} --image app:1", "failed to run litek8s in the image app:1")
    laptop.refused("echo 'nodez: 1' >bad.yaml; litek8s dev up --topology bad.yaml", "bad.yaml", "nodez")
    laptop.expect_nothing_left()

    volumes = Path(engine.cli("volume", "inspect", "--format={{.Mountpoint}}", engine.cli("volume", "create").strip()))
    volumes, draft = volumes.parent.parent, volumes.parent.name
    engine.cli("volume", "rm", draft)
    engine.host.shell(f"mount -t tmpfs -o size=1m full {volumes}")
    laptop.refused(up, f"the disk of {engine.program} is full", "system prune")
    engine.host.shell(f"head -c 2M /dev/zero >{volumes}/ballast || true")
    laptop.refused(up, f"the disk of {engine.program} is full", "system prune")
    laptop.expect_nothing_left()
    engine.host.shell(f"umount {volumes}")

    # This fails last of all, when the cluster is already running.
    laptop.refused(f"{up} --kubeconfig /nowhere/kubeconfig", "/nowhere/kubeconfig", "logs are in")
    laptop.expect_nothing_left()
    with subprocess.Popen(laptop.command(f"echo $$; exec {up}"), stdout=subprocess.PIPE, text=True) as starting:
        pid = starting.stdout.readline().strip()
        expect(any("network:" in line for line in starting.stdout), "it ended early")
        laptop.sh(f"kill -INT {pid}")
        expect(starting.wait(TIMEOUT) == 1, starting.returncode)


def the_how_to(laptop):
    """The page's commands serve nginx on the laptop's loopback, also after a node has lost its power."""
    page = Manual(PAGE)
    start = page.next("Start a cluster")
    # The emulated machine has one slow processor.
    laptop.show(start.replace("dev up", "dev up --nodes 2") if IS_EMULATED else start)
    laptop.show("kubectl get nodes; litek8s dev list")
    laptop.show(page.next("Run your application"))
    expect(eventually("the port", lambda: laptop.published("web", 80)) == "127.0.0.1:8080", "another port")
    laptop.await_nginx("127.0.0.1:8080")
    laptop.show("litek8s dev status")

    laptop.sh("kubectl scale deployment web --replicas=3")

    def nodes_with_pods():
        pods = json.loads(laptop.sh("kubectl get pods -o json"))["items"]
        return {pod["spec"]["nodeName"] for pod in pods if pod["status"]["phase"] == "Running"}

    wait_for("pods on node-1 and another node", lambda: nodes_with_pods() > {"node-1"}, interval=1)
    laptop.show("litek8s dev power-off node-1")
    ready = "kubectl get node node-1 -o 'jsonpath={.status.conditions[?(@.type==\"Ready\")].status}'"
    wait_for("the cluster to miss node-1", lambda: laptop.sh(ready) != "True", interval=1)
    eventually("ten answers in a row", lambda: [expect(laptop.get("127.0.0.1:8080") == WELCOME, "") for _ in range(10)])
    laptop.sh("litek8s dev start node-1")
    wait_for("node-1 to return", lambda: laptop.sh(ready) == "True", interval=1)
    if not IS_EMULATED:
        for scenario in (streams, later_services, restarts):
            step(scenario, laptop)
    laptop.show(page.next("Remove the cluster"))
    expect("litek8s-dev" not in laptop.sh("cat .kube/config"), "the context is left")


def streams(laptop):
    """Standard streams, terminals, exit codes and Ctrl-C get through."""
    in_node = "litek8s dev exec node-2 --"
    laptop.sh(f"head -c 3M /dev/urandom >noise; {in_node} cat <noise | cmp - noise")
    script = f"""{in_node} sh -c 'echo "$0"; echo err >&2; exit 7' '--name a "b"'"""
    done = subprocess.run(laptop.command(script), input="", capture_output=True, text=True)
    expect((done.returncode, done.stdout, done.stderr) == (7, '--name a "b"\n', "err\n"), done)
    laptop.refused("litek8s dev kill node-9", "node-9")

    controller, terminal = pty.openpty()
    script = f"{in_node} sh -c 'test -t 0 && test -t 1 && exit 9'"
    code = subprocess.call(laptop.command(script), stdin=terminal, stdout=terminal, stderr=terminal, timeout=TIMEOUT)
    os.close(controller), os.close(terminal)
    expect(code == 9, code)

    script = "echo $$; exec setsid litek8s dev pod run node-2 sleeper -- sleep 600"
    with subprocess.Popen(laptop.command(script), stdin=subprocess.DEVNULL, stdout=subprocess.PIPE, text=True) as pod:
        pid = pod.stdout.readline().strip()
        eventually("the pod", lambda: laptop.sh("kubectl get pod sleeper | grep Running"))
        # As a terminal does, this also signals the engine's client.
        laptop.sh(f"kill -{signal.SIGINT:d} -- -{pid}")
        pod.wait(TIMEOUT)
    expect("sleeper" not in laptop.sh("kubectl get pods"), "the command is still running in the container")

    laptop.engine.copy_to_home(BUSYBOX)
    expect("file:1" in laptop.sh("litek8s dev load --tag file:1 busybox.tar"), "not imported")
    expect("piped:1" in laptop.sh("gzip -1 <busybox.tar | litek8s dev load --tag piped:1 -"), "not imported")
    laptop.refused("litek8s dev load absent:1", "neither a file nor an image")
    laptop.refused("head -c 200000 busybox.tar | litek8s dev load -", "truncated")


def later_services(laptop):
    """Ports come and go with their Services, and a taken one is left to its owner."""
    with laptop.listen("0.0.0.0", 3000):
        for name, port in (("free", 3001), ("taken", 3000)):
            laptop.sh(f"kubectl expose deployment web --type=LoadBalancer --name={name} --port={port} --target-port=80")
        address = eventually("another port", lambda: laptop.published("taken", 3000))
        expect(address != "127.0.0.1:3000", address)
    laptop.await_nginx(address)
    laptop.await_nginx("127.0.0.1:3001")
    laptop.sh("kubectl delete service free taken")
    eventually("the port to be closed", lambda: laptop.listen("127.0.0.1", 3001).close())


def restarts(laptop):
    """Objects, images and the nodes' files outlast the engine, the forwarder and the container."""
    laptop.sh("litek8s dev exec node-2 -- sh -c 'echo kept >/var/lib/note'")
    identity = "kubectl get deployment web -o jsonpath={.metadata.uid}"
    before = laptop.sh(identity)

    def expect_everything():
        laptop.await_nginx("127.0.0.1:8080")
        expect(laptop.sh(identity) == before, "another Deployment")
        note = eventually("node-2", lambda: laptop.sh("litek8s dev exec node-2 -- cat /var/lib/note"))
        expect(note == "kept\n", note)

    laptop.engine.restart()
    expect_everything()

    laptop.engine.cli("stop", CONTAINER)
    expect(laptop.engine.cli("inspect", "--format={{.State.ExitCode}}", CONTAINER) == "0\n", "it was killed")
    expect("stopped" in laptop.sh("litek8s dev list"), "not listed as stopped")
    laptop.refused("litek8s dev status", "is stopped", "litek8s dev up")
    # The API's port is taken meanwhile, and the merged context follows it to another.
    with laptop.listen("127.0.0.1", 26443):
        laptop.show("litek8s dev up")
    expect_everything()

    forwarders = "grep -las 'forwarde[r]' /proc/[0-9]*/cmdline | cut -d/ -f3"
    laptop.sh(f"kill -KILL $({forwarders} || true)")
    laptop.engine.cli("kill", CONTAINER)
    eventually("the container", lambda: laptop.engine.cli("start", CONTAINER))
    eventually("the status", lambda: laptop.sh("litek8s dev status"))
    expect_everything()

    laptop.derive("localhost/rebuilt:1", "touch /rebuilt")
    laptop.show("litek8s dev up --image localhost/rebuilt:1")
    laptop.sh("litek8s dev exec node-2 -- test -e /rebuilt")
    expect_everything()
    laptop.refused("litek8s dev up --nodes 2", "litek8s dev down")
    expect_everything()


def homes(laptop):
    """A cluster with another name has a home from a file, three servers, faults, and a way to the laptop."""
    topology = "{servers: 3, homes: [{nodes: 1}]}"
    registries = "configs: {registry.test: {tls: {ca_file: ca.pem}}}"
    laptop.sh(f"echo '{topology}' >homes.yaml; echo '{registries}' >registries.yaml; echo authority >ca.pem")
    flags = "--topology homes.yaml --private-registry registries.yaml --egress --kubeconfig 'my config'"
    export = laptop.show(f"litek8s dev up --name two {flags}").splitlines()[-1]
    expect(laptop.sh(f"{export}; kubectl get nodes -o name") == "node/node-1\n", "other nodes")
    files = laptop.sh("litek8s dev exec --name two node-1 -- sh -c 'cat /var/lib/litek8s-dev/.files/regi*'")
    expect("authority" in files and "/var/lib/litek8s-dev/.files/registry-0.pem" in files, files)

    ping = "litek8s dev exec --name two node-1 -- ping -c1 -W2 192.0.2.250"
    eventually("the server to answer", lambda: laptop.sh(ping))
    for fault, repair in (("cut home-1 server", "heal home-1 server"), ("shape home-1 --loss 100", "unshape home-1")):
        laptop.sh(f"litek8s dev {fault} --name two")
        laptop.refused(ping)
        laptop.sh(f"litek8s dev {repair} --name two")
        eventually("the server to answer again", lambda: laptop.sh(ping))

    hosts = laptop.sh(f"{export}; kubectl get -n kube-system configmap litek8s-dns -o jsonpath={{.data.hosts}}")
    with laptop.listen("0.0.0.0", 3000) as listener:
        listener.settimeout(TIMEOUT)
        call = f"litek8s dev exec --name two node-1 -- sh -c 'echo hello | nc {hosts.split()[0]} 3000'"
        with subprocess.Popen(laptop.command(call), stdin=subprocess.DEVNULL), listener.accept()[0] as connection:
            expect(connection.recv(6) == b"hello\n", "another message")
    laptop.sh("litek8s dev down --name two; test ! -e 'my config'")


def as_root(laptop):
    """Root gets a container only with --engine. With --lossy-disks, the disks are mounted again after a restart."""
    engine = laptop.engine
    flags = f"--engine {engine.program} --nodes 1 --lossy-disks"
    print(engine.run("sh", "-ec", f"litek8s dev up {flags}; litek8s dev list"), end="", flush=True)
    engine.run("litek8s", "dev", "exec", "node-1", "--", "sh", "-ec", "echo kept >/var/lib/note; sync /var/lib/note")
    engine.cli("stop", CONTAINER)
    engine.run("sh", "-ec", f"litek8s dev up {flags}; litek8s dev reboot node-1")
    expect(engine.run("litek8s", "dev", "exec", "node-1", "--", "cat", "/var/lib/note") == "kept\n", "another note")
    engine.run("litek8s", "dev", "down")

    # A node has its own /run, so it would not find the program on the PATH.
    engine.run(laptop.binary, "dev", "up", "--nodes", "1")
    expect(not engine.cli("ps", "--all", "--quiet"), "root has got a container")
    expect("app:1" in engine.run("litek8s", "dev", "load", "app:1"), "not imported")
    engine.run("litek8s", "dev", "down")


def own_container(laptop):
    """The command of docs/install/dev-clusters.md runs a cluster in the user's own container, also after a restart."""
    script = Manual(PAGE).next("A cluster as a container", VERSION=laptop.image.split(":")[-1])
    laptop.show(script)
    kubectl = "kubectl --kubeconfig kubeconfig"
    laptop.sh(f"{kubectl} create deployment web --image=app:1")
    laptop.sh(f"{kubectl} expose deployment web --type=LoadBalancer --port=80")
    laptop.sh("docker save app:1 | docker exec -i cluster litek8s dev load -")
    laptop.await_nginx("127.0.0.1:8080")
    # Its /run is no tmpfs, so the names of the namespaces outlast them.
    laptop.sh("docker kill cluster; docker start cluster")
    laptop.await_nginx("127.0.0.1:8080")
    laptop.sh("docker rm --force --volumes cluster")


def host_cgroup_namespace(laptop):
    """The nodes' cgroups stay below those of a container that sees all of the host's, and go with it."""
    container = f"docker run -d --name job --privileged --cgroupns=host --entrypoint=sleep {laptop.image} infinity"
    laptop.show(f"{container}; docker exec job litek8s dev up --nodes 1; docker rm --force --volumes job")


def step(scenario, laptop):
    print(f"--- {scenario.__name__}: {scenario.__doc__}", flush=True)
    scenario(laptop)


def scenarios(engine):
    if IS_EMULATED:
        return [the_how_to, host_cgroup_namespace]
    return [bad_input, the_how_to, homes, as_root, *([own_container] if engine == "docker" else [])]


def main():
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("engine", choices=["docker", "podman", "vm"])
    parser.add_argument("binary", type=Path, help="litek8s")
    parser.add_argument("--only", nargs="+", metavar="SCENARIO", help="the names of the scenarios to run")
    parser.add_argument("--image", nargs=2, metavar=("NAME", "ARCHIVE"), help="the node image; by default it is built")
    options = parser.parse_args()
    binary = options.binary.resolve()
    prepare_process()
    with contextlib.ExitStack() as cleanup:
        directory = scratch_directory(cleanup)
        image, archive = options.image or node_image(binary, directory)
        if options.engine == "vm":
            leave_network()
            run("ip", "tuntap", "add", "unused", "mode", "tap")
            machine = ["env", f"TMPDIR={directory}", ROOT / "scripts/vm-command.sh", "unused"]
            test = [sys.executable, Path(__file__).resolve(), "docker", binary, "--image", image, archive]
            test += ["--only", *options.only] if options.only else []
            sys.exit(subprocess.call([*machine, *test]))
        expect(not IS_EMULATED or Path("/sys/fs/cgroup/cgroup.controllers").exists(), "this is not cgroup v2")
        engine = (Docker if options.engine == "docker" else Podman)(cleanup)
        laptop = Laptop(engine, binary, image, archive)
        for scenario in scenarios(options.engine):
            if not options.only or scenario.__name__ in options.only:
                step(scenario, laptop)
                laptop.expect_nothing_left()
    print("passed")


if __name__ == "__main__":
    main()
