//! The number of pods that a budget expects: the replicas of their controllers or, for an absolute `minAvailable`, the
//! present pods.

use std::collections::BTreeMap;
use std::sync::Arc;

use litek8s_machinery::resource::Resource;
use litek8s_store::{GroupResource, Object, ObjectKey, OwnerReference};
use serde_json::Value;

use crate::facts::Facts;
use crate::kind::Kind;
use crate::pod::Pod;
use crate::read;

/// The expected pods of a budget.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct Expected {
    /// How many pods there should be.
    pub(super) pods: i64,
    /// How many of them have to be healthy.
    pub(super) healthy: i64,
}

/// The expected pods, or why they cannot be determined.
pub(super) fn expected(facts: &Facts<'_>, spec: &Value, pods: &[Pod<'_>]) -> Result<Expected, String> {
    let (unavailable, available) = (&spec["maxUnavailable"], &spec["minAvailable"]);
    if !unavailable.is_null() {
        let pods = scales(facts, pods)?;
        let healthy = (pods - read::share(unavailable, pods, true, 0)).max(0);
        return Ok(Expected { pods, healthy });
    }
    if let Some(healthy) = available.as_i64() {
        return Ok(Expected { pods: i64::try_from(pods.len()).unwrap_or(i64::MAX), healthy });
    }
    if available.is_null() {
        return Ok(Expected { pods: 0, healthy: 0 });
    }
    let pods = scales(facts, pods)?;
    Ok(Expected { pods, healthy: read::share(available, pods, true, 0) })
}

/// The sum of the replicas of all controllers of these pods. Pods without a controller are ignored.
fn scales(facts: &Facts<'_>, pods: &[Pod<'_>]) -> Result<i64, String> {
    let mut scales: BTreeMap<&str, i64> = BTreeMap::new();
    let mut seen: BTreeMap<&str, &str> = BTreeMap::new();
    for pod in pods {
        let Some(owner) = pod.object.meta.controller() else { continue };
        if seen.contains_key(owner.uid.as_str()) {
            continue;
        }
        let (top, replicas) = scale_of(facts, pod.object, owner)?;
        seen.insert(&owner.uid, top);
        scales.insert(top, replicas);
    }
    Ok(scales.values().sum())
}

/// The UID and the replicas of the object that determines the number of pods: for the ReplicaSet of a Deployment, the
/// Deployment.
fn scale_of<'a>(facts: &Facts<'a>, pod: &Object, owner: &OwnerReference) -> Result<(&'a str, i64), String> {
    let (served, set) = find(facts, pod, owner)?;
    let missing = || format!("found no controllers for pod {:?}", pod.key.name);
    let set = set.ok_or_else(missing)?;
    if Kind::of_owner(owner) == Some(Kind::ReplicaSet)
        && let Some(above) = set.meta.controller().filter(|o| Kind::of_owner(o) == Some(Kind::Deployment))
        && let Ok((served, Some(deployment))) = find(facts, set, above)
    {
        return Ok((&deployment.meta.uid, replicas(facts, served, deployment)?));
    }
    Ok((&set.meta.uid, replicas(facts, served, set)?))
}

/// The resource and the object that an owner reference names; no object if its UID differs.
fn find<'a>(
    facts: &Facts<'a>,
    of: &Object,
    owner: &OwnerReference,
) -> Result<(&'a Resource, Option<&'a Arc<Object>>), String> {
    let (group, version) = owner.api_version.split_once('/').unwrap_or(("", &owner.api_version));
    let in_version = |version: &str| facts.discovery.resource(group, version, &owner.kind);
    let served = in_version(version).or_else(|| in_version(""));
    let Some(served) = served else {
        return Err(format!("no matches for kind {:?} in version {:?}", owner.kind, owner.api_version));
    };
    let namespace = if served.namespaced { &*of.key.namespace } else { "" };
    let key = ObjectKey::new(GroupResource::new(&served.group, &served.plural), namespace, &owner.name);
    let object = facts.view.get(&key);
    Ok((served, object.filter(|object| object.meta.uid == owner.uid)))
}

/// The replicas that the object's `scale` subresource shows.
fn replicas(facts: &Facts<'_>, resource: &Resource, object: &Arc<Object>) -> Result<i64, String> {
    let value = read::value(object).unwrap_or_default();
    // A custom resource may be stored in another version than the reference names, with the field elsewhere.
    let version = read::text(&value["apiVersion"]).rsplit('/').next().unwrap_or_default();
    let stored = facts.discovery.resource(&resource.group, version, &resource.kind);
    let path = match stored.and_then(|stored| stored.scale.as_ref()).or(resource.scale.as_ref()) {
        Some(paths) => &*paths.spec_replicas,
        None if resource.subresource("scale").is_some() => ".spec.replicas",
        None => {
            let dot = if resource.group.is_empty() { "" } else { "." };
            let (plural, group) = (&resource.plural, &resource.group);
            return Err(format!("{plural}{dot}{group} does not implement the scale subresource"));
        }
    };
    Ok(path.split('.').skip(1).fold(&value, |value, field| &value[field]).as_i64().unwrap_or(0))
}
