//! A node with its pods, and one host that stands for everything else, in namespaces of their own.
//!
//! ```text
//! outside 192.168.0.254 ── .1 node 10.42.0.1 ── routes or bridge ── pods 10.42.0.2 … 10.42.0.5
//! ```

use std::net::IpAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicU32, Ordering};
use std::time::{Duration, Instant};

use litek8s_kernel::{Netns, PodPort, Wiring};

use super::probe::Prober;
use crate::attachment::{Attachment, ports};
use crate::compile::{DropSites, compile};
use crate::dataplane::Dataplane;
use crate::fixtures::{PODS, attachment, ip};
use crate::view::{Flow, View};

/// The time limit for a packet that must come.
pub(super) const TIMEOUT: Duration = Duration::from_secs(20);
pub(super) const NODE: [&str; 2] = ["192.168.0.1", "fd68::1"];
pub(super) const GATEWAY_ENTRIES: &str =
    "for gateway in 10.42.0.1 fd42::1; do ip neigh replace $gateway lladdr 0a:58:0a:2a:00:01 dev eth0; done";

/// A namespace that is removed when this is dropped.
pub(super) struct Host(pub(super) Netns);

impl Host {
    fn new() -> Self {
        static NEXT: AtomicU32 = AtomicU32::new(0);
        let name = format!("lk-policy-{}-{}", std::process::id(), NEXT.fetch_add(1, Ordering::Relaxed));
        let host = Self(Netns::create(&name).expect("these tests make network namespaces: run them as root"));
        host.0.write_sysctl("net/ipv6/conf/default/accept_dad", "0").unwrap();
        for scope in ["all", "default"] {
            host.0.write_sysctl(&format!("net/ipv4/conf/{scope}/accept_redirects"), "0").unwrap();
            host.0.write_sysctl(&format!("net/ipv6/conf/{scope}/accept_redirects"), "0").unwrap();
            host.0.write_sysctl(&format!("net/ipv4/conf/{scope}/rp_filter"), "0").unwrap();
        }
        host.sh("ip link set lo up");
        host
    }

    pub(super) fn sh(&self, script: &str) -> String {
        let script = format!("PATH=$PATH:/usr/sbin:/sbin; {script}");
        let output = self.0.command("sh").unwrap().args(["-ec", &script]).output().unwrap();
        assert!(output.status.success(), "{script}: {output:?}");
        String::from_utf8(output.stdout).unwrap()
    }

    /// Waits until packets for `address` are delivered. Even without DAD, the kernel adds the local route of an IPv6
    /// address later, from a work queue.
    fn await_local(&self, address: &str) {
        let (family, deadline) = (if address.contains(':') { "-6" } else { "-4" }, Instant::now() + TIMEOUT);
        while self.sh(&format!("ip {family} route show table local {address}")).is_empty() {
            assert!(Instant::now() < deadline, "{address} gets no local route");
            std::thread::sleep(Duration::from_millis(10));
        }
    }

    /// Runs `work` inside the namespace. Its sockets stay there.
    pub(super) fn run<T: Send>(&self, work: impl FnOnce() -> std::io::Result<T> + Send) -> T {
        self.0.run(work).unwrap().unwrap()
    }
}

impl Drop for Host {
    fn drop(&mut self) {
        let _ = Netns::delete(self.0.name());
    }
}

pub(super) struct Network {
    pub(super) node: Host,
    pub(super) outside: Host,
    pods: [Host; PODS.len()],
    attachments: [Attachment; PODS.len()],
    pub(super) dataplane: Dataplane,
}

impl Network {
    /// With `br_netfilter`, which only matters there, all pods but one are on the bridge, as after an upgrade.
    pub(super) fn new(br_netfilter: bool) -> Self {
        Self::with_bridged(if br_netfilter { &[2, 3, 4] } else { &[] }, br_netfilter)
    }

    /// The other pods have their own routes, and all are guarded. `br_netfilter` says whether bridged packets pass the
    /// hooks of IP, where the kernel has that module.
    pub(super) fn with_bridged(bridged: &[u8], br_netfilter: bool) -> Self {
        let (node, outside) = (Host::new(), Host::new());
        node.0.write_sysctl("net/ipv4/ip_forward", "1").unwrap();
        node.0.write_sysctl("net/ipv6/conf/all/forwarding", "1").unwrap();
        node.sh(&format!(
            "ip link add litek8s0 address 0a:58:0a:2a:00:01 up type bridge
             ip addr add 10.42.0.1/24 dev litek8s0; ip addr add fd42::1/64 dev litek8s0
             ip link add uplink up type veth peer name eth0 netns {}
             ip addr add 192.168.0.1 peer 192.168.0.254 dev uplink; ip addr add fd68::1/128 dev uplink
             ip route add default via 192.168.0.254; ip -6 route add default via fe80::fe dev uplink
             ip addr add fe80::1/64 dev uplink",
            outside.0.name()
        ));
        for family in ["iptables", "ip6tables"] {
            let _ = node.0.write_sysctl(
                &format!("net/bridge/bridge-nf-call-{family}"),
                if br_netfilter { "1" } else { "0" },
            );
        }
        outside.sh("ip link set eth0 up; ip addr add 192.168.0.254 peer 192.168.0.1 dev eth0
             ip addr add fe80::fe/64 dev eth0
             ip route add default via 192.168.0.1; ip -6 route add default via fe80::1 dev eth0");
        let pods = PODS.map(|number| {
            let pod = Host::new();
            let (link, peer) = (format!("litek8s-{number}"), format!("type veth peer name eth0 netns {}", pod.0.name()));
            node.sh(&if bridged.contains(&number) {
                format!("ip link add {link} up master litek8s0 {peer}; ip link set {link} type bridge_slave hairpin on")
            } else {
                format!(
                    "ip link add {link} index 10{number} address 0a:58:0a:2a:00:01 up {peer}
                     for net in 10.42.0. fd42::; do
                         ip route add ${{net}}{number} dev {link} src ${{net}}1
                         ip neigh add ${{net}}{number} lladdr 0a:58:0a:2a:00:0{number} dev {link}
                     done"
                )
            });
            pod.sh(&format!(
                "ip link set eth0 address 0a:58:0a:2a:00:0{number} up
                 ip addr add 10.42.0.{number}/24 dev eth0 noprefixroute
                 ip addr add fd42::{number}/64 dev eth0 noprefixroute
                 for gateway in 10.42.0.1 fd42::1; do ip route add $gateway dev eth0; ip route add default via $gateway; done"
            ));
            if !bridged.contains(&number) {
                pod.sh(GATEWAY_ENTRIES);
            }
            pod
        });
        outside.await_local("fe80::fe");
        for address in ["fe80::1", "fd68::1", "fd42::1"] {
            node.await_local(address);
        }
        for (pod, number) in pods.iter().zip(PODS) {
            pod.await_local(&format!("fd42::{number}"));
        }
        let mut dataplane = Dataplane::open(&node.0).unwrap();
        let attachments = PODS.map(|pod| {
            let routed = attachment(pod);
            if bridged.contains(&pod) {
                Attachment { wiring: Some(Wiring::Bridged), ..routed }
            } else {
                routed
            }
        });
        dataplane.guard.guard(&ports(&attachments, |_| false)).unwrap();
        let network = Self { node, outside, pods, attachments, dataplane };
        // Links take a moment to carry packets, and silence before that would prove nothing.
        let addresses = PODS.into_iter().flat_map(|pod| attachment(pod).addresses);
        let flows = addresses.map(|client| Flow {
            client,
            server: ip(NODE[usize::from(client.is_ipv6())]),
            port: None,
        });
        Prober::default().expect(&network, &flows.map(|flow| (flow, true)).collect::<Vec<_>>(), "no policy");
        // Connections are tracked before any policy, as they are for the masquerading of a real node.
        network.node.sh("nft 'add table inet other; add chain inet other tracked; add rule inet other tracked ct state new'");
        network
    }

    /// The ports of all pods, of which that with the link `router` is one.
    pub(super) fn ports(&self, router: &str) -> Vec<PodPort> {
        ports(&self.attachments, |pod| pod.link == router)
    }

    pub(super) fn pod(&self, number: u8) -> &Host {
        &self.pods[PODS.iter().position(|pod| *pod == number).unwrap()]
    }

    /// The host that has this address. The outside is given any that nobody else has.
    pub(super) fn host(&self, address: IpAddr) -> &Host {
        if let Some(pod) = PODS.into_iter().find(|pod| attachment(*pod).addresses.contains(&address)) {
            return self.pod(pod);
        }
        if NODE.map(ip).contains(&address) {
            return &self.node;
        }
        self.outside.sh(&format!(
            "ip addr replace {address} dev eth0{}",
            if address.is_ipv6() { " nodad" } else { "" }
        ));
        self.outside.await_local(&address.to_string());
        &self.outside
    }

    /// Writes the table as the agent does, and asserts that the kernel then has exactly that table.
    pub(super) fn load(&mut self, view: &Arc<View>) -> DropSites {
        let ruleset = compile(view, true);
        self.dataplane.write(ruleset.table.clone()).unwrap();
        self.dataplane.invalidate();
        assert!(!self.dataplane.write(ruleset.table).unwrap(), "the table reads back as another");
        ruleset.sites
    }
}
