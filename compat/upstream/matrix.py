"""One list of checks beside each pod network, kube-proxy mode and `rp_filter`, on two nodes with IPv4.

The programs in `networks/` are imitations. They follow flanneld 0.20.2, Calico 3.25.2 and the source code of ServiceLB
and of Tailscale 1.103. Once every feature works, those programs recreate their interfaces, routes and rules. Then all
traffic must flow again, none may have leaked past a gateway or a required VIP, and the other programs' state must be
unchanged. `make test-upstream SCENARIO=NAME` runs one scenario, and `scripts/upstream.sh vm` the one with IPVS.
"""

import bgp
import checks
import coexistence
import gateway_clients
from harness.traffic import await_answer
from harness.upstream_cluster import UpstreamCluster
from networks.calico import CalicoIpip, CalicoVxlan
from networks.flannel import FlannelHostGw, FlannelVxlan
from networks.program import Program
from networks.service_lb import install_service_lb, service_lb_answers
from networks.tailscale import Tailscale, tailnet_address
from release import Release
from steps import step

FEATURES = (checks.ingress, checks.lan, checks.egress, checks.gateway, bgp.advertised, gateway_clients.default_route)


def add_nodes(cluster: UpstreamCluster, rp_filter: int) -> None:
    cluster.add_nodes(2)
    for node in cluster.nodes.values():
        node.shell(f"for file in /proc/sys/net/ipv4/conf/*/rp_filter; do echo {rp_filter} >$file; done")


def start(cluster: UpstreamCluster, *kinds: type[Program]) -> list[Program]:
    programs = [kind(cluster) for kind in kinds]
    for program in programs:
        program.start()
    return programs


def all_checks(release: Release, programs: list[Program]) -> coexistence.State:
    """Installs the chart, unless it is there. Returns the state of the other programs."""
    step(checks.pod_network, release)
    before = coexistence.foreign_state(release.cluster)
    step(Release.await_rollout if release.is_installed else type(release).install, release)
    for check in FEATURES:
        step(check, release)
    confined = step(coexistence.confine, release)
    step(coexistence.all_traffic, release, confined)
    step(coexistence.unchanged, release, before)
    step(coexistence.reinstallation, release, programs, confined)
    step(checks.doctor, release)
    step(coexistence.unchanged, release, before)
    return before


def uninstall(release: Release, before: coexistence.State) -> None:
    for check in (checks.uninstall, bgp.withdrawn, checks.pod_network):
        step(check, release)
    step(coexistence.unchanged, release, before)


def tailnet_answers(release: Release) -> None:
    """A NodePort answers at a node's address in the tailnet, from the pods of all nodes."""
    client, server = release.cluster.nodes.values()
    release.expose("tailnet", "web", {"type": "NodePort", "ports": [{"port": 80, "nodePort": 30052}]})
    for pod in checks.web_pods(release):
        await_answer(client.network, tailnet_address(server), pod.name, port=30052)


def k3s_with_tailscale(release: Release) -> None:
    """flannel's VXLAN, kube-proxy's iptables mode, ServiceLB, Tailscale, and systemd's rp_filter=2."""
    add_nodes(release.cluster, rp_filter=2)
    programs = start(release.cluster, FlannelVxlan, Tailscale)
    step(install_service_lb, release)
    before = all_checks(release, programs)
    step(service_lb_answers, release)
    step(tailnet_answers, release)
    uninstall(release, before)
    step(service_lb_answers, release)


def flannel_after_the_chart(release: Release) -> None:
    """flannel's host-gw and Tailscale come when the agents run. kube-proxy's nftables mode, and rp_filter=1."""
    add_nodes(release.cluster, rp_filter=1)
    step(Release.install_without_pod_network, release)
    uninstall(release, all_checks(release, start(release.cluster, FlannelHostGw, Tailscale)))


def calico_vxlan(release: Release) -> None:
    """Calico's VXLAN, kube-proxy's iptables mode, and rp_filter=1 without src_valid_mark."""
    add_nodes(release.cluster, rp_filter=1)
    uninstall(release, all_checks(release, start(release.cluster, CalicoVxlan)))


def calico_ipip_with_ipvs(release: Release) -> None:
    """Calico's IPIP, kube-proxy's IPVS mode without strictARP, and rp_filter=2."""
    add_nodes(release.cluster, rp_filter=2)
    before = all_checks(release, start(release.cluster, CalicoIpip))
    release.uninstall()
    for check in (checks.nothing_left, checks.pod_network):
        step(check, release)
    step(coexistence.unchanged, release, before)
