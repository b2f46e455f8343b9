//! The resources of plugins, and their devices. Pure: time is an argument.
//!
//! A resource outlasts its plugin. Otherwise it would look like one that an administrator has put into the Node's
//! capacity, and its containers would start without devices.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use tokio::time::Instant;

use crate::devices::error::Error;
use crate::devices::messages::Device;
use crate::devices::plugin::Plugin;

/// For how long the capacity of a lost plugin stays, as upstream.
const GRACE_PERIOD: Duration = Duration::from_secs(300);
const HEALTHY: &str = "Healthy";

/// What the plugins of a node offer.
#[derive(Debug, Default)]
pub struct Inventory(BTreeMap<String, Resource>);

#[derive(Debug)]
enum Resource {
    Listed { plugin: Arc<Plugin>, capacity: usize, healthy: Arc<BTreeSet<String>> },
    Lost { capacity: usize, until: Instant },
    Expired,
}

impl Resource {
    fn capacity(&self) -> usize {
        match self {
            Self::Listed { capacity, .. } | Self::Lost { capacity, .. } => *capacity,
            Self::Expired => 0,
        }
    }

    fn healthy(&self) -> Option<&BTreeSet<String>> {
        if let Self::Listed { healthy, .. } = self { Some(healthy.as_ref()) } else { None }
    }

    fn expiry(&self) -> Option<Instant> {
        if let Self::Lost { until, .. } = self { Some(*until) } else { None }
    }
}

impl Inventory {
    /// The number of all devices of each resource.
    pub fn capacity(&self) -> BTreeMap<String, usize> {
        self.count(Resource::capacity)
    }

    /// The number of those that are known to be healthy.
    pub fn allocatable(&self) -> BTreeMap<String, usize> {
        self.count(|resource| resource.healthy().map_or(0, BTreeSet::len))
    }

    /// What admission counts on: a pod that was bound just before its plugin restarted is not rejected.
    pub fn admissible(&self) -> BTreeMap<String, usize> {
        self.count(|resource| resource.healthy().map_or(resource.capacity(), BTreeSet::len))
    }

    fn count(&self, count: impl Fn(&Resource) -> usize) -> BTreeMap<String, usize> {
        self.0.iter().map(|(name, resource)| (name.clone(), count(resource))).collect()
    }

    pub(crate) fn contains(&self, name: &str) -> bool {
        self.0.contains_key(name)
    }

    /// The plugin of a resource, and its healthy devices.
    pub(crate) fn listed(&self, name: &str) -> Result<(Arc<Plugin>, Arc<BTreeSet<String>>), Error> {
        let Some(Resource::Listed { plugin, healthy, .. }) = self.0.get(name) else {
            return Err(Error::NotRegistered(name.to_owned()));
        };
        Ok((plugin.clone(), healthy.clone()))
    }

    /// A `ResourceHealthStatus` of the API.
    pub(crate) fn health(&self, name: &str, id: &str) -> &'static str {
        match self.0.get(name).and_then(Resource::healthy) {
            Some(healthy) if healthy.contains(id) => HEALTHY,
            Some(_) => "Unhealthy",
            None => "Unknown",
        }
    }

    /// Returns whether the list differs from the last.
    pub(crate) fn update(&mut self, plugin: &Arc<Plugin>, devices: Vec<Device>) -> bool {
        let capacity = devices.iter().map(|device| &device.id).collect::<BTreeSet<_>>().len();
        let healthy: BTreeSet<String> =
            devices.into_iter().filter(|device| device.health == HEALTHY).map(|device| device.id).collect();
        let before = self.0.get(&plugin.resource);
        let differs =
            before.is_none_or(|before| before.capacity() != capacity || before.healthy() != Some(&healthy));
        let listed = Resource::Listed { plugin: plugin.clone(), capacity, healthy: Arc::new(healthy) };
        self.0.insert(plugin.resource.clone(), listed);
        differs
    }

    /// Adds a resource whose plugin is still to list its devices. Returns whether it is new.
    pub(crate) fn add(&mut self, name: &str, capacity: usize, now: Instant) -> bool {
        let is_new = !self.contains(name);
        self.0.entry(name.to_owned()).or_insert(Resource::Lost { capacity, until: now + GRACE_PERIOD });
        is_new
    }

    /// Returns whether the resource had a plugin.
    pub(crate) fn disconnect(&mut self, name: &str, now: Instant) -> bool {
        let Some(resource) = self.0.get_mut(name).filter(|one| one.healthy().is_some()) else { return false };
        *resource = Resource::Lost { capacity: resource.capacity(), until: now + GRACE_PERIOD };
        true
    }

    pub(crate) fn next_expiry(&self) -> Option<Instant> {
        self.0.values().filter_map(Resource::expiry).min()
    }

    pub(crate) fn expire(&mut self, now: Instant) {
        let due = self.0.values_mut().filter(|resource| resource.expiry().is_some_and(|time| time <= now));
        due.for_each(|resource| *resource = Resource::Expired);
    }

    /// Returns whether any was removed.
    pub(crate) fn remove_expired(&mut self, is_used: impl Fn(&str) -> bool) -> bool {
        let before = self.0.len();
        self.0.retain(|name, resource| !matches!(resource, Resource::Expired) || is_used(name));
        self.0.len() < before
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_resource_without_a_plugin_keeps_its_capacity_for_a_while_and_its_name_while_it_is_used() {
        let (mut inventory, start) = (Inventory::default(), Instant::now());
        let counts =
            |all: &Inventory| [all.capacity(), all.allocatable(), all.admissible()].map(|it| it["a.io/x"]);
        inventory.add("a.io/x", 2, start);
        inventory.expire(start + GRACE_PERIOD / 2);
        assert!(!inventory.remove_expired(|_| false));
        assert_eq!((counts(&inventory), inventory.next_expiry()), ([2, 0, 2], Some(start + GRACE_PERIOD)));
        inventory.expire(start + GRACE_PERIOD);
        assert!(!inventory.remove_expired(|_| true));
        assert_eq!((counts(&inventory), inventory.next_expiry()), ([0, 0, 0], None));
        assert!(inventory.remove_expired(|_| false) && !inventory.contains("a.io/x"));
    }
}
