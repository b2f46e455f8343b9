"""A laptop in the chart's mesh, beside kube-proxy and the pod networks of kube-controller-manager."""

from checks import KUBELET_PORT, web_pods
from harness.programs import ROOT, run
from harness.traffic import await_answer, expect_closed
from harness.upstream_cluster import PODS
from harness.waiting import eventually, expect
from release import Release


def laptop(release: Release) -> None:
    """Pods see its own address, also through a Service. It reaches no node, and nothing once it is removed."""
    cluster, pods = release.cluster, web_pods(release)
    client = cluster.client
    kubectl = ["kubectl", f"--kubeconfig={cluster.kubeconfig}", f"--cache-dir={cluster.directory}/cache"]
    run(*kubectl, "label", "node", "node-1", "litek8s.dev/relay=true")
    release.expose("for-peers", "web", {"type": "ClusterIP"})
    service = cluster.get("/api/v1/namespaces/default/services/for-peers")["spec"]["clusterIP"]
    configuration = eventually("a peer", lambda: release.litek8s("peer", "add", "laptop", f"--cluster-cidr={PODS}"))
    (address,) = cluster.get("/apis/litek8s.dev/v1/meshpeers/laptop")["status"]["addresses"]
    client.start("laptop", ROOT / "compat/laptop.sh", configuration)
    eventually("wg-quick", lambda: expect(PODS in client.shell("ip route"), "no route"))
    for target in [pod.address for pod in pods] + [service] * 8:
        await_answer(client.network, target, address, path="/cgi-bin/client")
    expect_closed(client.network, f"{pods[-1].address.rpartition('.')[0]}.1", KUBELET_PORT)
    release.litek8s("peer", "remove", "laptop")
    expect_closed(client.network, service)
    client.shell("ip link delete wg0")
    release.expect_no_trouble()
