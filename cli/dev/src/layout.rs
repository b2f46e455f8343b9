//! The machines of a cluster, as data: its servers, its nodes, and the homes that some nodes are in. A layout is built
//! in or read from a file.

use std::fmt;
use std::net::IpAddr;
use std::path::PathBuf;
use std::str::FromStr;

use anyhow::{Context, Result, ensure};
use clap::ValueEnum;
use litek8s_daemon::{text, yaml};
use serde::{Deserialize, Serialize};

/// The maximum number of nodes. A node's number is the last byte of its address, and must stay below those of the
/// homes.
pub const MOST_NODES: u8 = 64;
/// The maximum number of servers; Raft clusters have 1, 3 or 5.
pub const MOST_SERVERS: u8 = 5;
/// The maximum number of homes.
pub const MOST_HOMES: u8 = 32;
/// The default number of nodes in the layout `lan`.
const NODES: u8 = 3;

/// The machines of a cluster, and how they are connected.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields, default)]
pub struct Layout {
    /// The number of API servers: 1, 3 or 5, or 2 with a witness. Each has a public address, except in the topology `sites`.
    pub servers: u8,
    /// Whether there is a witness, on a machine of its own, that votes with two servers.
    #[serde(deserialize_with = "yaml::null_as_default")]
    pub witness: bool,
    /// Whether the servers' machines are also nodes.
    #[serde(deserialize_with = "yaml::null_as_default")]
    pub servers_are_nodes: bool,
    /// The number of nodes with a public address.
    #[serde(deserialize_with = "yaml::null_as_default")]
    pub nodes: u8,
    /// The routers with nodes behind them; the first one is `home-1`.
    #[serde(deserialize_with = "yaml::null_as_default")]
    pub homes: Vec<Home>,
    /// Whether the machines have no IPv4 addresses. Pods have both families all the same.
    #[serde(deserialize_with = "yaml::null_as_default")]
    pub ipv6_only: bool,
}

impl Default for Layout {
    fn default() -> Self {
        Self {
            servers: 1,
            witness: false,
            servers_are_nodes: false,
            nodes: 0,
            homes: Vec::new(),
            ipv6_only: false,
        }
    }
}

/// A router, and the nodes on the private network behind it.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields, default)]
pub struct Home {
    /// The number of nodes behind it, all on one network.
    #[serde(deserialize_with = "yaml::null_as_default")]
    pub nodes: u8,
    /// The kind of its NAT.
    #[serde(deserialize_with = "yaml::null_as_default")]
    pub nat: Nat,
    /// Whether the router's own sockets receive unsolicited packets, instead of the packets being dropped.
    #[serde(deserialize_with = "yaml::null_as_default")]
    pub accepts_input: bool,
    /// The home whose router this one is connected to. That one acts as a provider with carrier-grade NAT.
    pub behind: Option<u8>,
    /// The packets that the router never forwards, in either direction.
    pub drops: Option<Part>,
    /// Whether the nodes also have public IPv6 addresses, behind the router's stateful firewall.
    #[serde(deserialize_with = "yaml::null_as_default")]
    pub ipv6: bool,
}

impl Home {
    /// Whether the router translates addresses of the family of `address`.
    pub fn translates(&self, address: IpAddr) -> bool {
        address.is_ipv4() && self.nat != Nat::Firewall
    }
}

/// The kinds of NAT.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum Nat {
    /// Port-restricted cone: one external port for all destinations, the node's own if it is free. Only hosts that the
    /// node has written to can answer.
    #[default]
    PortRestricted,
    /// Full cone: the same port mapping, but every host can send to it.
    FullCone,
    /// Symmetric: another random port for each destination (`masquerade random`).
    Random,
    /// Symmetric, with ports chosen regardless of the node's port (`masquerade fully-random`).
    FullyRandom,
    /// No NAT: public addresses behind a stateful firewall that drops connections from outside.
    Firewall,
}

/// Some of the packets between two machines.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, ValueEnum)]
#[serde(rename_all = "kebab-case")]
pub enum Part {
    /// All UDP packets, as a corporate firewall might.
    Udp,
    /// WireGuard's data packets, but not its handshakes and keepalives.
    Payload,
    /// Packets of more than 1300 bytes, without an ICMP error to their sender.
    Large,
}

impl Part {
    /// Every part.
    pub const ALL: [Self; 3] = [Self::Udp, Self::Payload, Self::Large];

    /// The nftables match for these packets.
    pub fn matches(self) -> &'static str {
        match self {
            Self::Udp => "meta l4proto udp",
            // Type 4 is transport data (WireGuard paper, section 5.4.6). A keepalive has 32 bytes, and the UDP header
            // 8.
            Self::Payload => "udp length > 40 @th,64,8 4",
            Self::Large => "meta length > 1300",
        }
    }
}

impl Layout {
    /// A layout with one server and nodes with public addresses.
    pub fn lan(nodes: u8) -> Self {
        Self { nodes, ..Self::default() }
    }

    /// A layout with a server that is also a node, and two homes with one node each and the same private network.
    pub fn homes() -> Self {
        let home = Home { nodes: 1, ..Home::default() };
        Self { servers_are_nodes: true, homes: vec![home.clone(), home], ..Self::default() }
    }

    /// The total number of nodes, in homes and outside, without the servers.
    pub fn all_nodes(&self) -> u8 {
        self.homes.iter().fold(self.nodes, |sum, home| sum.saturating_add(home.nodes))
    }

    fn check(&self) -> Result<()> {
        ensure!(
            matches!((self.servers, self.witness), (1 | 3 | 5, false) | (2, true)),
            "a cluster needs 1, 3 or 5 servers, or 2 and a witness, but this one has {}{}",
            self.servers,
            if self.witness { " and a witness" } else { "" }
        );
        ensure!(self.all_nodes() <= MOST_NODES, "more than {MOST_NODES} nodes");
        ensure!(self.homes.len() <= usize::from(MOST_HOMES), "more than {MOST_HOMES} homes");
        for (home, number) in self.homes.iter().zip(1u8..) {
            ensure!(
                home.ipv6 || !self.ipv6_only,
                "home-{number} has no address with ipv6Only: give it ipv6: true"
            );
            let Some(behind) = home.behind else { continue };
            ensure!(
                !home.ipv6,
                "home-{number} has ipv6, but is behind home-{behind}, which does not route IPv6 to it"
            );
            let outer = usize::from(behind).checked_sub(1).and_then(|index| self.homes.get(index));
            let outer = outer
                .with_context(|| format!("home-{number} is behind home-{behind}, which does not exist"))?;
            ensure!(
                behind != number && outer.behind.is_none(),
                "home-{number} is behind home-{behind}, which is itself behind a home: at most two \
                 layers are supported"
            );
        }
        Ok(())
    }
}

impl fmt::Display for Layout {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} servers, {} nodes, {} homes", self.servers, self.all_nodes(), self.homes.len())
    }
}

/// The value of `--topology`.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Choice {
    /// [`Layout::lan`].
    Lan,
    /// [`Layout::homes`].
    Homes,
    /// The same, with a server in each home.
    Sites,
    /// A topology file.
    File(PathBuf),
}

impl FromStr for Choice {
    type Err = std::convert::Infallible;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        Ok(match text {
            "lan" => Self::Lan,
            "homes" => Self::Homes,
            "sites" => Self::Sites,
            file => Self::File(file.into()),
        })
    }
}

impl Choice {
    /// The layout with the numbers of nodes and servers from the command line, and the optional witness.
    pub fn layout(&self, nodes: Option<u8>, servers: Option<u8>, witness: bool) -> Result<Layout> {
        let mut layout = match self {
            Self::Lan => Layout::lan(nodes.unwrap_or(NODES)),
            Self::Homes => Layout::homes(),
            Self::Sites => Layout { servers: 3, ..Layout::homes() },
            Self::File(path) => {
                let text = text::read(path).with_context(|| {
                    format!("--topology takes lan, homes, sites or a file; failed to read {}", path.display())
                })?;
                let layout: Option<Layout> =
                    yaml::parse(&text).with_context(|| path.display().to_string())?;
                let layout = layout.with_context(|| format!("{} is empty", path.display()))?;
                layout.check().with_context(|| path.display().to_string())?;
                layout
            }
        };
        ensure!(
            nodes.is_none() || *self == Self::Lan,
            "--nodes applies only to --topology lan; other topologies define their own nodes"
        );
        layout.servers = servers.unwrap_or(layout.servers);
        layout.witness |= witness;
        layout.check()?;
        Ok(layout)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn read(text: &str) -> Result<Layout> {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join("topology.yaml");
        std::fs::write(&path, text).unwrap();
        path.to_str().unwrap().parse::<Choice>().unwrap().layout(None, None, false)
    }

    #[test]
    fn a_file_says_what_the_built_in_ones_say() {
        let text = "serversAreNodes: true\nhomes:\n- nodes: 1\n- {nodes: 1, nat: port-restricted}\n";
        assert_eq!(read(text).unwrap(), Layout::homes());
        let text = "homes:\n- nat: random\n- {nodes: 2, behind: 1, acceptsInput: true, drops: udp}\n";
        let home = Home {
            nodes: 2,
            behind: Some(1),
            accepts_input: true,
            drops: Some(Part::Udp),
            ..Home::default()
        };
        assert_eq!(read(text).unwrap().homes[1], home);
    }

    #[test]
    fn a_file_that_makes_no_sense_is_refused_by_name() {
        for (text, named) in [
            ("servers: 2", "servers"),
            ("nodes: 60\nhomes: [{nodes: 5}]", "64 nodes"),
            ("homes: [{nat: symmetric}]", "symmetric"),
            ("homes: [{node: 1}]", "node"),
            ("homes: [{behind: 2}]", "home-2"),
            ("homes: [{behind: 1}]", "home-1"),
            ("ipv6Only: true\nhomes: [{}]", "ipv6: true"),
            ("homes: [{}, {behind: 1, ipv6: true}]", "does not route"),
            ("homes: [{}, {behind: 1}, {behind: 2}]", "two layers"),
        ] {
            let error = format!("{:#}", read(text).unwrap_err());
            assert!(error.contains(named) && error.contains("topology.yaml"), "{text}: {error}");
        }
    }

    #[test]
    fn a_key_without_a_value_has_its_default() {
        let text =
            "serversAreNodes: true\nnodes:\nwitness:\nhomes:\n- nodes: 1\n  ipv6:\n- nodes: 1\n  nat:\n";
        assert_eq!(read(text).unwrap(), Layout::homes());
    }

    #[test]
    fn the_number_of_nodes_is_for_the_lan_alone() {
        assert_eq!(
            Choice::Lan.layout(None, Some(3), false).unwrap(),
            Layout { servers: 3, ..Layout::lan(3) }
        );
        assert!(Choice::Homes.layout(Some(2), None, false).is_err());
    }

    #[test]
    fn two_servers_and_a_witness_go_together() {
        let lan = |servers, witness| Choice::Lan.layout(None, servers, witness);
        assert_eq!(lan(Some(2), true).unwrap(), Layout { servers: 2, witness: true, ..Layout::lan(3) });
        for (servers, witness) in [(Some(2), false), (Some(3), true), (None, true)] {
            let refused = lan(servers, witness).unwrap_err().to_string();
            assert!(refused.contains("2 and a witness"), "{refused}");
        }
    }
}
