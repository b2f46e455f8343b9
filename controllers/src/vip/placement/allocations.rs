//! Remembers which Service has or last had each address of a VipNetwork with a pool. Pure.
//!
//! The record is written to the VipNetwork's status, from which the next controller reads it. A running controller uses
//! its own copy, because its cache may not show the last write yet. Addresses in use are recorded too, since a Service
//! can be deleted while no controller runs.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;

use jiff::Timestamp;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::Time;
use litek8s_crds::detection::in_prefix;
use litek8s_crds::{Allocation, VipService};

use crate::cidr;
use crate::vip::inputs::{Inputs, Network};

/// How many entries a VipNetwork has at most. Every agent watches the object, so it has to stay small.
const MAX_ENTRIES: usize = 1024;
/// How many of those are about freed addresses.
const MAX_FREED: usize = 512;

/// The addresses that Services have now.
pub(super) type InUse<'a> = BTreeSet<(IpAddr, &'a VipService)>;

#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Entry {
    pub(super) ip: IpAddr,
    pub(super) service: VipService,
    pub(super) freed: Option<Timestamp>,
}

/// By name of the VipNetwork: the addresses in use, and then the freed ones, the most recent first.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) struct Allocations(BTreeMap<String, Vec<Entry>>);

impl Allocations {
    /// The entries of a VipNetwork, in its present prefix. `None` if it has been in use without any being recorded.
    pub(super) fn of(&self, network: &Network) -> Option<Vec<Entry>> {
        let stored = || Some(network.allocations.as_ref()?.iter().filter_map(Entry::read).collect());
        let mut entries: Vec<Entry> = self.0.get(&network.name).cloned().or_else(stored)?;
        let prefix = cidr::network(&network.spec.network_cidr).filter(|_| network.detection.follows_prefix);
        if let Some(prefix) = prefix {
            entries.iter_mut().for_each(|entry| entry.ip = in_prefix(entry.ip, prefix));
        }
        Some(entries)
    }

    /// The record after a decision. `in_use` lacks the VipNetworks that are not in force, whose entries do not change.
    pub(super) fn next(&self, inputs: &Inputs, in_use: &BTreeMap<&str, InUse<'_>>) -> Self {
        let pooled = inputs.networks.iter().filter(|network| !network.spec.pool.is_empty());
        let records = pooled.filter_map(|network| {
            let entries = match (self.of(network), in_use.get(network.name.as_str())) {
                (before, Some(in_use)) => updated(&before.unwrap_or_default(), in_use, inputs.now),
                (before, None) => before?,
            };
            Some((network.name.clone(), entries))
        });
        Self(records.collect())
    }

    /// The `status.allocations` of a VipNetwork.
    pub(crate) fn status(&self, network: &str) -> Option<Vec<Allocation>> {
        let entries = self.0.get(network)?.iter().map(|Entry { ip, service, freed }| Allocation {
            address: ip.to_string(),
            service: format!("{}/{}", service.namespace, service.name),
            freed_at: freed.map(Time),
        });
        Some(entries.collect())
    }
}

impl Entry {
    fn read(stored: &Allocation) -> Option<Self> {
        let (namespace, name) = stored.service.split_once('/')?;
        Some(Self {
            ip: cidr::address(&stored.address)?,
            service: VipService { namespace: namespace.to_owned(), name: name.to_owned() },
            freed: stored.freed_at.as_ref().map(|time| time.0),
        })
    }
}

/// An address's former Services are forgotten when it goes to one that has not had it. Those that shared it come back one
/// by one, and so do not displace each other.
fn updated(before: &[Entry], in_use: &InUse<'_>, now: Timestamp) -> Vec<Entry> {
    // The API stores whole seconds.
    let now = Timestamp::from_second(now.as_second()).unwrap_or(now);
    let known: InUse<'_> = before.iter().map(|entry| (entry.ip, &entry.service)).collect();
    let passed_on: BTreeSet<IpAddr> = in_use.difference(&known).map(|(ip, _)| *ip).collect();
    let freed = before
        .iter()
        .filter(|entry| !in_use.contains(&(entry.ip, &entry.service)) && !passed_on.contains(&entry.ip));
    let freed =
        freed.take(MAX_FREED).map(|entry| Entry { freed: entry.freed.or(Some(now)), ..entry.clone() });
    let freed = Vec::from_iter(freed);
    let used = in_use.iter().take(MAX_ENTRIES - freed.len());
    used.map(|&(ip, service)| Entry { ip, service: service.clone(), freed: None }).chain(freed).collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::vip::fixture::at;

    #[test]
    fn the_record_is_bounded_and_forgets_the_oldest_first() {
        let service = VipService { namespace: "shop".into(), name: "web".into() };
        let batch = |third: u8| (0..=255).map(move |last| IpAddr::from([10, 0, third, last]));
        let mut entries = Vec::new();
        for third in 0..4 {
            entries = updated(&entries, &batch(third).map(|ip| (ip, &service)).collect(), at(third.into()));
        }
        let kept = Vec::from_iter(entries.iter().map(|entry| entry.ip));
        assert_eq!(kept, Vec::from_iter([3, 2, 1].into_iter().flat_map(batch)));

        let many: InUse<'_> = (4..12).flat_map(batch).map(|ip| (ip, &service)).collect();
        entries = updated(&entries, &many, at(4));
        assert_eq!(entries.len(), MAX_ENTRIES);
        assert_eq!(updated(&entries, &many, at(5)), entries, "a settled record causes no write");
    }
}
