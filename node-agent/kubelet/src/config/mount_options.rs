//! Repeats the restrictions among a PersistentVolume's `mountOptions` on its mounts in a container. crun remounts each
//! bind mount with just the options that it is given, and so would lift them.

use std::collections::BTreeMap;
use std::sync::Arc;

use k8s_openapi::api::core::v1::{Container, PersistentVolume};

use super::mounts::in_container;

/// Each is undone by a later option of the same name without `no`.
const RESTRICTIONS: [&str; 4] = ["nodev", "noexec", "nosuid", "nosymfollow"];

/// `options` are by the destinations of mounts, and `volumes` by their names in the pod.
pub(super) fn add_restrictions(
    options: &mut BTreeMap<String, Vec<String>>,
    container: &Container,
    volumes: &BTreeMap<String, Arc<PersistentVolume>>,
) {
    for mount in container.volume_mounts.iter().flatten() {
        let spec = volumes.get(&mount.name).and_then(|volume| volume.spec.as_ref());
        let Some(given) = spec.and_then(|spec| spec.mount_options.as_ref()) else { continue };
        for restriction in RESTRICTIONS {
            let mut all = given.iter().flat_map(|list| list.split(','));
            let name = restriction.trim_start_matches("no");
            if all.rfind(|option| option.trim_start_matches("no") == name) == Some(restriction) {
                options.entry(in_container(&mount.mount_path)).or_default().push(restriction.to_owned());
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;
    use crate::config::fixtures::parse;

    #[test]
    fn only_restrictions_that_still_hold_reach_the_container() {
        let volume = parse(json!({"spec": {"mountOptions": ["nodev,noexec", "rshared", "dev"]}}));
        let container = parse(json!({"volumeMounts": [{"name": "v", "mountPath": "/v/"}, {"name": "w"}]}));
        let mut options = BTreeMap::new();
        add_restrictions(&mut options, &container, &BTreeMap::from([("v".to_owned(), Arc::new(volume))]));
        assert_eq!(json!(options), json!({"/v": ["noexec"]}));
    }
}
