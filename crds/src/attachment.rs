//! What a node observes on the interface of each VipNetwork, as its agent reports it in its Lease. One node cannot tell
//! whether it is on the network, so the VIP controller compares the reports of all.

use std::collections::{BTreeMap, BTreeSet};
use std::net::{IpAddr, Ipv4Addr};

use ipnet::IpNet;
use serde::{Deserialize, Serialize};

use crate::Finding;

/// Annotation of an agent's Lease: the networks that its node is attached to ([`AttachmentReports`]), as JSON.
pub const ANNOTATION: &str = "netwrangler.dev/attachments";

/// By the name of the VipNetwork.
pub type AttachmentReports = BTreeMap<String, AttachmentReport>;

/// One node's observations about one VipNetwork.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct AttachmentReport {
    /// The interface that the VipNetwork named for this node, or that the node has detected.
    pub interface: String,
    /// The router that it named, or that the node has detected.
    pub gateway: IpAddr,
    /// The network that it named, or that the node has detected. `None` if the node has not found the network.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub network: Option<IpNet>,
    /// Where the node has addresses.
    pub addressing: Addressing,
    /// The networks of the node's own addresses on the interface, in both families, without link-local ones.
    #[serde(default, skip_serializing_if = "BTreeSet::is_empty")]
    pub prefixes: BTreeSet<IpNet>,
    /// What came of the probes for `gateway`.
    pub router: RouterState,
    /// Whether the node forwards packets that arrive on the interface.
    pub forwards: bool,
    /// Those of the agent's findings that are about this VipNetwork.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub findings: Vec<Finding>,
    /// The addresses of the VipNetwork's `status.probe` that the node has probed, and whether a device uses each.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub in_use: BTreeMap<IpAddr, bool>,
}

/// How a node's own addresses relate to a VipNetwork.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum Addressing {
    /// It has one in the network, on the network's interface.
    InNetwork,
    /// It has one in the network, on another interface.
    OtherInterface,
    /// The interface has addresses of the network's family, all in other networks.
    OtherNetwork,
    /// It has neither the interface nor an address in the network.
    NoInterface,
    /// The interface has no address of the network's family. Values of later releases read as this too.
    #[serde(other)]
    Unnumbered,
}

/// The result of probing a router by ARP or neighbour solicitation, since the agent started.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum RouterState {
    /// The interface is unusable or has no hardware address, or the node is the router.
    NotProbed,
    /// The first probes are under way.
    Probing,
    /// It answers, with this hardware address.
    Answers([u8; 6]),
    /// It has answered with this hardware address, and no longer does.
    Lost([u8; 6]),
    /// It has never answered.
    Silent,
}

impl AttachmentReport {
    /// The report of a node that forwards, without prefixes and findings.
    pub fn new(interface: &str, gateway: IpAddr, addressing: Addressing, router: RouterState) -> Self {
        let (prefixes, findings, in_use) = Default::default();
        Self {
            interface: interface.to_owned(),
            gateway,
            network: None,
            addressing,
            prefixes,
            router,
            forwards: true,
            findings,
            in_use,
        }
    }

    /// The report of a node that has not found a VipNetwork on any of its interfaces.
    pub fn undetected() -> Self {
        Self::new("", Ipv4Addr::UNSPECIFIED.into(), Addressing::NoInterface, RouterState::NotProbed)
    }

    /// Whether both the node's addresses and the router's silence say that the interface does not lead to the network.
    pub fn is_off_link(&self) -> bool {
        self.router == RouterState::Silent
            && matches!(self.addressing, Addressing::OtherInterface | Addressing::OtherNetwork)
    }
}

impl RouterState {
    /// The hardware address of the last answer.
    pub fn mac(self) -> Option<[u8; 6]> {
        match self {
            Self::Answers(mac) | Self::Lost(mac) => Some(mac),
            Self::NotProbed | Self::Probing | Self::Silent => None,
        }
    }
}
