//! The standby nodes of a VipAddress, and a standby node's report that it has taken the VIP.

use std::collections::BTreeMap;
use std::fmt;
use std::net::IpAddr;

use crate::vip_address::{VipAddress, VipAddressSpec, VipAddressStatus, VipEndpoint, VipSuccessor};

impl VipAddress {
    /// `status.successors`.
    pub fn successors(&self) -> &[VipSuccessor] {
        self.status.as_ref().map_or(&[], |status| &status.successors)
    }

    /// `status.lostAdvertisers`, or 0.
    pub fn lost_advertisers(&self) -> u32 {
        self.status.as_ref().and_then(|status| status.lost_advertisers).unwrap_or(0)
    }

    /// A number that rises whenever the VIP's BGP routes have to win over earlier ones: the time of its placement in Unix
    /// seconds, plus the advertisers lost since.
    pub fn route_epoch(&self) -> u32 {
        let metadata = &self.metadata;
        let inherited =
            metadata.annotations.as_ref().and_then(|all| all.get(crate::names::ANNOTATION_ROUTE_EPOCH));
        let created = || u32::try_from(metadata.creation_timestamp.as_ref()?.0.as_second()).ok();
        let placed = inherited.and_then(|text| text.parse::<u32>().ok()).or_else(created).unwrap_or(0);
        placed.saturating_add(self.lost_advertisers())
    }

    /// The VipAddress as `node` configures it after a takeover; `None` unless that node is a successor.
    pub fn on_successor(&self, node: &str) -> Option<Self> {
        let successor = self.successors().iter().find(|successor| successor.node == node)?.clone();
        let spec = VipAddressSpec {
            node: successor.node,
            interface: successor.interface,
            firewall_mark: successor.firewall_mark,
            route_table: successor.route_table,
            routing_priority: successor.routing_priority,
            ..self.spec.clone()
        };
        let endpoints =
            successor.endpoints.into_iter().map(|address| VipEndpoint { address, uid: None, name: None });
        let status = VipAddressStatus { endpoints: endpoints.collect(), ..VipAddressStatus::default() };
        Some(Self { metadata: self.metadata.clone(), spec, status: Some(status) })
    }
}

/// The VIPs that a node holds as a successor, each with the UID of the VipAddress that named it. As text, `IP=UID`
/// separated by commas.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Takeovers(BTreeMap<IpAddr, String>);

impl Takeovers {
    /// Reads the text, and skips entries that are malformed.
    pub fn parse(text: &str) -> Self {
        let entries = text.split(',').filter_map(|entry| entry.split_once('='));
        entries.filter_map(|(ip, uid)| Some((ip.parse().ok()?, uid.to_owned()))).collect()
    }

    /// Each VIP and its UID.
    pub fn iter(&self) -> impl Iterator<Item = (IpAddr, &str)> {
        self.0.iter().map(|(ip, uid)| (*ip, uid.as_str()))
    }

    /// Whether there is none.
    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }
}

impl FromIterator<(IpAddr, String)> for Takeovers {
    fn from_iter<I: IntoIterator<Item = (IpAddr, String)>>(entries: I) -> Self {
        Self(entries.into_iter().collect())
    }
}

impl fmt::Display for Takeovers {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        let entries: Vec<String> = self.iter().map(|(ip, uid)| format!("{ip}={uid}")).collect();
        formatter.write_str(&entries.join(","))
    }
}
