//! Which container has which devices, and which the next one gets. Pure.

use std::collections::BTreeSet;

use k8s_openapi::api::core::v1::Pod;
use serde::{Deserialize, Serialize};

use crate::devices::error::Error;
use crate::devices::messages::ContainerEdits;

/// One resource of one container.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Key {
    /// Its UID.
    pub(crate) pod: String,
    pub(crate) container: String,
    pub(crate) resource: String,
}

impl Key {
    pub(crate) fn new(pod: &Pod, container: &str, resource: &str) -> Self {
        let pod = pod.metadata.uid.clone().unwrap_or_default();
        Self { pod, container: container.to_owned(), resource: resource.to_owned() }
    }
}

/// Devices that a container has until its pod ends.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct Allocation {
    pub(crate) key: Key,
    pub(crate) ids: Vec<String>,
    /// `None` until the plugin has answered in this boot.
    pub(crate) edits: Option<ContainerEdits>,
    /// Whether each start of the container needs the plugin.
    pub(crate) pre_start_required: bool,
}

impl Allocation {
    pub(crate) fn reserved(key: Key, ids: Vec<String>) -> Self {
        Self { key, ids, edits: None, pre_start_required: false }
    }
}

/// At least `count` healthy devices that a container may have.
#[derive(Debug)]
pub(crate) struct Candidates {
    /// Those that its pod has already, its own first. They go before the others, because the scheduler counts them once.
    pub(crate) held: Vec<String>,
    pub(crate) free: Vec<String>,
    pub(crate) count: usize,
}

impl Candidates {
    /// A preferred device that is no candidate is ignored.
    pub(crate) fn choose(mut self, preferred: &[String]) -> Vec<String> {
        let preferred: BTreeSet<&String> = preferred.iter().collect();
        self.free.sort_by_key(|id| !preferred.contains(id));
        self.held.into_iter().chain(self.free).take(self.count).collect()
    }
}

/// Those of all pods.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub(crate) struct Allocations(pub(crate) Vec<Allocation>);

impl Allocations {
    pub(crate) fn get(&self, key: &Key) -> Option<&Allocation> {
        self.0.iter().find(|one| one.key == *key)
    }

    pub(crate) fn set(&mut self, allocation: Allocation) {
        match self.0.iter_mut().find(|one| one.key == allocation.key) {
            Some(present) => *present = allocation,
            None => self.0.push(allocation),
        }
    }

    pub(crate) fn candidates(
        &self,
        pod: &Pod,
        key: &Key,
        count: usize,
        healthy: &BTreeSet<String>,
    ) -> Result<Candidates, Error> {
        let others = self.0.iter().filter(|one| one.key.resource == key.resource && one.key != *key);
        let (reusable, taken): (Vec<&Allocation>, Vec<&Allocation>) = others.partition(|one| {
            one.key.pod == key.pod && !run_together(pod, &one.key.container, &key.container)
        });
        let mut free = healthy.clone();
        for id in taken.iter().flat_map(|one| &one.ids) {
            free.remove(id);
        }
        if free.len() < count {
            return Err(Error::Insufficient {
                resource: key.resource.clone(),
                requested: count,
                available: free.len(),
            });
        }
        let of_pod = self.get(key).into_iter().chain(reusable).flat_map(|one| &one.ids);
        let held = of_pod.filter_map(|id| free.take(id)).collect();
        Ok(Candidates { held, free: free.into_iter().collect(), count })
    }
}

/// Two containers do, unless the earlier is an init container that runs to its end.
fn run_together(pod: &Pod, one: &str, other: &str) -> bool {
    let mut init = pod.spec.iter().flat_map(|spec| spec.init_containers.iter().flatten());
    init.find(|earlier| earlier.name == one || earlier.name == other).is_none_or(litek8s_podspec::is_sidecar)
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    /// `who` is `POD/CONTAINER`, and each letter is a device.
    fn allocate(
        all: &mut Allocations,
        who: &str,
        count: usize,
        healthy: &str,
        preferred: &str,
    ) -> Option<String> {
        let (uid, container) = who.split_once('/').unwrap();
        let init =
            json!([{"name": "first"}, {"name": "sidecar", "restartPolicy": "Always"}, {"name": "last"}]);
        let pod = json!({"metadata": {"uid": uid}, "spec": {"initContainers": init, "containers": []}});
        let pod: Pod = serde_json::from_value(pod).unwrap();
        let key = Key::new(&pod, container, "a.io/x");
        let candidates =
            all.candidates(&pod, &key, count, &healthy.chars().map(String::from).collect()).ok()?;
        let ids = candidates.choose(&preferred.chars().map(String::from).collect::<Vec<_>>());
        all.set(Allocation::reserved(key, ids.clone()));
        Some(ids.concat())
    }

    #[test]
    fn only_containers_that_never_run_together_share_a_device() {
        let mut all = Allocations::default();
        let steps = [
            ("p/first", 2, Some("ab")),
            ("q/app", 1, Some("c")),
            ("p/sidecar", 1, Some("a")),
            ("p/last", 1, Some("b")),
            ("p/app", 1, Some("b")),
            ("p/second", 1, Some("d")),
            ("r/first", 1, None),
        ];
        // The second round is a boot.
        for (who, count, expected) in steps.into_iter().chain(steps) {
            assert_eq!(allocate(&mut all, who, count, "abcd", "").as_deref(), expected, "{who}");
        }
    }

    #[test]
    fn a_plugin_chooses_only_among_free_devices() {
        let mut all = Allocations::default();
        assert_eq!(allocate(&mut all, "p/app", 1, "abcd", "d").unwrap(), "d");
        assert_eq!(allocate(&mut all, "q/app", 2, "abcd", "dzcc").unwrap(), "ca");
    }

    #[test]
    fn only_a_device_that_has_not_come_back_is_replaced() {
        let mut all = Allocations::default();
        allocate(&mut all, "p/app", 2, "cd", "");
        assert_eq!(allocate(&mut all, "p/app", 2, "d", ""), None);
        assert_eq!(allocate(&mut all, "p/app", 2, "abd", "").unwrap(), "da");
    }
}
