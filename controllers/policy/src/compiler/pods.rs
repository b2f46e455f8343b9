//! The pods that policies can select, which of them owns an address, and which wait at their fence.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;

use k8s_openapi::api::core::v1::Pod;
use litek8s_crds::policy::{ANNOTATION_FENCE, Fence};

use super::index::{Endpoint, Key};
use crate::objects::{self, Claim};

/// What the compiler keeps of a pod.
#[derive(Debug, PartialEq)]
pub(super) struct Record {
    /// With all the addresses that it shows, even those that another pod owns.
    pub(super) endpoint: Endpoint,
    claim: Claim,
    pub(super) fence: Option<Fence>,
    pub(super) is_pending: bool,
}

impl Record {
    /// `None` for a pod that policies cannot select.
    pub(super) fn of(pod: &Pod) -> Option<Record> {
        let endpoint = Endpoint {
            node: objects::selectable_on(pod)?.to_owned(),
            uid: pod.metadata.uid.clone().unwrap_or_default(),
            labels: pod.metadata.labels.clone().unwrap_or_default(),
            addresses: objects::pod_addresses(pod),
            ports: objects::named_ports(pod),
        };
        let fence = objects::annotation(&pod.metadata, ANNOTATION_FENCE).map(Fence::parse);
        Some(Record {
            endpoint,
            claim: objects::claim(pod),
            fence,
            is_pending: objects::phase(pod) == "Pending",
        })
    }
}

#[derive(Debug, Default)]
pub(super) struct Pods {
    records: BTreeMap<Key, Record>,
    claimants: BTreeMap<IpAddr, BTreeSet<Key>>,
    /// Pods that are left out until the policies from before them are known.
    pub(super) held: BTreeSet<Key>,
}

impl Pods {
    pub(super) fn get(&self, key: &Key) -> Option<&Record> {
        self.records.get(key)
    }

    /// Replaces a pod's record. Returns the pods whose addresses this may have changed, itself included.
    pub(super) fn set(&mut self, key: &Key, record: Option<Record>) -> BTreeSet<Key> {
        let mut affected = BTreeSet::from([key.clone()]);
        for address in self.records.remove(key).into_iter().flat_map(|old| old.endpoint.addresses) {
            let Some(claimants) = self.claimants.get_mut(&address) else { continue };
            claimants.remove(key);
            affected.extend(claimants.iter().cloned());
            if claimants.is_empty() {
                self.claimants.remove(&address);
            }
        }
        let Some(record) = record else { return affected };
        for &address in &record.endpoint.addresses {
            let claimants = self.claimants.entry(address).or_default();
            affected.extend(claimants.iter().cloned());
            claimants.insert(key.clone());
        }
        self.records.insert(key.clone(), record);
        affected
    }

    /// The pod as sets see it: with the addresses that it owns, and not at all while it is held.
    pub(super) fn endpoint(&self, key: &Key) -> Option<Endpoint> {
        let mut endpoint = self.get(key).filter(|_| !self.held.contains(key))?.endpoint.clone();
        endpoint.addresses.retain(|address| {
            let claimants = self.claimants.get(address).into_iter().flatten();
            claimants.max_by_key(|other| self.get(other).map(|record| &record.claim)) == Some(key)
        });
        Some(endpoint)
    }
}
