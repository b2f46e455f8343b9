"""Installs the real image with Helm in clusters of upstream's programs, and checks what a user of the chart expects.

Needs root. The clusters are made of namespaces that have no way out; nothing of them outlasts this program.

The clusters run Kubernetes from conda-forge with Debian's containerd, and have been tried only on cgroup v1. Their
nodes cannot write the machine's sysctls. The package `networks` imitates other pod networks, such as flannel's VXLAN.
"""

import argparse
import contextlib
import functools
import tempfile
import time
from collections.abc import Callable
from pathlib import Path

import bgp
import checks
import gateway_clients
import matrix
import mesh_peers
import rights
import uninstallation
from handover import ipv6_network, open_connections
from harness.programs import prepare_process
from harness.upstream_cluster import Settings, UpstreamCluster
from harness.waiting import eventually, expect
from networks.flannel import FlannelVxlan
from release import CHART, Release, build_image, package
from sharing import shared_address
from steps import step


def beside_a_pod_network(release: Release) -> None:
    """Two nodes with flannel's VXLAN."""
    release.cluster.add_nodes(2)
    FlannelVxlan(release.cluster).start()
    eventually("the nodes to be ready", release.cluster.expect_nodes_ready)
    step(Release.install, release)
    for check in (checks.controllers_apart, checks.pod_network, checks.ingress, checks.egress):
        step(check, release)
    for check in (gateway_clients.post_start_hooks, checks.gateway):
        step(check, release)
    step(bgp.advertised, release)
    step(gateway_clients.default_route, release)
    step(checks.controllers_restart, release)
    step(shared_address, release)
    step(checks.upgrade, release, "policy.enabled=true")
    step(checks.policy, release)
    step(checks.doctor, release)
    step(checks.node_return, release, step(checks.node_death, release))
    step(checks.uninstall, release)
    step(bgp.withdrawn, release)


def as_the_pod_network(release: Release) -> None:
    """As after `kubeadm init`: the mesh is installed and upgraded on one node, and then a second one joins."""
    release.cluster.add_nodes(1)
    notes = step(Release.install, release, "mesh.enabled=true")
    expect("gets one controller" in notes and "NetworkPolicies are enforced" in notes, notes)
    step(Release.upgrade, release)
    release.cluster.add_nodes(1)
    # The first upgrade adds the second controller, and the next one finds no free port for a third.
    for check in (Release.upgrade, Release.upgrade, checks.controllers_apart, checks.pod_network, checks.ingress):
        step(check, release)
    step(rights.nodes, release)
    step(mesh_peers.laptop, release)
    step(checks.doctor, release)
    step(open_connections, release)
    step(uninstallation.refused, release)
    step(checks.uninstall, release)


def one_node(release: Release) -> None:
    """Upgrade, uninstallation, a new installation and eBPF routing on one node."""
    release.cluster.add_nodes(1)
    step(Release.install, release)
    for check in (checks.pod_network, checks.ingress, checks.upgrade, checks.uninstall, checks.reinstall):
        step(check, release)
    step(gateway_clients.ebpf_routing, release)
    step(checks.cleanup_by_hand, release)


def three_nodes_in_a_mesh(release: Release) -> None:
    """All parts together, with kube-proxy's iptables mode."""
    release.cluster.add_nodes(3)
    step(Release.install, release, "mesh.enabled=true")
    for check in (checks.pod_network, checks.ingress, checks.egress, checks.gateway, checks.policy):
        step(check, release)
    step(checks.node_return, release, step(checks.node_death, release))
    step(checks.uninstall, release)


def dual_stack(release: Release) -> None:
    """Open connections of both families outlive the moves of their VIPs."""
    release.cluster.add_nodes(2)
    step(Release.install, release, "mesh.enabled=true")
    for check in (checks.pod_network, Release.configure_vips, ipv6_network):
        step(check, release)
    for family in ("IPv6", "IPv4"):
        step(open_connections, release, family)
    step(checks.uninstall, release)


def a_lost_node(release: Release) -> None:
    """The controller of a lost node is replaced, and its replacement does not join the other one."""
    release.cluster.add_nodes(2)
    step(Release.install, release)
    for check in (checks.pod_network, checks.ingress):
        step(check, release)
    victim = step(checks.node_death, release)
    eventually("a replacement that waits", lambda: expect("" in release.controllers().values(), release.controllers()))
    step(checks.node_return, release, victim)
    release.await_rollout()
    step(checks.controllers_apart, release)


def packaged(release: Release) -> None:
    """The image and the chart of `make dist`. The image's tag is the chart's default."""
    release.cluster.add_nodes(1)
    step(Release.install, release, "image.tag=")
    for check in (checks.pod_network, checks.ingress, checks.uninstall):
        step(check, release)


def readme(release: Release) -> None:
    """The README's commands, with the image of `make dist`."""
    release.cluster.add_nodes(1)
    for check in (checks.pod_network, checks.readme, checks.doctor):
        step(check, release)


Scenario = Callable[[Release], None]
SCENARIOS: dict[Scenario, Settings] = {
    beside_a_pod_network: Settings(pod_network=False),
    as_the_pod_network: Settings(pod_network=False),
    readme: Settings(),
}
LONG_SCENARIOS: dict[Scenario, Settings] = {
    one_node: Settings(),
    three_nodes_in_a_mesh: Settings(pod_network=False, proxy_mode="iptables"),
    dual_stack: Settings(pod_network=False, dual_stack=True),
    a_lost_node: Settings(node_grace_period="50s"),
    packaged: Settings(),
    matrix.k3s_with_tailscale: Settings(pod_network=False, proxy_mode="iptables"),
    matrix.flannel_after_the_chart: Settings(pod_network=False),
    matrix.calico_vxlan: Settings(pod_network=False, proxy_mode="iptables"),
}


def play(scenario: Scenario, settings: Settings, image: Path, chart: Path) -> None:
    print(f"{scenario.__name__}: {scenario.__doc__}", flush=True)
    started = time.monotonic()
    with tempfile.TemporaryDirectory(dir=image.parent) as directory, contextlib.ExitStack() as cleanup:
        cluster = UpstreamCluster(settings, image, Path(directory), cleanup)
        try:
            scenario(Release(cluster, chart))
        except Exception:
            cluster.describe()
            raise
    print(f"  passed in {time.monotonic() - started:.0f} s", flush=True)


def main() -> None:
    everything = {scenario.__name__: (scenario, how) for scenario, how in (SCENARIOS | LONG_SCENARIOS).items()}
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("binary", type=Path, help="litek8s")
    parser.add_argument("--long", action="store_true", help="also the scenarios that take long")
    parser.add_argument("--only", choices=everything, help="one scenario")
    arguments = parser.parse_args()
    prepare_process()
    usual = [scenario.__name__ for scenario in SCENARIOS]
    # /tmp may be a tmpfs, which is no place for images.
    with tempfile.TemporaryDirectory(prefix="litek8s-upstream-", dir="/var/tmp") as directory:
        binary = arguments.binary.resolve()
        image = functools.cache(lambda: build_image(binary, Path(directory)))
        dist = functools.cache(lambda: package(binary, Path(directory, "dist")))
        for name in [arguments.only] if arguments.only else everything if arguments.long else usual:
            files = dist() if everything[name][0] in (packaged, readme) else (image(), CHART)
            play(*everything[name], *files)


if __name__ == "__main__":
    main()
