//! All that our chains accept, in the syntax of iptables and of nft. Pure.

use std::collections::BTreeSet;
use std::fmt;
use std::net::IpAddr;
use std::num::NonZeroU16;
use std::str::FromStr;

/// The bit of the conntrack mark that says that one of our Services has translated a connection. The status `DNAT` does
/// not: Docker's connections have it too.
pub const TRANSLATED: u32 = 0x2000_0000;
/// The bit that the mesh sets for connections between pods on a trusted LAN.
const ROUTED: u32 = 0x0800_0000;
/// The bit of the packet mark that the mesh sets for the VXLAN packets of neighbours on a trusted LAN.
const LANE_TUNNEL: u32 = 0x400;

/// What nodes and pods use of a machine, besides the ports that its flags name: the DNS relay for the clients of
/// gateways, the API and Raft of a server or witness in another process, and the two VXLAN links. The cluster's DNS has
/// a network namespace of its own.
pub const FIXED_PORTS: [&str; 6] = ["10253/udp", "10253/tcp", "6443/tcp", "6444/tcp", "8474/udp", "8475/udp"];

const MESH: &str = "litek8s-wg";

/// ICMP and ICMPv6, which the mesh, probes and neighbour discovery need.
pub(crate) const ICMP: [u8; 2] = [1, 58];
pub(crate) const TCP: u8 = 6;
pub(crate) const UDP: u8 = 17;

/// Who may connect to the machine's own ports, besides those whom the owner's rules allow.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Access {
    /// The ports for everybody.
    pub open_ports: Vec<Port>,
    /// The ports for pods and the mesh.
    pub cluster_ports: BTreeSet<Port>,
    /// The servers' addresses in the mesh. They reach SSH if the owner allows anybody to.
    pub servers: BTreeSet<IpAddr>,
}

/// A port of the machine, written `6443/tcp`.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub struct Port {
    pub(crate) number: NonZeroU16,
    pub(crate) protocol: &'static str,
}

/// A text that is not a port with its protocol.
#[derive(Debug, thiserror::Error)]
#[error("write a port with tcp or udp, as in 6443/tcp")]
pub struct InvalidPort;

impl FromStr for Port {
    type Err = InvalidPort;

    fn from_str(text: &str) -> Result<Self, InvalidPort> {
        let port = text.split_once('/').and_then(|(number, name)| {
            let protocol = ["tcp", "udp"].into_iter().find(|known| known.eq_ignore_ascii_case(name))?;
            Some(Self { number: number.parse().ok()?, protocol })
        });
        port.ok_or(InvalidPort)
    }
}

impl fmt::Display for Port {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}/{}", self.number, self.protocol)
    }
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Hook {
    Input,
    Forward,
    Output,
}

/// A kind of packet that is accepted.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Accept {
    /// `From`, `To` and `RepliesTo` cover the links of pods, the mesh, the tunnels and the DNS server.
    From,
    To,
    RepliesTo,
    Services,
    HostPorts,
    TrustedLan,
    LanTunnels,
    Port(Port),
    /// The following ones are only from our interfaces.
    ClusterReplies,
    /// By its number, which the programs of both families accept.
    ClusterProtocol(u8),
    ClusterPort(Port),
    Ssh(IpAddr, u16),
}

impl Hook {
    pub(crate) const ALL: [Self; 3] = [Self::Input, Self::Forward, Self::Output];

    /// By the name of the hook, or of iptables' chain at it.
    pub(crate) fn named(name: &str) -> Option<Self> {
        Self::ALL
            .into_iter()
            .find(|hook| hook.chain().trim_start_matches("LITEK8S-").eq_ignore_ascii_case(name))
    }

    /// The name of our chain.
    pub(crate) fn chain(self) -> &'static str {
        match self {
            Self::Input => "LITEK8S-INPUT",
            Self::Forward => "LITEK8S-FORWARD",
            Self::Output => "LITEK8S-OUTPUT",
        }
    }

    /// The rules of our chain. A neighbour that routes to a pod's own address matches none.
    pub(crate) fn rules(self, access: &Access, ssh_ports: &[u16]) -> Vec<Accept> {
        match self {
            Self::Input => {
                let ssh = |server: &IpAddr| {
                    Vec::from_iter(ssh_ports.iter().map(|port| Accept::Ssh(*server, *port)))
                };
                [Accept::ClusterReplies, Accept::Services, Accept::LanTunnels]
                    .into_iter()
                    .chain(ICMP.map(Accept::ClusterProtocol))
                    .chain(access.cluster_ports.iter().copied().map(Accept::ClusterPort))
                    .chain(access.servers.iter().flat_map(ssh))
                    .chain(access.open_ports.iter().copied().map(Accept::Port))
                    .collect()
            }
            Self::Forward => {
                vec![Accept::From, Accept::Services, Accept::RepliesTo, Accept::HostPorts, Accept::TrustedLan]
            }
            Self::Output => vec![Accept::To, Accept::Services, Accept::LanTunnels],
        }
    }
}

impl Accept {
    /// Identifies the rule, which each version of the programs may list differently. A changed rule needs a new one.
    pub(crate) fn comment(self) -> String {
        match self {
            Self::From => "from the cluster".to_owned(),
            Self::To => "to the cluster".to_owned(),
            Self::RepliesTo => "replies to the cluster".to_owned(),
            Self::Services => "translated by a Service".to_owned(),
            Self::HostPorts => "host ports in the cluster".to_owned(),
            Self::TrustedLan => "pods on a trusted LAN".to_owned(),
            Self::LanTunnels => "tunnels on a trusted LAN".to_owned(),
            Self::Port(port) => format!("requested port {port}"),
            Self::ClusterReplies => "replies from the cluster".to_owned(),
            Self::ClusterProtocol(number) => format!("protocol {number} from the cluster"),
            Self::ClusterPort(port) => format!("port {port} from the cluster"),
            Self::Ssh(server, port) => format!("SSH port {port} from the server {server}"),
        }
    }

    pub(crate) fn iptables(self) -> String {
        let matches = match self {
            Self::From => "-i litek8s+".to_owned(),
            Self::To => "-o litek8s+".to_owned(),
            Self::RepliesTo => "-o litek8s+ -m conntrack --ctstate RELATED,ESTABLISHED".to_owned(),
            Self::Services => format!("-m connmark --mark {TRANSLATED:#x}/{TRANSLATED:#x}"),
            Self::TrustedLan => format!("-m connmark --mark {ROUTED:#x}/{ROUTED:#x}"),
            Self::LanTunnels => {
                format!("-p udp --dport 8474:8475 -m mark --mark {LANE_TUNNEL:#x}/{LANE_TUNNEL:#x}")
            }
            Self::HostPorts => "-o litek8s+ -m conntrack --ctstate DNAT".to_owned(),
            Self::Port(Port { number, protocol }) => format!("-p {protocol} --dport {number}"),
            Self::ClusterReplies => "-i litek8s+ -m conntrack --ctstate RELATED,ESTABLISHED".to_owned(),
            Self::ClusterProtocol(number) => format!("-i litek8s+ -p {number}"),
            Self::ClusterPort(Port { number, protocol }) => {
                format!("-i litek8s+ -p {protocol} --dport {number}")
            }
            Self::Ssh(server, port) => format!("-i {MESH} -s {server} -p tcp --dport {port}"),
        };
        format!("{matches} -m comment --comment {:?} -j ACCEPT", self.comment())
    }

    pub(crate) fn nft(self) -> String {
        let matches = match self {
            Self::From => "iifname \"litek8s*\"".to_owned(),
            Self::To => "oifname \"litek8s*\"".to_owned(),
            Self::RepliesTo => "oifname \"litek8s*\" ct state established,related".to_owned(),
            Self::Services => format!("ct mark & {TRANSLATED:#x} == {TRANSLATED:#x}"),
            Self::TrustedLan => format!("ct mark & {ROUTED:#x} == {ROUTED:#x}"),
            Self::LanTunnels => {
                format!("udp dport 8474-8475 meta mark & {LANE_TUNNEL:#x} == {LANE_TUNNEL:#x}")
            }
            Self::HostPorts => "oifname \"litek8s*\" ct status dnat".to_owned(),
            Self::Port(Port { number, protocol }) => format!("{protocol} dport {number}"),
            Self::ClusterReplies => "iifname \"litek8s*\" ct state established,related".to_owned(),
            Self::ClusterProtocol(number) => format!("iifname \"litek8s*\" meta l4proto {number}"),
            Self::ClusterPort(Port { number, protocol }) => {
                format!("iifname \"litek8s*\" {protocol} dport {number}")
            }
            Self::Ssh(server, port) => {
                let family = if server.is_ipv4() { "ip" } else { "ip6" };
                format!("iifname {MESH:?} {family} saddr {server} tcp dport {port}")
            }
        };
        format!("{matches} accept comment {:?}", self.comment())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_port_needs_a_number_and_a_protocol() {
        assert_eq!("6443/TCP".parse::<Port>().unwrap().to_string(), "6443/tcp");
        for text in ["6443", "0/tcp", "65536/udp", "1-9/tcp", "22/tcp -j DROP", ""] {
            assert!(text.parse::<Port>().is_err(), "{text}");
        }
    }
}
