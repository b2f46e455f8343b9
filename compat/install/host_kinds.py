"""The hosts that installations are tested on: what runs on each before litek8s, and has to go on working."""

from host_scenario import IMAGE, HostScenario, in_pod, url
from lan import ROUTER
from scenario import expect, write
from virtual_machine import TIMEOUT, Host

IPV4_HOST = Host("home-a", "192.168.1.11")
DUAL_STACK_HOST = Host("home-a", "192.168.1.11", "fd00:1::11")
PRIVATE_UNIT = "[Service]\nExecStart=/boot/busybox httpd -f -p 9000 -h /etc\n[Install]\nWantedBy=multi-user.target\n"
# What `firewall-cmd --reload` calls. That gives up after 25 s.
RELOAD_FIREWALLD = (
    f"busctl --timeout={TIMEOUT} call org.fedoraproject.FirewallD1 /org/fedoraproject/FirewallD1"
    " org.fedoraproject.FirewallD1 reload"
)
NFTABLES_CONF = """flush ruleset
table inet filter {
    chain input {
        type filter hook input priority 0; policy drop;
        ct state established,related accept
        iif lo accept
        icmpv6 type { nd-neighbor-solicit, nd-neighbor-advert } accept
    }
    chain forward { type filter hook forward priority 0; policy drop; }
}
"""


class WithFirewall(HostScenario):
    """Its firewall keeps neighbours from a program of the machine, and from the pods' own addresses."""

    def set_up_the_host(self) -> None:
        write(self.node, "/etc/systemd/system/private.service", PRIVATE_UNIT)
        self.node.run("systemctl enable --now private")
        for pods, address in zip(("10.42.0.0/16", "fd00:42::/56"), self.addresses, strict=False):
            self.lan.run(f"ip route add {pods} via {address}")

    def expect_host(self) -> None:
        pages = [f"{url(address, 9000)}/hostname" for address in self.addresses]
        self.node.eventually(f"/boot/busybox wget -qO- {' '.join(pages)}")
        self.expect_closed(pages)

    def closed_urls(self) -> list[str]:
        pod = self.lan.run("kubectl get pod web -o jsonpath={.status.podIPs[*].ip}").split()
        return [*super().closed_urls(), *map(url, pod), *(url(vip, 9000) for vip in self.vips)]


class Debian11(WithFirewall):
    hosts = (("debian-11", DUAL_STACK_HOST),)
    node_info = r"amd64 5\.10\.\S+ crun://0\.17"
    server_flags = "--open-port 6443/tcp"
    has_apparmor = True
    reloads = ("systemctl reload nftables apparmor; systemctl restart systemd-networkd",)

    def set_up_the_host(self) -> None:
        super().set_up_the_host()
        write(self.node, "/etc/nftables.conf", NFTABLES_CONF)
        self.node.run("systemctl enable --now nftables")


class Docker(WithFirewall):
    hosts = (("docker", DUAL_STACK_HOST),)
    node_info = r"amd64 6\.12\.\S+ runc:"
    server_flags = "--open-port 6443/tcp"
    has_apparmor = True
    reloads = ("ufw reload; systemctl reload apparmor", "systemctl restart docker systemd-networkd")
    volatile = r"^(file|mount): /(var/lib|run)/(docker|containerd)/|^(link|address|route): .*\b(veth|docker0)"

    def set_up_the_host(self) -> None:
        super().set_up_the_host()
        # ufw completes its files for IPv6 at its first start, and loads that at the next.
        # dockerd ends after the containers' stop timeout. One that it has not removed by then fails to start again.
        self.node.run(
            "ufw --force enable; ufw reload; docker load --input image.tar\n"
            "docker run --detach --name theirs --hostname theirs --restart always --stop-signal KILL"
            f" --stop-timeout {TIMEOUT} --publish 8088:80 {IMAGE} httpd -f -h /etc"
        )

    def expect_host(self) -> None:
        super().expect_host()
        self.await_page(f"{url(self.node.address, 8088)}/hostname", "theirs")
        self.node.eventually(f"docker exec theirs timeout 30 wget -qO- {url(ROUTER.address)}")


class Firewalld(WithFirewall):
    hosts = (("firewalld", IPV4_HOST),)
    node_info = r"amd64 6\.12\.\S+ crun:"
    # The last one takes every address and route from the interface.
    reloads = (RELOAD_FIREWALLD, "systemctl restart firewalld NetworkManager", "nmcli connection up eth0")
    volatile = "^file: /var/lib/NetworkManager/"

    def set_up_the_host(self) -> None:
        super().set_up_the_host()
        self.node.eventually("firewall-cmd --permanent --add-port=6443/tcp; firewall-cmd --add-port=6443/tcp")

    def expect_host(self) -> None:
        super().expect_host()
        devices = self.node.run("nmcli --terse --fields DEVICE,STATE device").splitlines()
        managed = [device for device in devices if not device.endswith(":unmanaged") and not device.startswith("lo:")]
        expect(managed == ["eth0:connected"], f"NetworkManager to manage only eth0, not {managed}")

    def uninstall(self) -> None:
        """firewalld keeps rules of a zone without interfaces until it is reloaded, which is left to its owner."""
        super().uninstall()
        zones = self.node.eventually("firewall-cmd --get-active-zones")
        expect("litek8s" not in zones, f"no interface of ours in {zones}")
        self.node.run(RELOAD_FIREWALLD)


class Arm64(HostScenario):
    hosts = (("debian-12", Host("cloud", "192.168.1.2")), ("arm64", Host("pi", "192.168.1.11", memory_mib=1024)))
    node_info = r"arm64 \S+-16k crun:"

    def inspect_the_pod(self) -> None:
        super().inspect_the_pod()
        self.lan.run(in_pod("web", "grep 'KernelPageSize: *16 kB' /proc/1/smaps; dd if=/bin/busybox of=/pages/large"))
        for machine in self.machines:
            machine.run("grep DEVTYPE=wireguard /sys/class/net/litek8s-wg/uevent")
        counter = "cat /sys/class/net/litek8s-wg/statistics/tx_bytes"
        before, size = int(self.node.run(counter)), int(self.node.run("wc -c </boot/busybox"))
        received = int(self.lan.run(in_pod("client", f"wget -qO- {url(self.cluster_ips[0])}/large | wc -c")))
        expect(received == size <= int(self.node.run(counter)) - before, "the whole file, through WireGuard")


KINDS: dict[str, type[HostScenario]] = {"debian-11": Debian11, "docker": Docker, "firewalld": Firewalld, "arm64": Arm64}
