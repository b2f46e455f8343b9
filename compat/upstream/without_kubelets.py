"""Nodes with kube-proxy and the agent, whose pods the test starts itself. Emulated kubelets would take all the time."""

import json
from pathlib import Path

from checks import KUBELET_PORT
from harness.client import Json
from harness.hosts import Host
from harness.programs import run
from harness.traffic import connect
from harness.upstream_cluster import UpstreamCluster, address_of
from harness.waiting import eventually, expect
from release import SERVER, Pod, Release

SERVICE_ACCOUNT = "/run/secrets/kubernetes.io/serviceaccount"
READY = [{"type": "Ready", "status": "True"}]


class ClusterWithoutKubelets(UpstreamCluster):
    def _boot(self, number: int) -> Host:
        node = self.nodes[f"node-{number}"] = Host(f"node-{number}", self.directory, self.cleanup)
        self._connect(node)
        (node.directory / "cni").mkdir()
        node.shell("sysctl -qw net.ipv4.ip_forward=1; mount -t tmpfs tmpfs /run; mount -t tmpfs tmpfs /var/lib")
        # A port that no VIP may open.
        node.start("port", "busybox", "httpd", "-f", "-p", str(KUBELET_PORT), "-h", "/var/lib")
        self.apply("v1/Node", node.name, {})
        addresses = [{"type": "InternalIP", "address": address_of(node.name)}]
        self.set_status(f"/api/v1/nodes/{node.name}", {"addresses": addresses, "conditions": READY})
        return node

    def delete(self, path: str) -> None:
        if "/pods/" in path:
            name, node = Path(path).name, self.nodes[self.get(path)["spec"]["nodeName"]]
            node.kill(name)
            node.shell(f"ip -netns {name} link delete eth0; ip netns delete {name}")
            path += "?gracePeriodSeconds=0"
        super().delete(path)


class ReleaseWithoutKubelets(Release):
    """The agents are plain processes. The caller runs the controllers."""

    def __init__(self, cluster: ClusterWithoutKubelets) -> None:
        super().__init__(cluster)
        self._agent = [str(cluster.image.with_name("litek8s")), "agent", "--state-dir=/run/litek8s-agent"]

    def install(self, *values: str) -> str:
        expect(not values, f"there is no chart to take {values}")
        for name, node in self.cluster.nodes.items():
            flags = [f"--node-name={name}", f"--node-ip={address_of(name)}", "--agent-namespace=vips"]
            node.shell(f"""mkdir -p {SERVICE_ACCOUNT}; cd {SERVICE_ACCOUNT}; cp {self.cluster.authority} ca.crt
                printf vips >namespace; printf {self.cluster.tokens["admin"]} >token""")
            server = [f"KUBERNETES_SERVICE_HOST={self.cluster.server}", "KUBERNETES_SERVICE_PORT=6443"]
            node.start("agent", "env", *server, *self._agent, "--in-cluster", *flags)
        self.is_installed = True
        return ""

    def uninstall(self) -> None:
        for node in self.cluster.nodes.values():
            node.kill("agent")
            run(*node.command(*self._agent, "--cleanup"))
        self.is_installed = False

    def create_pod(
        self, name: str, node: str, labels: dict[str, str], before: str = "", namespace: str = "default", **more: Json
    ) -> None:
        """As under a kubelet, the pod runs before its status has an address."""
        super().create_pod(name, node, labels, before, namespace, **more)
        host, path = self.cluster.nodes[node], f"/api/v1/namespaces/{namespace}/pods/{name}"
        if "podIP" in (pod := self.cluster.get(path))["status"]:
            return
        address = add_sandbox(host, name, pod["metadata"]["uid"].replace("-", ""))
        isolated = ["nsenter", f"--net=/run/netns/{name}", "unshare", "--uts", "--mount", "--pid", "--kill-child"]
        script = f"hostname {name}; mount -t tmpfs tmpfs /tmp; ip link set lo up\n{before}\n{SERVER}"
        host.start(name, *isolated, "--mount-proc", "env", f"HOSTNAME={name}", "busybox", "sh", "-c", script)
        status = {"phase": "Running", "conditions": READY, "podIP": address, "hostIP": address_of(node)}
        self.cluster.set_status(path, status)

    def await_pod(self, name: str, namespace: str = "default") -> Pod:
        pod = self.cluster.get(f"/api/v1/namespaces/{namespace}/pods/{name}")
        node = self.cluster.nodes[pod["spec"]["nodeName"]]
        network = Path(f"/proc/{node.pid}/root/run/netns/{name}")
        eventually(f"pod {name} to listen", lambda: connect(network, "127.0.0.1", 80, timeout=2)).close()
        return Pod(name, node.name, pod["status"]["podIP"], network)


def add_sandbox(node: Host, name: str, identifier: str) -> str:
    """Makes a network namespace, and has the node's first CNI plugin connect it. Returns its address."""
    network = json.loads((node.directory / "cni/10-pods.conflist").read_text())
    plugin = network.pop("plugins")[0]
    script = f"""ip netns add {name}
        export CNI_COMMAND=ADD CNI_CONTAINERID={identifier} CNI_NETNS=/run/netns/{name} CNI_IFNAME=eth0
        CNI_PATH=/usr/lib/cni /usr/lib/cni/{plugin["type"]}"""
    result = json.loads(run(*node.command("sh", "-ec", script), stdin=json.dumps(network | plugin)))
    return str(result["ips"][0]["address"]).partition("/")[0]
