//! The nftables filter of the mesh: what a node forwards from the overlay back into it, and which ports WireGuard's own
//! packets are rewritten to.
//!
//! A relay forwards between pod addresses, and between those and the destinations of applied gateways. All other
//! packets that came from the overlay and would return into it are dropped; a node that is not a relay drops all of
//! them. Packets that arrive on or leave by another interface are not filtered, nor are those of a Service that this
//! node translates.
//!
//! When hole punching opened a path on another port than WireGuard's, the packets exchanged with that peer are
//! rewritten to use it. That happens outside connection tracking, so a firewall on the node sees the unchanged packets.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::net::SocketAddr;

use ipnet::IpNet;
use litek8s_nft::{
    Chain, CtStatus, Datum, Hook, Match, Rule, Selector, Statement, Table, Test, Verdict, protocol,
};

use super::DEVICE;

/// The name of the nftables table, in family `inet`.
pub const FILTER_TABLE: &str = "litek8s-mesh";
/// After network policy (-20), and before the counters that take every later drop for one of the host's firewall.
pub(super) const FORWARD_PRIORITY: i32 = -15;

/// The inputs of a node's filter.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct OverlayFilter {
    /// Whether the node is a relay.
    pub relay: bool,
    /// All pod networks.
    pub pods: BTreeSet<IpNet>,
    /// The destinations of applied gateways.
    pub gateways: BTreeSet<IpNet>,
    /// WireGuard's UDP port.
    pub port: u16,
    /// For each peer endpoint whose packets use another local port than the device's: that port. An endpoint with port
    /// 0 stands for every port of its address.
    pub rewritten: BTreeMap<SocketAddr, u16>,
}

/// A chain and its rules; the first match decides.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct OverlayChain {
    /// Its name.
    pub name: &'static str,
    /// The netfilter hook of a base chain; `None` for a chain that other chains jump to.
    pub hook: Option<OverlayHook>,
    /// The rules, in order.
    pub rules: Vec<OverlayRule>,
}

/// A netfilter hook with a priority.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum OverlayHook {
    /// Forwarded packets, before the host's firewall.
    Forward,
    /// Arriving packets, before connection tracking.
    Arrive,
    /// Leaving packets, after everything else.
    Leave,
}

/// A rule of the filter.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum OverlayRule {
    /// Packets that came from the device and would leave by it continue in this chain.
    Back(&'static str),
    /// Packets with a source in this network continue in this chain.
    From(IpNet, &'static str),
    /// Packets with a destination in this network are counted and accepted.
    To(IpNet),
    /// All packets are dropped.
    Drop,
    /// Packets to this peer: a source port equal to the first port is replaced by the second.
    Leave(SocketAddr, u16, u16),
    /// Packets from this peer: a destination port equal to the first port is replaced by the second.
    Arrive(SocketAddr, u16, u16),
}

impl OverlayFilter {
    /// The filter as an nftables table.
    pub fn table(&self) -> Table {
        let mut table = Table::new(FILTER_TABLE);
        for OverlayChain { name, hook, rules } in self.chains() {
            let rules = rules.into_iter().map(OverlayRule::lower);
            let chain = match hook {
                Some(OverlayHook::Forward) => {
                    Chain::filter(Hook::Forward, FORWARD_PRIORITY, [translated()].into_iter().chain(rules))
                }
                Some(OverlayHook::Arrive) => Chain::filter(Hook::Prerouting, -300, rules),
                Some(OverlayHook::Leave) => Chain::filter(Hook::Postrouting, 300, rules),
                None => Chain::regular(rules),
            };
            table.chains.insert(name.to_owned(), chain);
        }
        table
    }

    /// The chains of the filter. A chain that others jump to comes after them.
    pub fn chains(&self) -> Vec<OverlayChain> {
        let chain = |name, rules: Vec<OverlayRule>| OverlayChain { name, hook: None, rules };
        let base = |name, hook, rules: Vec<OverlayRule>| OverlayChain { name, hook: Some(hook), rules };
        let mut chains = vec![base("forward", OverlayHook::Forward, vec![OverlayRule::Back("relay")])];
        if !self.rewritten.is_empty() {
            // A rule for a single port of an address has to precede the one for all of its ports.
            let (exact, any): (Vec<_>, Vec<_>) =
                self.rewritten.iter().partition(|(peer, _)| peer.port() != 0);
            let all = || exact.iter().chain(&any).copied();
            let arrive = all().map(|(peer, port)| OverlayRule::Arrive(*peer, *port, self.port));
            let leave = all().map(|(peer, port)| OverlayRule::Leave(*peer, self.port, *port));
            chains.push(base("arrive", OverlayHook::Arrive, arrive.collect()));
            chains.push(base("leave", OverlayHook::Leave, leave.collect()));
        }
        if !self.relay {
            chains.push(chain("relay", vec![OverlayRule::Drop]));
            return chains;
        }
        let from = |all: &BTreeSet<IpNet>, to| -> Vec<OverlayRule> {
            all.iter().map(|network| OverlayRule::From(*network, to)).collect()
        };
        let to = |all: &BTreeSet<IpNet>| -> Vec<OverlayRule> {
            all.iter().map(|network| OverlayRule::To(*network)).collect()
        };
        let last = vec![OverlayRule::Drop];
        let sources = [from(&self.pods, "from-pods"), from(&self.gateways, "from-gateways"), last.clone()];
        chains.push(chain("relay", sources.concat()));
        chains.push(chain("from-pods", [to(&self.pods), to(&self.gateways), last.clone()].concat()));
        // There is no forwarding between the destinations of two gateways, since neither address belongs to a pod.
        chains.push(chain("from-gateways", [to(&self.pods), last].concat()));
        chains
    }
}

impl OverlayRule {
    fn lower(self) -> Rule {
        let goto = |chain: &str| [Statement::Verdict(Verdict::Goto(chain.to_owned()))];
        let port = |selector: Selector, port: u16| Match::is(selector, Datum::port(port));
        // The peer's port 0 stands for every port.
        let udp = |address: Match, (theirs, peer): (Selector, u16), own: Match| {
            let theirs = (peer != 0).then(|| port(theirs, peer));
            [Match::protocol(protocol::UDP), address].into_iter().chain(theirs).chain([own])
        };
        match self {
            Self::Back(chain) => Rule::new([Match::input(DEVICE), Match::output(DEVICE)], goto(chain)),
            Self::From(network, chain) => Rule::new([Match::source(network)], goto(chain)),
            Self::To(network) => {
                Rule::new([Match::destination(network)], [Statement::Counter, Verdict::Accept.into()])
            }
            Self::Drop => Rule::always(Verdict::Drop),
            Self::Leave(peer, from, to) => {
                let theirs = (Selector::DestinationPort, peer.port());
                let matches = udp(Match::destination(peer.ip()), theirs, port(Selector::SourcePort, from));
                Rule::new(matches, [Statement::SetUdpSourcePort(to)])
            }
            Self::Arrive(peer, from, to) => {
                let theirs = (Selector::SourcePort, peer.port());
                let matches = udp(Match::source(peer.ip()), theirs, port(Selector::DestinationPort, from));
                Rule::new(matches, [Statement::SetUdpDestinationPort(to)])
            }
        }
    }
}

/// A connection to a port of this node is not relayed, even if its endpoint is on another node.
fn translated() -> Rule {
    Rule::new([Test::CtStatus(CtStatus::DNAT).into()], [Verdict::Accept.into()])
}

impl fmt::Display for OverlayFilter {
    /// The contents of the table in the syntax of `nft`.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        for OverlayChain { name, hook, rules } in self.chains() {
            writeln!(f, "chain {name} {{")?;
            match hook {
                Some(OverlayHook::Forward) => writeln!(
                    f,
                    "  type filter hook forward priority {FORWARD_PRIORITY};\n  {}",
                    translated()
                )?,
                Some(OverlayHook::Arrive) => writeln!(f, "  type filter hook prerouting priority -300;")?,
                Some(OverlayHook::Leave) => writeln!(f, "  type filter hook postrouting priority 300;")?,
                None => {}
            }
            rules.iter().try_for_each(|rule| writeln!(f, "  {rule}"))?;
            writeln!(f, "}}")?;
        }
        Ok(())
    }
}

impl fmt::Display for OverlayRule {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let family = |network: &IpNet| if matches!(network, IpNet::V4(_)) { "ip" } else { "ip6" };
        match self {
            Self::Back(chain) => write!(f, "iifname {DEVICE:?} oifname {DEVICE:?} goto {chain}"),
            Self::From(network, chain) => write!(f, "{} saddr {network} goto {chain}", family(network)),
            Self::To(network) => write!(f, "{} daddr {network} counter accept", family(network)),
            Self::Drop => f.write_str("drop"),
            Self::Leave(peer, from, to) => {
                write!(f, "{}udp sport {from} udp sport set {to}", with(peer, "daddr", "dport"))
            }
            Self::Arrive(peer, from, to) => {
                write!(f, "{}udp dport {from} udp dport set {to}", with(peer, "saddr", "sport"))
            }
        }
    }
}

/// The match for a peer's address, and for its port unless that is 0.
fn with(peer: &SocketAddr, address: &str, port: &str) -> String {
    let family = if peer.is_ipv4() { "ip" } else { "ip6" };
    let port = if peer.port() == 0 { String::new() } else { format!("udp {port} {} ", peer.port()) };
    format!("{family} {address} {} {port}", peer.ip())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn filter(relay: bool) -> String {
        let networks = |all: &[&str]| all.iter().map(|network| network.parse().unwrap()).collect();
        let pods = networks(&["10.42.0.0/16", "fd00::/48"]);
        let gateways = networks(&["172.30.0.0/24"]);
        OverlayFilter { relay, pods, gateways, ..OverlayFilter::default() }.to_string()
    }

    const HOOK: &str = "\
chain forward {
  type filter hook forward priority -15;
  ct status dnat accept
  iifname \"litek8s-wg\" oifname \"litek8s-wg\" goto relay
}
";

    #[test]
    fn a_relay_forwards_between_pods_and_gateways_destinations_and_nothing_else() {
        let expected = "\
chain relay {
  ip saddr 10.42.0.0/16 goto from-pods
  ip6 saddr fd00::/48 goto from-pods
  ip saddr 172.30.0.0/24 goto from-gateways
  drop
}
chain from-pods {
  ip daddr 10.42.0.0/16 counter accept
  ip6 daddr fd00::/48 counter accept
  ip daddr 172.30.0.0/24 counter accept
  drop
}
chain from-gateways {
  ip daddr 10.42.0.0/16 counter accept
  ip6 daddr fd00::/48 counter accept
  drop
}
";
        assert_eq!(filter(true), format!("{HOOK}{expected}"));
    }

    #[test]
    fn a_node_that_does_not_relay_drops_everything_from_the_overlay_back_into_it() {
        assert_eq!(filter(false), format!("{HOOK}chain relay {{\n  drop\n}}\n"));
    }

    #[test]
    fn packets_with_a_punched_peer_have_a_port_of_their_own() {
        let rewritten =
            [("198.51.100.1:4000", 20_000), ("198.51.100.1:0", 20_512), ("[2001:db8::1]:0", 20_256)];
        let rewritten = rewritten.map(|(peer, port)| (peer.parse().unwrap(), port)).into();
        let text = OverlayFilter { port: 51820, rewritten, ..OverlayFilter::default() }.to_string();
        let expected = "\
chain arrive {
  type filter hook prerouting priority -300;
  ip saddr 198.51.100.1 udp sport 4000 udp dport 20000 udp dport set 51820
  ip saddr 198.51.100.1 udp dport 20512 udp dport set 51820
  ip6 saddr 2001:db8::1 udp dport 20256 udp dport set 51820
}
chain leave {
  type filter hook postrouting priority 300;
  ip daddr 198.51.100.1 udp dport 4000 udp sport 51820 udp sport set 20000
  ip daddr 198.51.100.1 udp sport 51820 udp sport set 20512
  ip6 daddr 2001:db8::1 udp sport 51820 udp sport set 20256
}
";
        assert!(text.contains(expected), "{text}");
    }
}
