"""The chart in a cluster, handled as in docs/install/chart.md, and the workloads that the checks use."""

import os
import sys
from dataclasses import dataclass
from pathlib import Path

from harness.client import Json, condition
from harness.objects import busybox
from harness.processes import pod_network
from harness.programs import ROOT, run
from harness.upstream_cluster import PODS, SERVICES, UpstreamCluster
from harness.waiting import TIMEOUT, eventually, expect

CHART = ROOT / "charts/litek8s"
IMAGE = "localhost/litek8s:test"
VIPS = "/apis/netwrangler.dev/v1"
APPS = "/apis/apps/v1/namespaces/vips"
# OwnerReferencesPermissionEnforcement learns of new kinds every 30 s, and until then refuses them as owners.
UNKNOWN_OWNER = "is forbidden: cannot set blockOwnerDeletion in this case because cannot find RESTMapping"
# Answers / with the pod's name, /large with LARGE_FILE, and /cgi-bin/client with the client's address.
SERVER = r"""mkdir -p /tmp/www/cgi-bin; cd /tmp/www; hostname >index.html; seq 0 9999 >large
printf '#!/bin/sh\nprintf "Content-Type: text/plain\\r\\n\\r\\n$REMOTE_ADDR"' >cgi-bin/client; chmod +x cgi-bin/client
trap exit TERM; httpd -f -p 0.0.0.0:80 & wait"""
LARGE_FILE = "\n".join(map(str, range(10_000)))


def build_image(binary: Path, directory: Path) -> Path:
    """The archive of what scripts/image.sh builds. Debug information would be most of it."""
    stripped, archive = directory / "litek8s", directory / "image.tar"
    run("strip", "-o", stripped, binary)
    builder = ["buildah", f"--root={directory}/root", f"--runroot={directory}/run", "--storage-driver=vfs"]
    run("env", f"LITEK8S_BIN={stripped}", f"IMAGE_BUILDER={' '.join(builder)}", ROOT / "scripts/image.sh", IMAGE)
    run(*builder, "push", IMAGE, f"docker-archive:{archive}:{IMAGE}")
    return archive


def package(binary: Path, directory: Path) -> tuple[Path, Path]:
    """The image and the chart as `make dist` writes them."""
    directory.mkdir()
    run("strip", "-o", directory / "litek8s", binary)
    run(sys.executable, ROOT / "scripts/dist.py", "--only=image", "--only=chart", directory, directory / "litek8s")
    return next(directory.glob("*.tar")), next(directory.glob("*.tgz"))


@dataclass(frozen=True)
class Pod:
    name: str
    node: str
    address: str
    network: Path


class Release:
    """The release `suite` in the namespace `vips`."""

    def __init__(self, cluster: UpstreamCluster, chart: Path = CHART) -> None:
        self.cluster, self.chart, self.upgrades = cluster, chart, 0
        self.is_installed, self.is_default_load_balancer = False, True

    def _environment(self) -> list[str]:
        return ["env", "-i", f"PATH={os.environ['PATH']}", f"HOME={self.cluster.directory}"]

    def helm(self, *arguments: str | Path) -> str:
        options = ["--namespace=vips", f"--kubeconfig={self.cluster.kubeconfig}", f"--timeout={TIMEOUT}s"]
        return run(*self._environment(), "helm", *arguments, *options)

    def litek8s(self, *arguments: str) -> str:
        """Runs the binary as an administrator does."""
        binary = self.cluster.image.with_name("litek8s")
        return run(*self._environment(), f"KUBECONFIG={self.cluster.kubeconfig}", binary, *arguments)

    def install(self, *values: str) -> str:
        notes = self._install(*values)
        self.await_rollout()
        return notes

    def install_without_pod_network(self) -> None:
        """Returns when the agents run. The controllers cannot yet."""
        self._install()

        def running() -> None:
            pods = self.cluster.items("/api/v1/namespaces/vips/pods?fieldSelector=status.phase=Running")
            expect({pod["spec"]["nodeName"] for pod in pods} == self.cluster.nodes.keys(), f"{len(pods)} pods run")

        eventually("an agent on each node", running)

    def _install(self, *values: str) -> str:
        self.cluster.apply("v1/Namespace", "vips", {}, labels={"pod-security.kubernetes.io/enforce": "privileged"})
        repository, _, tag = IMAGE.partition(":")
        settings = ",".join([f"image.repository={repository}", f"image.tag={tag}", *values])
        self.is_installed = True
        return self.helm("install", "suite", self.chart, f"--set={settings}")

    def uninstall(self) -> None:
        self.helm("uninstall", "suite")
        self.is_installed = False

    def upgrade(self, *values: str) -> None:
        """Replaces every pod."""
        self.upgrades += 1
        labels = [f"{part}.podLabels.upgrade=u{self.upgrades}" for part in ("agent", "controllers")]
        self.helm("upgrade", "suite", self.chart, "--reuse-values", f"--set={','.join([*labels, *values])}")
        self.await_rollout()

    def await_rollout(self) -> None:
        def finished() -> None:
            agents = self.cluster.get(f"{APPS}/daemonsets/suite-litek8s-agent")
            controllers = self.cluster.get(f"{APPS}/deployments/suite-litek8s-controllers")
            for workload, wanted, counts in [
                (agents, len(self.cluster.nodes), ["updatedNumberScheduled", "numberAvailable"]),
                (controllers, controllers["spec"]["replicas"], ["replicas", "updatedReplicas", "availableReplicas"]),
            ]:
                status = workload["status"]
                expect(status["observedGeneration"] == workload["metadata"]["generation"], status)
                expect(all(status.get(count, 0) == wanted for count in counts), status)

        eventually("the rollout", finished)
        self.expect_no_trouble()

    def expect_no_trouble(self) -> None:
        """The chart grants all that the programs use, and none of them has crashed."""
        for name, log in self.cluster.container_logs("vips_*").items():
            for line in log.replace(UNKNOWN_OWNER, "").splitlines():
                expect(not any(word in line for word in ("forbidden", "not permitted", "panicked")), f"{name}: {line}")

    def controllers(self) -> dict[str, str]:
        """The node of each replica; empty for one that has none."""
        pods = self.cluster.items("/api/v1/namespaces/vips/pods?labelSelector=app.kubernetes.io/component=controllers")
        staying = (pod for pod in pods if "deletionTimestamp" not in pod["metadata"])
        return {pod["metadata"]["name"]: pod["spec"].get("nodeName", "") for pod in staying}

    def leader_node(self) -> str:
        lease = "/apis/coordination.k8s.io/v1/namespaces/vips/leases/netwrangler-controllers"

        def holder() -> str:
            # It begins with a host name: that of the pod, or on the host's network that of the node.
            host: str = self.cluster.get(lease)["spec"]["holderIdentity"].split("_")[0]
            return host if host in self.cluster.nodes else self.controllers()[host]

        return eventually("a leader", holder)

    def configure_vips(self) -> None:
        config = {"clusterCIDRs": [PODS, SERVICES], "defaultLoadBalancer": self.is_default_load_balancer}
        self.cluster.apply("netwrangler.dev/v1/VipConfig", "default", config)
        network = {"interface": "eth1", "networkCIDR": "203.0.113.0/24", "gatewayIP": "203.0.113.254"}
        network_lists: Json = {"pool": ["203.0.113.100-203.0.113.149"], "sourceCIDRs": ["0.0.0.0/0"]}
        # The checks ask for addresses outside the pool, which no other Service can have got by then.
        network_lists["poolOnly"] = False
        self.cluster.apply("netwrangler.dev/v1/VipNetwork", "public", {**network, **network_lists})

    def vips(self) -> dict[str, Json]:
        """The VipAddresses by their addresses."""
        return {one["spec"]["virtualCIDR"].split("/")[0]: one for one in self.cluster.items(f"{VIPS}/vipaddresses")}

    def create_pod(
        self, name: str, node: str, labels: dict[str, str], before: str = "", namespace: str = "default", **more: Json
    ) -> None:
        """A web server. It runs the shell command `before` first; `more` are fields of its container."""
        probe = {"tcpSocket": {"port": 80}, "periodSeconds": 1, "failureThreshold": 60}
        spec = busybox(["sh", "-c", f"{before}\n{SERVER}"], **{"readinessProbe": probe, **more})
        spec |= {"nodeName": node, "terminationGracePeriodSeconds": 1}
        self.cluster.apply("v1/Pod", name, spec, namespace=namespace, labels=labels)

    def create_gateway_pod(self, name: str, address: str) -> None:
        """A web server on node-1 that answers at an address behind the gateway."""
        self.create_pod(
            name,
            "node-1",
            {"app": name, "netwrangler.dev/gateway": "enabled"},
            before=f"ip address add {address}/32 dev lo",
            securityContext={"capabilities": {"add": ["NET_ADMIN"]}},
        )

    def await_pod(self, name: str, namespace: str = "default") -> Pod:
        def running() -> Pod:
            pod = self.cluster.get(f"/api/v1/namespaces/{namespace}/pods/{name}")
            expect(condition(pod, "Ready").get("status") == "True", pod["status"])
            return Pod(name, pod["spec"]["nodeName"], pod["status"]["podIP"], pod_network(pod["metadata"]["uid"]))

        return eventually(f"pod {name} to be ready", running)

    def expose(self, name: str, app: str, spec: Json = None, namespace: str = "default", **metadata: Json) -> None:
        """A Service, of type LoadBalancer unless `spec` says otherwise."""
        whole = {"type": "LoadBalancer", "selector": {"app": app}, "ports": [{"port": 80}], **(spec or {})}
        if whole["type"] == "LoadBalancer" and not self.is_default_load_balancer:
            whole["loadBalancerClass"] = "netwrangler.dev/vip"
        self.cluster.apply("v1/Service", name, whole, namespace=namespace, **metadata)

    def await_vips(self, name: str, namespace: str = "default") -> list[str]:
        """The addresses of a Service, once it says that all are in place."""

        def ready() -> list[str]:
            service = self.cluster.get(f"/api/v1/namespaces/{namespace}/services/{name}")
            expect(condition(service, "netwrangler.dev/VipsReady").get("status") == "True", service["status"])
            listed = service["spec"].get("externalIPs")
            return listed or [ingress["ip"] for ingress in service["status"]["loadBalancer"]["ingress"]]

        return eventually(f"the VIPs of Service {name}", ready)
