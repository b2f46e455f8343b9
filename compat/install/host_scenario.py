"""What every host goes through: installation, a pod behind a VIP with DNS and a policy, a power cut, and removal.

A pod must answer at a VIP, a LoadBalancer port and a hostPort, and a NetworkPolicy must close its second port. That is
checked after the installation, a reload of the other programs, and a power cut. After `litek8s uninstall`, the host
must be as it was. Unlike a new machine, the hosts have longer start timeouts, and arm64 has crun from the start.

A new host needs a line in scripts/vm-root.sh and a class in host_kinds.py.
"""

import ipaddress
import json
import re
import shlex
from collections.abc import Callable
from pathlib import Path
from string import Template

from lan import ROUTER, ROUTER_NAME, Lan
from scenario import KUBECONFIG, expect, state
from virtual_machine import HERE, TIMEOUT, Host, Machine

IMAGE = "localhost/busybox:host"
# Lines of state.sh that stay: the log of the runtime's package, and the kernel's routes while it forwards IPv6.
REMAINS = r"^file: /var/log/dpkg.log$|^route: anycast "
VIP_NETWORK = """
apiVersion: netwrangler.dev/v1
kind: VipNetwork
metadata: {{name: ipv{network.version}}}
spec: {{interface: eth0, networkCIDR: "{network}", gatewayIP: "{network[1]}"}}
"""
POLICY = """
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata: {name: web}
spec: {podSelector: {matchLabels: {app: web}}, ingress: [{ports: [{port: 80}]}]}
"""


def url(address: str, port: int = 80) -> str:
    return f"http://[{address}]:{port}" if ":" in address else f"http://{address}:{port}"


def in_pod(pod: str, script: str) -> str:
    return f"kubectl exec {pod} -- sh -exc {shlex.quote(script)}"


class HostScenario:
    """Each machine has the files of a release in /root/dist, and the image in /root/image.tar."""

    # By the systems of scripts/vm-root.sh. The first is the server, and the last is the host that is tested.
    hosts: tuple[tuple[str, Host], ...]
    # A pattern for the architecture, kernel and runtime in its Node.
    node_info: str
    server_flags = ""
    has_apparmor = False
    # Commands with which an administrator reloads the host's other programs.
    reloads: tuple[str, ...] = ()
    # A pattern for the lines of state.sh that those programs change by themselves.
    volatile = r"\0"

    def __init__(self, lan: Lan, directory: Path) -> None:
        self.lan, self.kubeconfig = lan, directory / "kubeconfig"
        lan.environment |= {"HOME": str(directory), "KUBECONFIG": str(self.kubeconfig)}
        self.machines = [Machine(directory, host) for _, host in self.hosts]
        self.server, self.node, ipv6 = self.machines[0], self.machines[-1], self.hosts[-1][1].ipv6_address
        self.addresses = [self.node.address, *([ipv6] if ipv6 else [])]
        self.networks = [ipaddress.ip_network((one, 64 if ":" in one else 24), strict=False) for one in self.addresses]
        self.vips = [str(network[50]) for network in self.networks]
        self.before: set[str] = set()

    def steps(self) -> list[Callable[[], None]]:
        return [
            self.set_up_the_host,
            self.install,
            self.run_a_pod_behind_a_vip,
            self.inspect_the_pod,
            self.apply_a_policy,
            self.reload,
            self.cut_the_power,
            self.uninstall,
            self.compare_with_before,
        ]

    def set_up_the_host(self) -> None:
        """Does what its owner has done before hearing of litek8s."""

    def expect_host(self) -> None:
        """The host's other programs do their work."""

    def closed_urls(self) -> list[str]:
        """What of the cluster a neighbour must not reach."""
        return [url(vip, 81) for vip in self.vips]

    def state(self) -> set[str]:
        rules = {f"nft: {line.strip()}" for line in self.node.run("nft --stateless list ruleset").splitlines()}
        return {line for line in state(self.node) | rules if not re.search(f"{REMAINS}|{self.volatile}", line)}

    def apply(self, objects: str) -> None:
        self.lan.eventually(f"kubectl apply --validate=false -f - <<<{shlex.quote(objects)}")

    def await_page(self, address: str, text: str) -> None:
        self.lan.eventually(f"curl -fsS -m 10 {address} | grep -x {text}")

    def expect_closed(self, urls: list[str]) -> None:
        answers = self.lan.run(f"curl -s -m 5 --parallel --parallel-immediate {shlex.join(urls)} || true")
        expect(not answers, f"none of {urls} to answer, but got {answers}")

    def await_traffic(self) -> None:
        for vip, address in zip(self.vips, self.addresses, strict=True):
            for page in (url(vip), url(address, 8080), url(address, 8081)):
                self.await_page(page, "web")
        services = "; ".join(f"timeout 30 wget -qO- {url(address)} | grep web" for address in self.cluster_ips)
        outside = "; ".join(f"timeout 30 wget -qO- {url(str(network[1]))} | grep router" for network in self.networks)
        names = (
            f"nslookup -type=a web.default.svc.cluster.local | grep -w {self.cluster_ips[0]}\n"
            f"nslookup -type=a {ROUTER_NAME} | grep -w {ROUTER.address}"
        )
        self.lan.eventually(in_pod("web", f"{names}; {services}; {outside}"))
        self.lan.eventually(in_pod("client", services))

    def expect_only_allowed_traffic(self) -> None:
        self.await_traffic()
        self.expect_closed(self.closed_urls())
        denied = (f"if timeout 5 wget -qO- {url(address, 81)}; then exit 1; fi" for address in self.cluster_ips)
        self.lan.run(in_pod("client", "; ".join(denied)))
        # However old it is, the host's nft can read our tables.
        self.node.run("nft list ruleset >/dev/null; nft --json list ruleset >/dev/null")
        self.expect_host()

    def install(self) -> None:
        self.expect_host()
        self.before = self.state()
        flags, server = f"--timeout {TIMEOUT} {self.server_flags}", f"https://{self.server.address}:6443"
        if len(self.networks) > 1:
            flags += " --cluster-cidr 10.42.0.0/16,fd00:42::/56 --service-cidr 10.43.0.0/16,fd00:43::/112"
        print(self.server.run(f"sh dist/install.sh server {flags}"))
        if self.node is not self.server:
            token = self.server.run("cat /var/lib/litek8s/agent-token")
            print(self.node.run(f"sh dist/install.sh agent --timeout {TIMEOUT} --server {server} --token {token}"))
        self.kubeconfig.write_text(re.sub(r"https://[\w.]+:6443", server, self.server.run(f"cat {KUBECONFIG}")))
        self.lan.eventually(f"kubectl wait --for=condition=Ready node/{self.node.name}")
        fields = "{..nodeInfo.architecture} {..kernelVersion} {..containerRuntimeVersion}"
        print(info := self.lan.run(f"kubectl get node {self.node.name} -o jsonpath='{fields}'"))
        expect(re.match(self.node_info, info), f"a node with {self.node_info}")

    def run_a_pod_behind_a_vip(self) -> None:
        for machine in self.machines:
            machine.run("litek8s image import /root/image.tar")
        workload = Template((HERE / "host_workload.yaml").read_text()).substitute(
            image=IMAGE, node=self.node.name, server=self.server.name, vips=json.dumps(self.vips)
        )
        self.apply("---".join([workload, *(VIP_NETWORK.format(network=network) for network in self.networks)]))
        self.cluster_ips = self.lan.run("kubectl get service web -o jsonpath={.spec.clusterIPs[*]}").split()
        expect(len(self.cluster_ips) == len(self.networks), "a cluster IP of each family")
        self.await_traffic()

    def inspect_the_pod(self) -> None:
        self.lan.run("kubectl logs web | grep serving")
        self.lan.run(in_pod("web", f"grep Seccomp:.2 /proc/1/status; grep -x {32 << 20} /sys/fs/cgroup/memory.max"))
        if self.has_apparmor:
            self.lan.run(in_pod("web", "grep 'litek8s-default (enforce)' /proc/1/attr/current"))
        print(self.lan.eventually(f"kubectl top pod web; kubectl top node {self.node.name}"))
        # Its exit status is 0 also when it could not check something.
        print(self.server.eventually(f"KUBECONFIG={KUBECONFIG} litek8s doctor | tee said; ! grep -q '^?' said"))

    def apply_a_policy(self) -> None:
        for vip, address in zip(self.vips, self.cluster_ips, strict=True):
            self.await_page(url(vip, 81), "web")
            self.lan.eventually(in_pod("client", f"timeout 30 wget -qO- {url(address, 81)}"))
        self.apply(POLICY)
        self.lan.eventually("kubectl wait --for=condition=Enforced networkpolicystatus/web")
        self.expect_only_allowed_traffic()

    def reload(self) -> None:
        for command in self.reloads:
            print(f"{self.node.name}# {command}\n{self.node.run(command)}".strip())
            self.expect_only_allowed_traffic()
        restarts = self.lan.run("kubectl get pods -o jsonpath={..restartCount}")
        expect(restarts == "0 0", f"no container to have restarted, but: {restarts}")

    def cut_the_power(self) -> None:
        self.lan.run(in_pod("web", "echo kept | dd of=/pages/note conv=fsync"))
        self.node.cut_power()
        self.node.await_boot()
        self.await_page(f"{url(self.vips[0])}/note", "kept")
        self.node.run("systemctl is-system-running --wait || { systemctl --failed; false; }")
        self.expect_only_allowed_traffic()
        self.inspect_the_pod()

    def uninstall(self) -> None:
        print(self.node.run("litek8s uninstall --delete-data --delete-volumes"))
        # The runtime that install.sh has brought is the owner's to remove.
        self.node.run(
            "find /var/cache/apt/archives -name '*.deb' -printf '%f\\n' | cut -d_ -f1 | xargs -r dpkg --purge"
        )
        self.expect_host()

    def compare_with_before(self) -> None:
        # The kernel removes namespaces, and systemd empty cgroups, in the background.
        for _ in range(3):
            if not (changed := self.state() ^ self.before):
                return
        lines = (f"{'-' if line in self.before else '+'} {line}" for line in sorted(changed))
        raise RuntimeError(f"expected {self.node.name} as before, but:\n" + "\n".join(lines))
