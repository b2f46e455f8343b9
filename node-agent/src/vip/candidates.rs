//! The VIPs that this node may hold while no API server answers: its own, and those that name it as a successor. Pure.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;
use std::sync::Arc;
use std::time::Duration;

use ipnet::IpNet;
use litek8s_crds::{VipAddress, VipNetworkSpec};
use litek8s_plan::Vip;
use serde::{Deserialize, Serialize};

use crate::change::Change;
use crate::vip::advertisement::Advertisement;
use crate::vip::vips;

/// A VIP as this node would configure it, and the other nodes that may hold it.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Candidate {
    pub(crate) vip: Vip,
    /// The UID of the VipAddress.
    pub(crate) uid: String,
    /// The node of the VipAddress and the successors before this node. Empty for the node's own VIP.
    pub(crate) predecessors: Vec<OtherNode>,
    /// The successors after this node.
    pub(crate) successors: Vec<OtherNode>,
    /// Whether any other node is on the VipNetwork, and so may have been given the VIP.
    pub(crate) is_shared: bool,
    /// Its route, if the VipNetwork is advertised by BGP.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) advertisement: Option<Advertisement>,
    /// That of the VipNetwork.
    #[serde(default, skip_serializing_if = "Duration::is_zero")]
    pub(crate) failover_timeout: Duration,
}

/// A node with its `InternalIP`s.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct OtherNode {
    pub(crate) name: String,
    pub(crate) addresses: BTreeSet<IpAddr>,
}

impl Candidate {
    /// A VIP of this node about which nothing more is known.
    pub(crate) fn own(vip: Vip) -> Self {
        Self {
            vip,
            uid: String::new(),
            predecessors: Vec::new(),
            successors: Vec::new(),
            is_shared: true,
            advertisement: None,
            failover_timeout: Duration::ZERO,
        }
    }

    /// The node that the VipAddress names, unless it is this one.
    pub(crate) fn assigned_node(&self) -> Option<&OtherNode> {
        self.predecessors.first()
    }

    /// Whether its node and all successors hold it at the same time.
    pub(crate) fn is_anycast(&self) -> bool {
        self.advertisement.as_ref().is_some_and(|route| route.is_anycast)
    }

    pub(crate) fn other_nodes(&self) -> impl Iterator<Item = &OtherNode> {
        self.predecessors.iter().chain(&self.successors)
    }
}

/// The VipAddresses of all nodes, by `namespace/name`. The objects are those of the client's cache.
#[derive(Debug, Default)]
pub(crate) struct Placements {
    live: BTreeMap<String, Arc<VipAddress>>,
    /// Being deleted. Their nodes may still serve them.
    withdrawn: BTreeMap<String, Arc<VipAddress>>,
}

impl Placements {
    /// Applies a change, and returns whether it concerns `node` as a successor.
    pub(crate) fn apply(&mut self, change: Change<Arc<VipAddress>>, node: &str) -> bool {
        let is_live = |placement: &Arc<VipAddress>| !placement.is_withdrawn();
        let (before, after) = match change {
            Change::Reset(all) => {
                (self.live, self.withdrawn) =
                    all.into_iter().map(|one| (vips::key_of(&one), one)).partition(|(_, one)| is_live(one));
                return true;
            }
            Change::Apply(one) if is_live(&one) => {
                self.withdrawn.remove(&vips::key_of(&one));
                (self.live.insert(vips::key_of(&one), one.clone()), Some(one))
            }
            Change::Apply(one) => {
                self.withdrawn.insert(vips::key_of(&one), one.clone());
                (self.live.remove(&vips::key_of(&one)), None)
            }
            Change::Delete(one) => {
                self.withdrawn.remove(&vips::key_of(&one));
                (self.live.remove(&vips::key_of(&one)), None)
            }
        };
        let [before, after] = [&before, &after].map(|placement| {
            let one = placement.as_ref().filter(|one| rank(one, node).is_some())?;
            Some((&one.metadata.uid, &one.metadata.annotations, one.successors()))
        });
        before != after
    }

    /// The VIPs that have a VipAddress, be it a withdrawn one.
    pub(crate) fn vips(&self) -> BTreeSet<IpAddr> {
        self.all().chain(self.withdrawn.values()).filter_map(|one| vips::address_of(one)).collect()
    }

    /// A VipAddress of a VIP, be it a withdrawn one.
    pub(crate) fn of_vip(&self, vip: IpAddr) -> Option<&Arc<VipAddress>> {
        self.all().chain(self.withdrawn.values()).find(|one| vips::address_of(one) == Some(vip))
    }

    /// Those that are not withdrawn.
    pub(crate) fn all(&self) -> impl Iterator<Item = &Arc<VipAddress>> {
        self.live.values()
    }

    /// The VipAddresses that name `node` as a successor.
    pub(crate) fn of_successor<'a>(&'a self, node: &'a str) -> impl Iterator<Item = &'a VipAddress> {
        self.live.values().filter(move |one| rank(one, node).is_some()).map(Arc::as_ref)
    }

    /// Whether the candidate's address has a newer VipAddress. A node that advertises it together with others is
    /// replaced by a list of successors, which a new VipAddress gets only after its creation.
    pub(crate) fn has_replaced(&self, candidate: &Candidate) -> bool {
        self.live.values().any(|one| {
            let is_newer = one.metadata.uid.as_ref() != Some(&candidate.uid);
            one.spec.virtual_cidr.parse().is_ok_and(|cidr: IpNet| cidr.addr() == candidate.vip.address())
                && if candidate.is_anycast() { !is_newer || !one.successors().is_empty() } else { is_newer }
        })
    }

    /// The candidates of `node`, with its `own` VIPs last.
    pub(crate) fn candidates(
        &self,
        node: &str,
        own: &[Vip],
        addresses_of: impl Fn(&str) -> BTreeSet<IpAddr>,
        is_shared: impl Fn(&str) -> bool,
        networks: &BTreeMap<String, VipNetworkSpec>,
    ) -> Vec<Candidate> {
        let candidate = |vip: Vip, placement: &VipAddress, rank: usize| {
            let network = networks.get(&placement.spec.network);
            let bgp = network.and_then(|network| network.bgp.as_ref()).filter(|_| vip.is_routed());
            let successors = placement.successors().iter().map(|successor| &successor.node);
            let nodes = std::iter::once(&placement.spec.node).chain(successors);
            let nodes = nodes.map(|name| OtherNode { name: name.clone(), addresses: addresses_of(name) });
            Candidate {
                vip: vips::on_network(vip, network),
                advertisement: bgp.map(|bgp| Advertisement::new(placement, bgp, rank)),
                failover_timeout: network.map(VipNetworkSpec::failover_timeout).unwrap_or_default(),
                uid: placement.metadata.uid.clone().unwrap_or_default(),
                predecessors: nodes.clone().take(rank).collect(),
                successors: nodes.skip(rank + 1).collect(),
                is_shared: !placement.successors().is_empty() || is_shared(&placement.spec.network),
            }
        };
        let standby = self.live.values().filter_map(|placement| {
            let (rank, mut vip) = (rank(placement, node)?, vips::read(&placement.on_successor(node)?).ok()?);
            // A takeover outlasts its VipAddress, whose name may go to another address of this node.
            vip.name = format!("{}@{}", vip.name, placement.spec.node);
            Some(candidate(vip, placement, rank))
        });
        let own = own.iter().map(|vip| match self.live.get(&vip.name) {
            Some(placement) if placement.spec.node == node => candidate(vip.clone(), placement, 0),
            Some(_) | None => Candidate::own(vip.clone()),
        });
        standby.chain(own).collect()
    }
}

/// The place of `node` among the successors, from 1.
fn rank(placement: &VipAddress, node: &str) -> Option<usize> {
    placement.successors().iter().position(|successor| successor.node == node).map(|index| index + 1)
}
