//! The nftables table of all Services, kept as a sum of entries so that a change costs what the changed Service costs.
//! Pure.
//!
//! Each address belongs to the frontend with the least claim. That frontend needs entries (elements, chains, sets),
//! some of which others need too; so they are counted, and the kernel hears of those whose count leaves or reaches zero.

mod clients;
mod devices;
mod entry;
mod inherited;
mod layout;
mod namespaces;
mod preserved;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Weak};

use ipnet::IpNet;
use litek8s_nft::{Change, Family, Table, diff};

use crate::flows::{ChangedAddresses, FlowFilter};
use crate::frontend::{Address, Compiled, Frontend, Refusal};
use crate::inputs::{Protocol, ServiceKey};
use crate::topology::Kubelets;
use entry::Entry;
pub(crate) use inherited::exempt_servers;
pub use layout::DNAT_PRIORITIES;
pub(crate) use layout::TABLE;

/// A Service that does not get one of its addresses.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Conflict {
    pub(crate) address: Address,
    pub(crate) loser: Arc<ServiceKey>,
    pub(crate) winner: Arc<ServiceKey>,
}

#[derive(Debug, Default)]
pub(crate) struct Ruleset {
    services: BTreeMap<ServiceKey, Compiled>,
    kubelets: Kubelets,
    /// The other networks that reach cluster IPs.
    pub(crate) cluster_ip_sources: Arc<[IpNet]>,
    /// The frontends at each address, sorted by their claims.
    claims: BTreeMap<Address, Vec<Arc<Frontend>>>,
    /// The table as it was taken last: this node's pod networks, its revision, and how often each entry is needed.
    pod_networks: Vec<IpNet>,
    taken_revision: u32,
    taken_sources: Arc<[IpNet]>,
    counts: BTreeMap<Entry, i32>,
    /// What has happened to the counts since.
    pending: BTreeMap<Entry, i32>,
    revision: u32,
    /// The addresses whose flows may have become stale since they were last looked at.
    unswept: BTreeSet<Address>,
    /// Those whose flows are being looked at.
    sweeping: Weak<ChangedAddresses>,
    /// The bits of the conntrack mark that translated connections get.
    mark: Option<u32>,
}

impl Ruleset {
    pub(crate) fn new(mark: Option<u32>) -> Self {
        Self { mark, ..Self::default() }
    }

    /// The number of Services that have frontends, and that of their addresses.
    pub(crate) fn size(&self) -> (usize, usize) {
        (self.services.len(), self.claims.len())
    }

    /// Identifies the objects from which the table is made: the sum of the Services' revisions. It is written with the
    /// rules, so the next agent can tell whether its checkpoint is as new as they are.
    pub(crate) fn revision(&self) -> u32 {
        self.revision
    }

    /// Whether the table that was taken last has an endpoint on the LAN of a node.
    pub(crate) fn has_devices(&self) -> bool {
        self.counts.contains_key(&Entry::Devices)
    }

    pub(crate) fn refusals(&self, key: &ServiceKey) -> &[Refusal] {
        self.services.get(key).map_or(&[], |service| &service.refusals)
    }

    /// Replaces what a Service amounts to, and returns the conflicts that begin with that.
    pub(crate) fn set(&mut self, key: ServiceKey, new: Compiled) -> Vec<Conflict> {
        let old = self.services.remove(&key).unwrap_or_default();
        let mut conflicts = Vec::new();
        if old != new {
            self.revision = self.revision.wrapping_sub(old.revision).wrapping_add(new.revision);
            self.count(entry::of_service(&old), -1);
            self.count(entry::of_service(&new), 1);
            let gone = old.frontends.iter().map(|frontend| (frontend.address, None));
            let present = new.frontends.iter().map(|frontend| (frontend.address, Some(frontend.clone())));
            let mut addresses: BTreeMap<_, _> = gone.collect();
            addresses.extend(present);
            for (address, frontend) in addresses {
                conflicts.extend(self.claim(&key, address, frontend));
            }
        }
        if new != Compiled::default() {
            self.services.insert(key, new);
        }
        conflicts
    }

    pub(crate) fn set_kubelets(&mut self, new: &Kubelets) {
        if self.kubelets != *new {
            let old = std::mem::replace(&mut self.kubelets, new.clone());
            self.count(entry::of_kubelets(&old), -1);
            self.count(entry::of_kubelets(new), 1);
        }
    }

    /// Replaces or withdraws the frontend that a Service has at an address.
    fn claim(
        &mut self,
        key: &ServiceKey,
        address: Address,
        frontend: Option<Arc<Frontend>>,
    ) -> Vec<Conflict> {
        let before = self.claims.remove(&address).unwrap_or_default();
        let others = before.iter().filter(|other| *other.claim.service != *key).cloned();
        let mut after: Vec<_> = others.chain(frontend).collect();
        after.sort_by(|one, other| one.claim.cmp(&other.claim));
        if before.first() != after.first() {
            for (winner, step) in [(before.first(), -1), (after.first(), 1)] {
                self.count(winner.map(|winner| entry::of_frontend(winner)).unwrap_or_default(), step);
            }
            let is_degraded = before.iter().chain(&after).any(|frontend| frontend.is_degraded);
            let was_sweeping = self.sweeping.upgrade().is_some_and(|all| all.lock().remove(&address));
            if address.protocol == Protocol::Udp || is_degraded || was_sweeping {
                self.unswept.insert(address);
            }
        }
        let known: BTreeSet<_> = before.iter().skip(1).map(|loser| &loser.claim.service).collect();
        let losers =
            after.iter().skip(1).map(|loser| &loser.claim.service).filter(|key| !known.contains(key));
        let conflict = |loser: &Arc<ServiceKey>| {
            Some(Conflict { address, loser: loser.clone(), winner: after.first()?.claim.service.clone() })
        };
        let conflicts = losers.filter_map(conflict).collect();
        if !after.is_empty() {
            self.claims.insert(address, after);
        }
        conflicts
    }

    fn count(&mut self, entries: Vec<Entry>, step: i32) {
        for entry in entries {
            *self.pending.entry(entry).or_default() += step;
        }
    }

    /// The changes from the table that was taken last to the present one.
    pub(crate) fn take_changes(&mut self, pod_networks: &[IpNet]) -> Vec<Change> {
        // Two tables that hold only what differs have the same difference as the whole ones.
        let mut before = self.skeleton();
        let (removed, added) = self.commit(pod_networks);
        let mut after = self.skeleton();
        removed.iter().for_each(|entry| entry.add_to(&mut before));
        added.iter().for_each(|entry| entry.add_to(&mut after));
        diff(Some(&after), Some(&before))
    }

    /// The whole present table.
    pub(crate) fn take_table(&mut self, pod_networks: &[IpNet]) -> Table {
        self.commit(pod_networks);
        let mut table = self.skeleton();
        self.counts.keys().for_each(|entry| entry.add_to(&mut table));
        table
    }

    /// Makes the pending counts the present ones, and returns the entries that went and those that came.
    fn commit(&mut self, pod_networks: &[IpNet]) -> (Vec<Entry>, Vec<Entry>) {
        pod_networks.clone_into(&mut self.pod_networks);
        self.taken_revision = self.revision;
        self.taken_sources.clone_from(&self.cluster_ip_sources);
        let (mut removed, mut added) = (Vec::new(), Vec::new());
        for (entry, step) in std::mem::take(&mut self.pending).into_iter().filter(|(_, step)| *step != 0) {
            match self.counts.get_mut(&entry) {
                Some(count) if *count + step != 0 => *count += step,
                Some(_) => {
                    self.counts.remove(&entry);
                    removed.push(entry);
                }
                None => {
                    self.counts.insert(entry.clone(), step);
                    added.push(entry);
                }
            }
        }
        (removed, added)
    }

    fn skeleton(&self) -> Table {
        let families =
            Family::ALL.into_iter().filter(|family| self.counts.contains_key(&Entry::Family(*family)));
        let mut table = layout::skeleton(families.clone(), &self.pod_networks, self.taken_revision);
        families.clone().for_each(|family| clients::restrict(&mut table, family, &self.taken_sources));
        if self.counts.contains_key(&Entry::Namespaces) {
            families.clone().for_each(|family| namespaces::add_to(&mut table, family));
        }
        if self.has_devices() {
            devices::add_to(&mut table, families.clone(), &self.pod_networks);
        }
        if self.counts.contains_key(&Entry::Tunnel) {
            families.for_each(|family| preserved::add_to(&mut table, family));
        }
        if let Some(bits) = self.mark {
            layout::mark_translated(&mut table, bits);
        }
        table
    }

    /// Has the flows of all UDP frontends looked at again: while the table was not ours, any may have gone astray.
    /// `repairs` has made it ours again, and names the frontends that went meanwhile.
    pub(crate) fn suspect_all_flows(&mut self, repairs: &[Change]) {
        for change in repairs {
            if let Change::DeleteElements(set, _, elements) = change {
                self.unswept.extend(elements.keys().filter_map(|key| layout::udp_frontend(set, key)));
            }
        }
        self.unswept.extend(self.claims.keys().filter(|address| address.protocol == Protocol::Udp));
    }

    /// What tells stale flows from others, if any may have become stale since the last call.
    pub(crate) fn take_flow_filter(&mut self) -> Option<FlowFilter> {
        if self.unswept.is_empty() {
            return None;
        }
        let changed = std::mem::take(&mut self.unswept);
        let protocols: BTreeSet<Protocol> = changed.iter().map(|address| address.protocol).collect();
        let winners = self.claims.iter().filter(|(address, _)| protocols.contains(&address.protocol));
        let winners = winners.filter_map(|(address, claims)| Some((*address, claims.first()?.clone())));
        let changed = Arc::new(ChangedAddresses::new(changed));
        self.sweeping = Arc::downgrade(&changed);
        Some(FlowFilter { present: winners.collect(), changed })
    }

    /// Takes back the result of [`Ruleset::take_flow_filter`], whose flows could not be deleted.
    pub(crate) fn return_flow_filter(&mut self, filter: &FlowFilter) {
        self.unswept.append(&mut filter.changed.lock());
    }
}

#[cfg(test)]
mod tests;
