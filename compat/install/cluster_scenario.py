"""A cluster file installs a release, upgrades it, and rebuilds the server after the loss of its disk.

Each of these steps is one `litek8s cluster apply` on the owner's laptop. The scenario uses a machine's console only to
observe it, and to import the image that a registry would provide.

The upgrade must restart no container, must leave a snapshot, and may delay a VIP's clients only briefly. The rebuild
must bring back an object, the server's volume and the backups, without restarting the agents' containers. After each
step, a second apply must change no file, daemon or container.
"""

import contextlib
import json
import subprocess
import threading
import time
from collections.abc import Callable, Iterator
from pathlib import Path
from typing import Protocol

from harness.client import Json
from harness.open_connection import OpenConnection
from harness.programs import Word, run
from harness.release import write_release
from harness.traffic import fetch
from harness.waiting import eventually, expect, wait_for

SERVER, KEEPER = "cloud", "home-b"
ADDRESSES = {SERVER: "192.168.1.10", "home-a": "192.168.1.11", KEEPER: "192.168.1.12"}
VIP, ECHO_PORT = "192.168.1.50", 7
# Seconds for anything that must happen, and the most that a client of the VIP may wait while a node is upgraded.
TIMEOUT, LONGEST_WAIT = 1800, 2.0
WORKLOAD = Path(__file__).with_name("cluster_workload.yaml")
RECOVERY_FILE = "litek8s-recovery.yaml"
DAEMON = "$(systemctl show --value -p MainPID litek8s-server litek8s-agent | grep '^[1-9]')"
# The process IDs and start times of the containers, which the API could not hide a restart of.
CONTAINERS = r"""for pid in $(pgrep -f '^(httpd -f|sleep 100000)'); do
    if grep -qs '^NSpid:.*\s1$' /proc/$pid/status; then cut -d' ' -f1,22 /proc/$pid/stat; fi
done"""
INSTALLATION = """systemctl show -p InvocationID -p MainPID litek8s-server litek8s-agent litek8s-pods
find /etc/litek8s /etc/systemd/system/litek8s-* /usr/local/bin/litek8s* -printf '%p %i %T@\\n' | sort"""


class Site(Protocol):
    """Empty machines at `ADDRESSES`, which let the laptop's key log in as root, and the laptop on their LAN."""

    # The laptop's home and working directory. Its .ssh has id_ed25519 and known_hosts.
    directory: Path
    laptop_network: Path

    def on_laptop(self, *words: Word) -> list[Word]: ...

    def at_console(self, name: str, script: str) -> str: ...

    def import_busybox(self, name: str) -> None: ...

    def reinstall(self, name: str) -> None:
        """The machine gets a new disk, and the laptop learns its new host key."""


class NewConnections:
    """A client that connects for each request, and repeats a request until it is answered."""

    def __init__(self, network: Path) -> None:
        self._network, self._closed = network, threading.Event()
        self.last_served, self.longest_wait, self.failures = 0.0, 0.0, 0
        threading.Thread(target=self._run, daemon=True).start()

    def _run(self) -> None:
        while not self._closed.wait(0.2):
            sent = time.monotonic()
            while not self._is_answered() and not self._closed.wait(0.05):
                self.failures += 1
            self.longest_wait, self.last_served = max(self.longest_wait, time.monotonic() - sent), sent

    def _is_answered(self) -> bool:
        with contextlib.suppress(OSError):
            return fetch(self._network, VIP, timeout=LONGEST_WAIT) == "web"
        return False

    def close(self) -> None:
        self._closed.set()


class ClusterScenario:
    def __init__(self, site: Site, release: Path, binary: Path) -> None:
        self.site = site
        self.versions = {
            name: write_release(program, site.directory / name) for name, program in (("old", release), ("new", binary))
        }
        expect(self.versions["old"] != self.versions["new"], f"both binaries have one version: {self.versions}")
        keys = site.directory / ".ssh"
        (site.directory / "ssh_config").write_text(
            f"IdentityFile {keys}/id_ed25519\nIdentitiesOnly yes\nUserKnownHostsFile {keys}/known_hosts\n"
        )

    def steps(self) -> list[Callable[[], None]]:
        return [
            self.install_the_release,
            self.run_pods_behind_a_vip,
            self.a_second_apply_changes_nothing,
            self.upgrade,
            self.a_second_apply_changes_nothing,
            self.turn_backups_on,
            self.lose_the_servers_disk_and_rebuild_it,
            self.a_second_apply_changes_nothing,
        ]

    def litek8s(self, *arguments: str) -> str:
        """Shows the output as it comes, because a step takes minutes on emulated machines."""
        print(f"$ litek8s {' '.join(arguments)}", flush=True)
        command, lines = self.site.on_laptop("timeout", str(2 * TIMEOUT), "litek8s", *arguments), []
        with subprocess.Popen(
            command, stdin=subprocess.DEVNULL, stdout=subprocess.PIPE, stderr=subprocess.STDOUT, text=True
        ) as process:
            for line in process.stdout or ():
                print(line, end="", flush=True)
                lines.append(line)
        expect(process.returncode == 0, f"litek8s {' '.join(arguments)} exited with {process.returncode}")
        return "".join(lines)

    def kubectl(self, *arguments: str, stdin: str = "") -> str:
        """It has only the context that `cluster apply` has written."""
        command = self.site.on_laptop("kubectl", *arguments)
        return eventually(f"kubectl {' '.join(arguments)}", lambda: run(*command, stdin=stdin), TIMEOUT, interval=2)

    def items(self, kind: str) -> list[Json]:
        return list(json.loads(self.kubectl("get", kind, "--output=json"))["items"])

    def on_each(self, script: str) -> dict[str, str]:
        return {name: self.site.at_console(name, script).strip() for name in ADDRESSES}

    def containers(self, names: tuple[str, ...] = tuple(ADDRESSES)) -> Json:
        """What the machines and the API say about the running containers of these nodes."""
        processes = {name: self.site.at_console(name, CONTAINERS).strip() for name in names}
        expect(all(processes.values()), f"a machine runs no container: {processes}")
        statuses = {
            pod["metadata"]["uid"]: [
                (it["containerID"], it["restartCount"]) for it in pod["status"]["containerStatuses"]
            ]
            for pod in self.items("pods")
            if pod["spec"]["nodeName"] in names
        }
        return {"processes": processes, "statuses": statuses}

    def choose_release(self, release: str) -> None:
        machines = [
            {"name": name, "ssh": f"root@{address}", "role": "server" if name == SERVER else "agent"}
            for name, address in ADDRESSES.items()
        ]
        file = {"name": "home", "release": release, "sshConfig": "ssh_config", "machines": machines}
        (self.site.directory / "litek8s-cluster.yaml").write_text(json.dumps(file, indent=2))

    def expect_version(self, release: str) -> None:
        """Holds as soon as `cluster apply` has returned."""
        version = self.versions[release]
        running = self.on_each(f"/proc/{DAEMON}/exe --version")
        expect(all(text.split()[1] == version for text in running.values()), f"the daemons run {running}")
        nodes = {node["metadata"]["name"]: node["status"] for node in self.items("nodes")}
        expect(nodes.keys() == ADDRESSES.keys(), f"the nodes are {list(nodes)}")
        for name, status in nodes.items():
            is_ready = any(it["type"] == "Ready" and it["status"] == "True" for it in status["conditions"])
            expect(is_ready and f"+{version}-" in status["nodeInfo"]["kubeletVersion"], f"{name} has {status}")

    def await_service(self) -> None:
        for workload in ("daemonset/web", "statefulset/notes"):
            self.kubectl("rollout", "status", workload, "--timeout=5m")
        eventually("the VIP", lambda: expect(fetch(self.site.laptop_network, VIP) == "web", "no page"), TIMEOUT, 1)

    @contextlib.contextmanager
    def clients_of_the_vip(self) -> Iterator[None]:
        """Fails at the end if one of them has waited too long, or has lost its connection."""
        network = self.site.laptop_network
        with (
            contextlib.closing(NewConnections(network)) as new,
            contextlib.closing(OpenConnection(network, VIP, ECHO_PORT, interval=0.1)) as kept,
        ):
            yield
            # A request that still hangs has not been counted yet.
            ended = time.monotonic()
            wait_for("the VIP to answer", lambda: min(new.last_served, kept.last_served) > ended)
            print(f"new connections waited at most {new.longest_wait:.2f} s, and {new.failures} attempts failed")
            print(f"an open connection waited at most {kept.longest_wait:.2f} s")
            expect(max(new.longest_wait, kept.longest_wait) <= LONGEST_WAIT, f"a client waited over {LONGEST_WAIT} s")
            expect(kept.reconnections == 0, f"the open connection was lost {kept.reconnections} times")

    def install_the_release(self) -> None:
        self.choose_release("old")
        self.litek8s("cluster", "apply", "--yes")
        self.expect_version("old")

    def run_pods_behind_a_vip(self) -> None:
        for name in ADDRESSES:
            self.site.import_busybox(name)
        self.kubectl("apply", "--filename=-", stdin=WORKLOAD.read_text())
        self.await_service()

    def a_second_apply_changes_nothing(self) -> None:
        before = self.on_each(INSTALLATION), self.containers()
        expect("Nothing to change" in self.litek8s("cluster", "apply", "--yes"), "it had something to change")
        after = self.on_each(INSTALLATION), self.containers()
        expect(after == before, f"the machines have changed from\n{before}\nto\n{after}")

    def upgrade(self) -> None:
        before = self.containers()
        self.choose_release("new")
        with self.clients_of_the_vip():
            self.litek8s("cluster", "apply", "--yes")
            self.expect_version("new")
        after = self.containers()
        expect(after == before, f"the containers have changed from\n{before}\nto\n{after}")
        self.site.at_console(SERVER, f"ls /var/lib/litek8s/snapshots/upgrade-from-{self.versions['old']}.snap")

    def turn_backups_on(self) -> None:
        self.kubectl("exec", "notes-0", "--", "sh", "-c", "echo precious >/notes/note")
        self.kubectl("create", "configmap", "precious", "--from-literal=note=precious")
        self.litek8s("backup", "init", "/var/lib/cluster-backups", "--node", KEEPER)

    def lose_the_servers_disk_and_rebuild_it(self) -> None:
        agents = tuple(name for name in ADDRESSES if name != SERVER)
        before = self.containers(agents)
        self.site.reinstall(SERVER)
        self.site.at_console(SERVER, "test ! -e /var/lib/litek8s")
        self.litek8s("cluster", "apply", "--yes", "--recovery-file", RECOVERY_FILE)
        self.expect_version("new")
        self.site.import_busybox(SERVER)
        self.await_service()
        expect(self.kubectl("exec", "notes-0", "--", "cat", "/notes/note") == "precious\n", "the volume has other data")
        expect(self.kubectl("get", "configmap/precious", "--output=jsonpath={.data.note}") == "precious", "no object")
        after = self.containers(agents)
        expect(after == before, f"the agents' containers have changed from\n{before}\nto\n{after}")
        # This fails until the restore is confirmed.
        self.litek8s("backup", "run")
