//! The registered drivers. During an upgrade a driver may have two instances: the newer gets the calls, and the driver is
//! registered until both are gone. Registration needs no API server.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, SystemTime};

use crate::RegisterError;
use crate::{Handler, Plugin};
use k8s_openapi::api::storage::v1::CSIDriver;
use kube::ResourceExt;
use litek8s_client::{Client, Selector};
use tokio::sync::watch;
use tokio_util::task::AbortOnDropHandle;

use crate::csi::api::Watched;
use crate::csi::driver::Driver;
use crate::csi::messages::Map;
use crate::csi::names::check_file_name;

/// How long a call waits for its driver, which is still registering when the agent has just started.
const REGISTRATION_TIMEOUT: Duration = Duration::from_secs(2);
const MAX_NAME: usize = 63;
/// The least `nodeAllocatableUpdatePeriodSeconds`.
const MIN_UPDATE_PERIOD: i64 = 10;

/// When an instance's socket was made, and a number that is never used again.
type InstanceKey = (SystemTime, u64);

/// The instances of each driver that has been registered since the agent's start.
#[derive(Clone, Debug, Default, PartialEq)]
pub(crate) struct Drivers(BTreeMap<String, BTreeMap<InstanceKey, Arc<Driver>>>);

impl Drivers {
    pub(crate) fn get(&self, name: &str) -> Option<Arc<Driver>> {
        self.0.get(name)?.values().next_back().cloned()
    }

    /// `None` is a driver that has deregistered.
    pub(crate) fn all(&self) -> BTreeMap<String, Option<Arc<Driver>>> {
        self.0.keys().map(|name| (name.clone(), self.get(name))).collect()
    }
}

#[derive(Clone)]
pub(crate) struct Registry {
    client: Client,
    drivers: watch::Sender<Drivers>,
    registrations: Arc<AtomicU64>,
}

impl Registry {
    pub(crate) fn new(client: Client) -> Self {
        Self { client, drivers: watch::Sender::default(), registrations: Arc::default() }
    }

    pub(crate) fn subscribe(&self) -> watch::Receiver<Drivers> {
        self.drivers.subscribe()
    }

    pub(crate) fn get(&self, name: &str) -> Option<Arc<Driver>> {
        self.drivers.borrow().get(name)
    }

    pub(crate) async fn require(&self, name: &str) -> Result<Arc<Driver>, String> {
        let mut drivers = self.subscribe();
        drop(
            tokio::time::timeout(REGISTRATION_TIMEOUT, drivers.wait_for(|all| all.get(name).is_some())).await,
        );
        self.get(name)
            .ok_or_else(|| format!("driver name {name} not found in the list of registered CSI drivers"))
    }

    /// Asks a driver again how many volumes the node can have (KEP-4876).
    pub(crate) async fn update_limit(&self, name: &str) {
        let Some(old) = self.get(name) else { return };
        match Driver::query(old.endpoint.clone()).await {
            Ok(new) if new.limit == old.limit => {}
            Ok(new) => self.drivers.send_modify(|drivers| {
                let instances = drivers.0.get_mut(name).into_iter().flat_map(|all| all.values_mut());
                for instance in instances.filter(|instance| instance.endpoint == new.endpoint) {
                    Arc::make_mut(instance).limit = new.limit;
                }
            }),
            Err(error) => {
                tracing::warn!(driver = name, %error, "failed to update the volume limit, keeping it")
            }
        }
    }

    /// Its watch is also the one that volumes use, so that none of them waits for a list.
    async fn update_limit_periodically(self, name: String) {
        let mut object = Watched::<CSIDriver>::new(&self.client, Selector::named(&name));
        loop {
            let Some(seconds) =
                object.get().and_then(|object| object.spec.node_allocatable_update_period_seconds)
            else {
                object.changed().await;
                continue;
            };
            let period = Duration::from_secs(seconds.max(MIN_UPDATE_PERIOD).unsigned_abs());
            if tokio::time::timeout(period, object.changed()).await.is_err() {
                self.update_limit(&name).await;
            }
        }
    }
}

impl Handler for Registry {
    type Registration = Registration;

    async fn register(&self, plugin: Plugin) -> Result<Registration, RegisterError> {
        check(&plugin.kind, &plugin.name, &plugin.versions).map_err(RegisterError::Unsupported)?;
        let (name, driver) =
            (plugin.name, Driver::query(plugin.endpoint).await.map_err(RegisterError::Call)?);
        let node = self.client.node().borrow().clone();
        if let Some(node) = node {
            missing_labels(&driver.topology, node.labels()).map_err(RegisterError::Topology)?;
        }
        tracing::info!(driver = %name, endpoint = %driver.endpoint.path().display(), "registered a CSI driver");
        let key = (plugin.created, self.registrations.fetch_add(1, Ordering::Relaxed));
        self.drivers.send_modify(|drivers| {
            drivers.0.entry(name.clone()).or_default().insert(key, Arc::new(driver));
        });
        let updates = tokio::spawn(self.clone().update_limit_periodically(name.clone()));
        Ok(Registration {
            drivers: self.drivers.clone(),
            name,
            key,
            _updates: AbortOnDropHandle::new(updates),
        })
    }
}

pub(crate) struct Registration {
    drivers: watch::Sender<Drivers>,
    name: String,
    key: InstanceKey,
    _updates: AbortOnDropHandle<()>,
}

impl Drop for Registration {
    fn drop(&mut self) {
        self.drivers.send_if_modified(|drivers| {
            drivers.0.get_mut(&self.name).and_then(|all| all.remove(&self.key)).is_some()
        });
    }
}

fn check(kind: &str, name: &str, versions: &[String]) -> Result<(), String> {
    if kind != "CSIPlugin" {
        return Err(format!("no handler registered for plugin type: {kind}"));
    }
    // One name that the API refuses would keep all drivers out of the CSINode.
    let is_label = |part: &str| check_file_name(part).is_ok() && !part.ends_with('-') && !part.contains('_');
    if name.len() > MAX_NAME || !name.split('.').all(is_label) {
        return Err(format!(
            "the driver name {name:?} is not a domain name of at most {MAX_NAME} characters"
        ));
    }
    if !versions.iter().any(|version| version.trim_start_matches('v').starts_with("1.")) {
        return Err(format!("the driver {name} offers CSI {versions:?}, and this node needs 1.x"));
    }
    Ok(())
}

/// The part of a driver's `topology` that is not among the Node's `labels`. No label changes: volumes depend on them.
pub(crate) fn missing_labels(topology: &Map, labels: &Map) -> Result<Map, String> {
    let missing = topology.iter().filter_map(|(key, value)| match labels.get(key) {
        None => Some(Ok((key.clone(), value.clone()))),
        Some(label) if label == value => None,
        Some(label) => Some(Err(format!(
            "detected topology value collision: the driver reports {key}={value}, and the Node has {key}={label}"
        ))),
    });
    missing.collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_driver_of_csi_1_with_a_valid_name_registers() {
        let accepts =
            |kind: &str, name: &str, version: &str| check(kind, name, &[version.to_owned()]).is_ok();
        assert!(accepts("CSIPlugin", "nfs.csi.k8s.io", "1.0.0") && accepts("CSIPlugin", "A-b", "v1.9"));
        assert!(!accepts("DRAPlugin", "a", "1.0.0") && !accepts("CSIPlugin", "a", "0.3.0"));
        for name in ["", "..", "a/b", "a..b", "a-", "a_b", &"a".repeat(64)] {
            assert!(!accepts("CSIPlugin", name, "1.0.0"), "{name}");
        }
    }

    #[test]
    fn a_label_is_added_and_never_changed() {
        let zone = |name: &str| Map::from([("zone".to_owned(), name.to_owned())]);
        assert_eq!(missing_labels(&zone("a"), &Map::new()), Ok(zone("a")));
        assert_eq!(missing_labels(&zone("a"), &zone("a")), Ok(Map::new()));
        assert!(missing_labels(&zone("a"), &zone("b")).is_err());
    }
}
