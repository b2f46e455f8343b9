//! A VipNetwork as a decision sees it. Pure.

use std::net::IpAddr;

use jiff::Timestamp;
use kube::ResourceExt;
use litek8s_crds::detection::DetectedLink;
use litek8s_crds::{Allocation, VipNetwork, VipNetworkSpec};

use super::detection::Detection;
use super::membership::{Exclusion, Membership};
use super::objects::{Objects, created};
use crate::cidr;
use crate::runtime::outage::Outages;

/// A VipNetwork that is not being deleted.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Network {
    /// Its name.
    pub name: String,
    pub(crate) uid: String,
    pub(crate) created: Timestamp,
    pub(crate) generation: i64,
    /// Its whole specification, so a new field of the resource needs no change here. It includes the detected values.
    pub spec: VipNetworkSpec,
    pub(crate) detection: Detection,
    pub(crate) membership: Membership,
    /// Its `status.allocations`. `None` if it has been in use without a limit: without a pool, or under release 0.4.0.
    pub(crate) allocations: Option<Vec<Allocation>>,
}

impl Network {
    pub(super) fn read(network: &VipNetwork, objects: &Objects, outages: &Outages, now: Timestamp) -> Self {
        let (name, detection) = (network.name_any(), Detection::of(network, objects, outages, now));
        let spec = network.spec.completed(detection.status.as_ref());
        Self {
            allocations: network
                .status
                .as_ref()
                .map_or(Some(Vec::new()), |status| status.allocations.clone()),
            uid: network.uid().unwrap_or_default(),
            created: created(network),
            generation: network.metadata.generation.unwrap_or_default(),
            membership: Membership::of(&name, &spec, objects, outages),
            name,
            spec,
            detection,
        }
    }

    /// What the nodes have found, if the VipNetwork leaves out its interface, network or router.
    pub fn detected(&self) -> Option<&DetectedLink> {
        self.detection.status.as_ref()
    }

    /// Whether a Service can ask for it by this name.
    pub(crate) fn is_called(&self, pool: &str) -> bool {
        pool == self.name || self.spec.pool_name.as_deref() == Some(pool)
    }

    /// Whether its pool has an address, even if the VipNetwork is not in force.
    pub(crate) fn has_in_pool(&self, ip: IpAddr) -> bool {
        let mut ranges = self.spec.pool.iter().filter_map(|text| cidr::range(text));
        ranges.any(|(first, last)| (first..=last).contains(&ip))
    }

    /// Whether a device uses an address of the pool, once a node has probed it.
    pub(crate) fn is_in_use(&self, address: IpAddr) -> Option<bool> {
        self.membership.prober.as_ref()?.in_use.get(&address).copied()
    }

    /// Why a node that the network selects gets none of its VIPs.
    pub(crate) fn exclusion(&self, node: &str) -> Option<Exclusion> {
        self.membership.excluded.get(node).copied()
    }

    /// One node behind each router, if different routers answer for the network's gateway.
    pub fn nodes_of_different_routers(&self) -> Option<Vec<String>> {
        let by_router = &self.membership.by_router;
        (by_router.len() > 1).then(|| by_router.values().filter_map(|nodes| nodes.first().cloned()).collect())
    }
}
