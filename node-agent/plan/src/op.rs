//! The operations that a plan consists of. Their text appears in dry runs and logs.

use std::collections::BTreeSet;
use std::fmt;
use std::net::IpAddr;

use ipnet::IpNet;
use litek8s_nft::Change;

use crate::desired::{next_hops, route_line};
use crate::family::ip_flag;
use crate::nft::TABLE;
use crate::{Address, AddressKey, AllowedIp, PROTOCOL, PeerKey, Route, RouteKey, Rule};

/// Selects the conntrack entries to delete.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub enum Flow {
    /// All connections to this address, and all that leave with it as their source.
    Address(IpAddr),
    /// All connections of a pod that leave with `source`.
    PodSource {
        /// The pod.
        pod: IpAddr,
        /// The source address that they leave with.
        source: IpAddr,
    },
    /// All connections of a pod to `networks` that leave with a source address other than those in `keep`. Connections
    /// sent to or answered from `except` are left alone.
    Pod {
        /// The pod.
        pod: IpAddr,
        /// The destination networks.
        networks: Vec<IpNet>,
        /// The cluster's networks, to which no connection uses a VIP. A destination outside may be translated to an
        /// address inside.
        except: Vec<IpNet>,
        /// The source addresses that are right.
        keep: BTreeSet<IpAddr>,
    },
}

/// One change of the kernel's state.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Op {
    /// Enables `promote_secondaries` on the interface: when a subnet's primary address is deleted, a secondary one
    /// takes its place.
    PromoteSecondaries(String),
    /// One nftables transaction, which takes effect completely or not at all.
    Nft(Vec<Change>),
    /// Deletes conntrack entries, so that the next packet starts a new connection.
    Forget(Flow),
    /// Adds an address.
    AddAddress(AddressKey, Address),
    /// Sets a new lifetime on an existing address.
    RenewAddress(AddressKey, Address),
    /// Deletes an address.
    DeleteAddress(AddressKey),
    /// Adds a route. Fails if another program has a route in its place.
    AddRoute(RouteKey, Route),
    /// Replaces one of our routes.
    ReplaceRoute(RouteKey, Route),
    /// Deletes exactly this route.
    DeleteRoute(RouteKey, Route),
    /// Adds a rule.
    AddRule(Rule),
    /// Deletes a rule.
    DeleteRule(Rule),
    /// Adds an allowed IP to a peer, which removes it from the peer that had it.
    AddAllowedIp(AllowedIp, PeerKey),
    /// Removes an allowed IP from a peer.
    RemoveAllowedIp(AllowedIp, PeerKey),
    /// Announces these addresses to the neighbours, by gratuitous ARP or neighbour advertisements.
    Announce {
        /// The interface.
        interface: String,
        /// The addresses.
        addresses: Vec<IpAddr>,
    },
}

impl fmt::Display for Op {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::PromoteSecondaries(interface) => {
                write!(f, "sysctl net.ipv4.conf.{interface}.promote_secondaries=1")
            }
            Self::Nft(changes) => {
                f.write_str("nft -f -")?;
                changes.iter().try_for_each(|change| write!(f, "\n  {}", change.display(TABLE)))
            }
            Self::Forget(flow) => write!(f, "conntrack -D {flow}"),
            Self::AddAddress(key, address) => {
                write!(f, "ip addr add {} dev {}{address}", key.address, key.interface)
            }
            Self::RenewAddress(key, address) => {
                write!(f, "ip addr change {} dev {}{address}", key.address, key.interface)
            }
            Self::DeleteAddress(key) => {
                write!(f, "ip addr del {} dev {} # ours", key.address, key.interface)
            }
            Self::AddRoute(key, route) => write_route(f, "add", key, route),
            Self::ReplaceRoute(key, route) => write_route(f, "replace", key, route),
            Self::DeleteRoute(key, route) => write_route(f, "del", key, route),
            Self::AddRule(rule) => write!(f, "ip {}rule add {}", ip_flag(rule.family), rule_words(rule)),
            Self::DeleteRule(rule) => write!(f, "ip {}rule del {}", ip_flag(rule.family), rule_words(rule)),
            Self::AddAllowedIp(key, peer) => {
                write!(f, "wg set {} peer {peer} allowed-ips +{}", key.interface, key.network)
            }
            Self::RemoveAllowedIp(key, peer) => {
                write!(f, "wg set {} peer {peer} allowed-ips -{}", key.interface, key.network)
            }
            Self::Announce { interface, addresses } => {
                let list: Vec<String> = addresses.iter().map(IpAddr::to_string).collect();
                write!(f, "announce {} dev {interface}", list.join(" "))
            }
        }
    }
}

fn write_route(f: &mut fmt::Formatter<'_>, verb: &str, key: &RouteKey, route: &Route) -> fmt::Result {
    write!(
        f,
        "ip {}route {verb} {} table {}{}",
        ip_flag(key.family()),
        route_line(key, route),
        key.table,
        next_hops(route)
    )
}

fn rule_words(rule: &Rule) -> String {
    let from = rule.from.map(|from| format!("from {from} ")).unwrap_or_default();
    let to = rule.to.map(|to| format!("to {to} ")).unwrap_or_default();
    format!(
        "{from}{to}fwmark {:#x}/{:#x} table {} priority {} protocol {PROTOCOL}",
        rule.mark, rule.mask, rule.table, rule.priority
    )
}

impl fmt::Display for Flow {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let list = |nets: &[IpNet]| nets.iter().map(IpNet::to_string).collect::<Vec<_>>().join(",");
        match self {
            Self::Address(address) => write!(f, "--orig-dst {address}; conntrack -D --reply-dst {address}"),
            Self::PodSource { pod, source } => write!(f, "--orig-src {pod} --reply-dst {source}"),
            Self::Pod { pod, networks, except, keep } => {
                let keep: Vec<String> = keep.iter().map(IpAddr::to_string).collect();
                write!(f, "--orig-src {pod} --orig-dst {}", list(networks))?;
                write!(f, " # not to {}, not from {}", list(except), keep.join(","))
            }
        }
    }
}
