//! The nftables table that leads ports of the node to ports of its pods (`hostPort`).
//!
//! A client outside keeps its address. Only the node's own loopback and the pods beside the target are masqueraded,
//! because their answers would otherwise not come back through the translation.

use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr};

use ipnet::{IpNet, Ipv4Net};
use litek8s_plan::Family;
use litek8s_plan::nft::{Base, Verdict};

use super::expression::{
    dnat, from_device, immediate, in_network, is_dnat, masquerade, to_device, to_local_address, to_port,
};
use super::whole::{self, Whole};
use crate::wire::NetfilterSocket;
use crate::{KernelError, Netns};

/// The table's name, in family `inet`.
const TABLE: &str = "litek8s-host-ports";
const PORTS: &str = "ports";
/// The base chains. Masquerading comes before the SNAT to a VIP; the guard before connection tracking.
const PREROUTING: (&str, Base) = ("prerouting", Base { kind: "nat", hook: 0, priority: -100 });
const OUTPUT: (&str, Base) = ("output", Base { kind: "nat", hook: 3, priority: -100 });
const POSTROUTING: (&str, Base) = ("postrouting", Base { kind: "nat", hook: 4, priority: 90 });
const GUARD: (&str, Base) = ("guard-loopback", Base { kind: "filter", hook: 0, priority: -300 });
const LOOPBACK: IpNet = IpNet::V4(Ipv4Net::new_assert(Ipv4Addr::new(127, 0, 0, 0), 8));

/// A port of the node, and where it leads.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct PortMapping {
    /// The node's address; `None` for all of the pod's family.
    pub host_ip: Option<IpAddr>,
    /// The number of the IP protocol.
    pub protocol: u8,
    /// The port on the node.
    pub host_port: u16,
    /// The pod's address, with the prefix length of its network.
    pub pod: IpNet,
    /// The port in the pod.
    pub pod_port: u16,
}

/// Makes these the mappings of the pods on `bridge`. A table that is already right is not touched, and without
/// mappings the table is removed.
///
/// Reaching a pod from 127.0.0.1 needs `route_localnet` on the bridge. It is on only while the table keeps pods away
/// from the node's loopback addresses (CVE-2020-8558).
///
/// # Errors
/// When the kernel refuses the transaction.
pub fn map_host_ports(namespace: &Netns, mappings: &[PortMapping], bridge: &str) -> Result<(), KernelError> {
    let mut socket = NetfilterSocket::open(namespace)?;
    let route_localnet = format!("net/ipv4/conf/{bridge}/route_localnet");
    if mappings.is_empty() {
        if namespace.read_sysctl(&route_localnet).is_ok_and(|value| value.trim() != "0") {
            namespace.write_sysctl(&route_localnet, "0")?;
        }
        return whole::remove(&mut socket, TABLE);
    }
    table(mappings, bridge).replace(&mut socket)?;
    namespace.write_sysctl(&route_localnet, "1")
}

fn table(mappings: &[PortMapping], bridge: &str) -> Whole {
    let mut table = Whole::new(TABLE);
    table.chain(PORTS, None);
    for (name, base) in [PREROUTING, OUTPUT, POSTROUTING, GUARD] {
        table.chain(name, Some(base));
    }
    for source in [true, false] {
        table.rule(GUARD.0, |writer| {
            from_device(writer, bridge);
            in_network(writer, Family::V4, source, LOOPBACK);
            immediate(writer, &Verdict::Drop);
        });
    }
    // A neighbour must not reach a port that was opened on loopback only, and the kernel routes nothing from ::1.
    for (chain, network) in [(PREROUTING.0, LOOPBACK), (PORTS, IpAddr::V6(Ipv6Addr::LOCALHOST).into())] {
        table.rule(chain, |writer| {
            in_network(writer, Family::of(network.addr()), false, network);
            immediate(writer, &Verdict::Accept);
        });
    }
    for chain in [PREROUTING.0, OUTPUT.0] {
        table.rule(chain, |writer| immediate(writer, &Verdict::Jump(PORTS.to_owned())));
    }
    for mapping in mappings {
        let (pod, family) = (mapping.pod.addr(), Family::of(mapping.pod.addr()));
        table.rule(PORTS, |writer| {
            to_port(writer, mapping.protocol, mapping.host_port);
            if let Some(host_ip) = mapping.host_ip {
                in_network(writer, family, false, host_ip.into());
            }
            to_local_address(writer, family);
            dnat(writer, SocketAddr::new(pod, mapping.pod_port));
        });
        for source in
            [mapping.pod.trunc(), LOOPBACK].into_iter().filter(|net| Family::of(net.addr()) == family)
        {
            table.rule(POSTROUTING.0, |writer| {
                to_device(writer, bridge);
                is_dnat(writer);
                in_network(writer, family, false, pod.into());
                to_port(writer, mapping.protocol, mapping.pod_port);
                in_network(writer, family, true, source);
                masquerade(writer);
            });
        }
    }
    table
}
