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
    /// The pods that show each address, in the order of their claims. The last one owns it.
    claimants: BTreeMap<IpAddr, BTreeSet<(Claim, Key)>>,
    /// Pods that are left out until the policies from before them are known.
    pub(super) held: BTreeSet<Key>,
}

impl Pods {
    pub(super) fn get(&self, key: &Key) -> Option<&Record> {
        self.records.get(key)
    }

    /// Replaces a pod's record. Returns the pod itself, and those that gain or lose an address by this.
    pub(super) fn set(&mut self, key: &Key, record: Option<Record>) -> BTreeSet<Key> {
        let old = self.records.remove(key);
        let addresses = old.iter().chain(&record).flat_map(|record| &record.endpoint.addresses);
        let owners: BTreeMap<IpAddr, Option<Key>> =
            addresses.map(|&address| (address, self.owner(address).cloned())).collect();
        if let Some(old) = old {
            let claimant = (old.claim, key.clone());
            for address in old.endpoint.addresses {
                let Some(claimants) = self.claimants.get_mut(&address) else { continue };
                claimants.remove(&claimant);
                if claimants.is_empty() {
                    self.claimants.remove(&address);
                }
            }
        }
        if let Some(record) = record {
            for &address in &record.endpoint.addresses {
                self.claimants.entry(address).or_default().insert((record.claim.clone(), key.clone()));
            }
            self.records.insert(key.clone(), record);
        }
        let mut affected = BTreeSet::from([key.clone()]);
        for (address, before) in owners {
            let after = self.owner(address);
            if before.as_ref() != after {
                affected.extend(before.into_iter().chain(after.cloned()));
            }
        }
        affected
    }

    /// The pod as sets see it: with the addresses that it owns, and not at all while it is held.
    pub(super) fn endpoint(&self, key: &Key) -> Option<Endpoint> {
        let mut endpoint = self.get(key).filter(|_| !self.held.contains(key))?.endpoint.clone();
        endpoint.addresses.retain(|&address| self.owner(address) == Some(key));
        Some(endpoint)
    }

    fn owner(&self, address: IpAddr) -> Option<&Key> {
        self.claimants.get(&address)?.last().map(|(_, key)| key)
    }
}
