//! What a table has beyond the model of `litek8s-nft`: another family, and chains with fixed rules.
//!
//! Such a chain is empty in the model. Its rules are written whenever the chain is added or flushed, and it reads as
//! foreign when it has any others, so it is repaired like the rest of its table.

use super::constants::{ARP, BRIDGE, INET, NETDEV};
use super::expression::{Program, fixed};

/// How the names of the chains that log begin; see [`TableWriter::open_logging`](crate::TableWriter::open_logging).
pub const LOG_CHAIN_PREFIX: &str = "log-";

/// The name of a regular chain that is empty in the model. The writer gives it one rule, which lowers the maximum segment
/// size in a TCP SYN to what the packet's route carries. It may be reached from the hooks forward, output and postrouting.
pub const CLAMP_MSS_CHAIN: &str = "clamp-mss";

/// The name of a regular chain that is empty in the model. The writer gives it one rule, which drops every TCP segment
/// that does not open a connection.
pub const ONLY_SYN_CHAIN: &str = "only-syn";

/// Like [`ONLY_SYN_CHAIN`], but the rule accepts those segments.
pub const PAST_SYN_CHAIN: &str = "past-syn";

/// In family `netdev`, a base chain is named by this and its interface. A slash and further text may follow. The chain
/// of a pod's link ends with a slash and the pod's IPv4 address, if it has one.
pub(super) const INGRESS_CHAIN_PREFIX: &str = "from-";

/// The kind of a table.
#[derive(Debug, Clone, Copy)]
pub(super) enum Dialect {
    /// Of family `inet`, and all in the model but [`CLAMP_MSS_CHAIN`], [`ONLY_SYN_CHAIN`] and [`PAST_SYN_CHAIN`].
    Plain,
    /// Of family `inet`, with chains that log to this group.
    Logging(u16),
    /// Of family `bridge`, with the rules of a [`PortGuard`](crate::PortGuard) for pods on the bridge.
    Ports,
    /// Of family `netdev`, with its rules for pods that have their own route.
    RoutedPorts,
    /// Of family `netdev`, with the rules of a [`FrameForwarder`](crate::FrameForwarder).
    Forwarding,
    /// Of family `bridge`, with the rules of a [`BridgeExemption`](crate::BridgeExemption).
    Exempting,
    /// Of family `arp`, with the rule of an [`ArpFilter`](crate::ArpFilter).
    Arp,
}

impl Dialect {
    /// `NFPROTO_…`
    pub(super) fn family(self) -> u8 {
        match self {
            Self::Plain | Self::Logging(_) => INET,
            Self::Ports | Self::Exempting => BRIDGE,
            Self::RoutedPorts | Self::Forwarding => NETDEV,
            Self::Arp => ARP,
        }
    }

    /// The family as `nft` writes it.
    pub(super) fn family_name(self) -> &'static str {
        match self {
            Self::Plain | Self::Logging(_) => "inet",
            Self::Ports | Self::Exempting => "bridge",
            Self::RoutedPorts | Self::Forwarding => "netdev",
            Self::Arp => "arp",
        }
    }

    /// The interface that the chain with this name is attached to, in a family that has such chains.
    pub(super) fn device(self, chain: &str) -> Option<&str> {
        chain.strip_prefix(INGRESS_CHAIN_PREFIX).filter(|_| self.family() == NETDEV)?.split('/').next()
    }

    /// The rules of the chain with this name, if they are fixed.
    pub(super) fn fixed_rules(self, chain: &str) -> Option<Vec<Program>> {
        match self {
            Self::Plain if chain == ONLY_SYN_CHAIN => Some(vec![fixed::only_syn()]),
            Self::Plain if chain == PAST_SYN_CHAIN => Some(vec![fixed::past_syn()]),
            Self::Plain => (chain == CLAMP_MSS_CHAIN).then(|| vec![fixed::clamp_mss()]),
            Self::Logging(group) => {
                chain.starts_with(LOG_CHAIN_PREFIX).then(|| vec![fixed::log(group, chain)])
            }
            Self::RoutedPorts if self.device(chain).is_some() => {
                Some(fixed::routed_port_rules(chain.rsplit('/').next()?.parse().ok()))
            }
            Self::Ports | Self::RoutedPorts => fixed::port_rules(chain),
            Self::Forwarding => self.device(chain).map(|_| fixed::forwarding_rules()),
            Self::Exempting => Some(fixed::exempting_rules()),
            Self::Arp => Some(vec![fixed::hide_addresses()]),
        }
    }
}
