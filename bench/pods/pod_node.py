"""A dev cluster of one node, which runs litek8s' agent or upstream's kubelet, and what that node uses."""

import base64
import json
import subprocess
import sys
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager
from pathlib import Path

from harness.client import condition, read_kubeconfig
from harness.cluster import DevCluster
from harness.processes import mebibytes, runs_busybox
from harness.programs import HARNESS, INIT, TOOLS
from harness.waiting import wait_for
from pod_api import TIMEOUT

# The API server, as the nodes of a dev cluster reach it.
SERVER = "https://192.0.2.250:6443"


class Node(DevCluster):
    """`node-1` of a dev cluster. All of its processes are below one cgroup; the API server is not."""

    def __init__(self, binary: Path, cleanup: ExitStack, prefix: str) -> None:
        super().__init__(binary, cleanup, prefix)
        self._children: list[subprocess.Popen[bytes]] = []
        self._cgroup, self.netns = Path(), Path()

    def spawn(self, *command: str | Path) -> subprocess.Popen[bytes]:
        with open(self.directory / "node.log", "ab") as log:
            line = (self.binary, "dev", "exec", "--name", self.name, "node-1", "--", *command)
            self._children.append(subprocess.Popen(line, stdin=subprocess.DEVNULL, stdout=log, stderr=log))
        return self._children[-1]

    def start(self, nodes: int, *flags: str) -> None:
        self.up(f"nodes: {nodes}", *flags)
        # The node's cgroups are read through the mounts of one of its processes.
        process = Path(f"/proc/{self.spawn('sleep', 'infinity').pid}")
        root, self.netns = process / "root/sys/fs/cgroup", process / "ns/net"
        self._cgroup = root if Path("/sys/fs/cgroup/cgroup.controllers").exists() else root / "cpuacct"
        self._await_runtime("node-1")

    def down(self) -> None:
        super().down()
        for child in self._children:
            child.wait(TIMEOUT)

    def remove_agent(self) -> None:
        self.dev("kill", "node-1")
        # A new boot would start the agent again, so its helpers are ended by its own cleanup.
        state = f"/var/lib/litek8s-dev/{self.name}/node-1/agent"
        cleanup = ["agent", "--cleanup", "--shutdown-grace-period=1s", "--state-dir", state]
        self.dev("exec", "node-1", "--", self.binary, *cleanup)
        self.kubectl("delete", "node", "node-1")

    def replace_agent_by_kubelet(self) -> None:
        self.remove_agent()
        config = read_kubeconfig(self.kubeconfig)
        config["clusters"][0]["cluster"]["server"] = SERVER
        (self.directory / "kubelet.conf").touch(mode=0o600)
        (self.directory / "kubelet.conf").write_text(json.dumps(config))
        (self.directory / "cni").mkdir()
        network = (HARNESS / "bridge.conflist").read_text().replace("POD_CIDR", "10.244.0.0/24")
        (self.directory / "cni/10-pods.conflist").write_text(network)
        unshare = ["unshare", "--mount", "--pid", "--fork", "--mount-proc"]
        authority = base64.b64decode(config["clusters"][0]["cluster"]["certificate-authority-data"])
        (self.directory / "ca.crt").write_bytes(authority)
        flags = ["--hostname-override=upstream", "--node-ip=192.0.2.1", "--client-ca-file=ca.crt"]
        self.spawn(*unshare, INIT, "--", HARNESS / "kubelet.sh", TOOLS, self.directory, *flags)
        self._await_runtime("upstream")

    def _await_runtime(self, name: str) -> None:
        """Waits until pods can be scheduled to the Node."""

        def runtime() -> str | None:
            if any(child.poll() is not None for child in self._children):
                raise ChildProcessError(f"a program of node {name} has ended")
            for node in self.kubectl_get("nodes", f"--field-selector=metadata.name={name}")["items"]:
                status, is_ready = node["status"], condition(node, "Ready").get("status") == "True"
                if is_ready and "pods" in status.get("allocatable", {}) and not node["spec"].get("taints"):
                    return str(status["nodeInfo"]["containerRuntimeVersion"])
            return None

        self.runtime = wait_for(f"node {name} to take pods", runtime, interval=0.5).replace("://", " ")

    def log_end(self) -> str:
        """The last lines of the spawned programs."""
        log = self.directory / "node.log"
        return log.read_text(errors="replace")[-4000:] if log.exists() else ""

    def cpu(self) -> float:
        """Seconds used by all processes of the node, also those that have ended."""
        if self._cgroup.name == "cpuacct":
            return int((self._cgroup / "cpuacct.usage").read_text()) / 1e9
        return int((self._cgroup / "cpu.stat").read_text().split()[1]) / 1e6

    def memory(self, field: str = "Pss") -> float:
        """MiB of proportional set size of the node's processes, without the workload's own, or a `field` of it."""
        pids = {pid for procs in self._cgroup.rglob("cgroup.procs") for pid in procs.read_text().split()}
        own = (process for pid in pids if not runs_busybox(process := Path("/proc", pid)))
        return sum(mebibytes(process / "smaps_rollup", field) for process in own)

    def server_memory(self) -> float:
        """MiB of proportional set size of the cluster's API server."""
        [server] = self.daemons("apiserver")
        return mebibytes(server / "smaps_rollup", "Pss")


@contextmanager
def running(binary: Path, prefix: str = "bench", nodes: int = 1, flags: tuple[str, ...] = ()) -> Iterator[Node]:
    with ExitStack() as cleanup:
        node = Node(binary, cleanup, prefix)
        try:
            node.start(nodes, *flags)
            yield node
        except Exception:
            print(node.log_end(), file=sys.stderr)
            raise
