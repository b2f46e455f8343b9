//! Counts the usage of a quota. All objects of its namespace are read once; after that, only those that have changed.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Mutex, PoisonError};

use litek8s_store::{EventKind, GroupResource, Object, ObjectKey, Revision, View};
use serde_json::{Value, json};

use super::{scope, usage};
use crate::amount::{self, Amounts};

/// A sum beyond this may have saturated, so nothing can be subtracted from it.
const MAX_EXACT: i128 = i128::MAX / 4;
/// Sums of deleted quotas are dropped when there are more than this many sums.
const MIN_SWEEP: usize = 64;

/// Counts what quotas have in use. It remembers sums, but its answers depend only on its arguments.
#[derive(Debug, Default)]
pub struct Counter {
    sums: Mutex<BTreeMap<(ObjectKey, GroupResource), Sum>>,
}

/// The usage of one resource under one quota, at one revision.
#[derive(Debug)]
struct Sum {
    revision: Revision,
    scopes: [Value; 2],
    used: Amounts,
}

impl Counter {
    /// The usage of all objects of one resource that the scopes in the quota's `spec` select.
    pub fn used(&self, view: &View, quota: &ObjectKey, spec: &Value, resource: &GroupResource) -> Amounts {
        let lock = || self.sums.lock().unwrap_or_else(PoisonError::into_inner);
        let key = (quota.clone(), resource.clone());
        let scopes = [spec["scopes"].clone(), spec["scopeSelector"].clone()];
        let known = lock().remove(&key).filter(|sum| sum.scopes == scopes);
        let is_new = known.is_none();
        let used = known.and_then(|sum| sum.advance(view, quota, spec, resource)).unwrap_or_else(|| {
            let mut used = Amounts::new();
            for object in view.list(resource, Some(&quota.namespace)) {
                amount::add(&mut used, &of_object(spec, object));
            }
            used
        });
        let mut sums = lock();
        if is_new && sums.len() > MIN_SWEEP {
            sums.retain(|(quota, _), _| view.get(quota).is_some());
        }
        sums.insert(key, Sum { revision: view.revision(), scopes, used: used.clone() });
        used
    }
}

impl Sum {
    /// The usage in `view`, from the changes since. `None` if they are not known, or counting again is cheaper.
    fn advance(
        mut self,
        view: &View,
        quota: &ObjectKey,
        spec: &Value,
        resource: &GroupResource,
    ) -> Option<Amounts> {
        let limit = view.count(resource).saturating_add(1);
        let events = view.events_of(resource, self.revision, limit).ok()?;
        if self.revision > view.revision() || events.len() == limit {
            return None;
        }
        for event in events.iter().filter(|event| event.object.key.namespace == quota.namespace) {
            if self.used.values().any(|amount| !(0..MAX_EXACT).contains(amount)) {
                return None;
            }
            for (name, amount) in event.previous.iter().flat_map(|before| of_object(spec, before)) {
                let sum = self.used.entry(name).or_default();
                *sum = sum.saturating_sub(amount);
            }
            if event.kind != EventKind::Deleted {
                amount::add(&mut self.used, &of_object(spec, &event.object));
            }
        }
        Some(self.used)
    }
}

fn of_object(spec: &Value, object: &Object) -> Amounts {
    let resource = &object.key.resource;
    // The usage of other resources does not depend on the object's content, so it need not be parsed.
    let value = if is_measured(resource) { parsed(object) } else { Value::Null };
    if scope::covers(spec, resource, &value) { usage::of(resource, &value) } else { Amounts::new() }
}

/// The quota's status (`hard` and `used`) as counted in `view`.
pub(crate) fn status(counter: &Counter, view: &View, quota: &ObjectKey, spec: &Value) -> Value {
    let hard = spec["hard"].as_object();
    let mut used = Amounts::new();
    let counted: BTreeSet<GroupResource> =
        hard.into_iter().flatten().map(|(name, _)| counted(name)).collect();
    for resource in &counted {
        amount::add(&mut used, &counter.used(view, quota, spec, resource));
    }
    let mut shown = json!({});
    for (name, limit) in hard.into_iter().flatten() {
        let amount = used.get(name).copied().unwrap_or(0);
        shown[name.as_str()] = json!(amount::show(amount, limit.as_str().unwrap_or_default()));
    }
    json!({"hard": spec["hard"], "used": shown})
}

/// Whether an update can change how much the object uses, or which quota scopes select it.
pub(crate) fn is_recounted(before: &Object, after: &Object) -> bool {
    let resource = &after.key.resource;
    if !is_measured(resource) {
        return false;
    }
    let (before, after) = (parsed(before), parsed(after));
    usage::of(resource, &before) != usage::of(resource, &after)
        || before["spec"]["activeDeadlineSeconds"] != after["spec"]["activeDeadlineSeconds"]
        || scope::volume_classes(&before) != scope::volume_classes(&after)
}

fn parsed(object: &Object) -> Value {
    crate::read::value(object).unwrap_or_default()
}

/// Whether the usage depends on the object's content and not only on its existence.
fn is_measured(resource: &GroupResource) -> bool {
    usage::is_device_claim(resource)
        || resource.group.is_empty()
            && matches!(&*resource.resource, "pods" | "services" | "persistentvolumeclaims")
}

/// The resource whose objects count for an entry of `spec.hard`.
fn counted(name: &str) -> GroupResource {
    if let Some(name) = name.strip_prefix("count/") {
        let (resource, group) = name.split_once('.').unwrap_or((name, ""));
        return GroupResource::new(group, resource);
    }
    if name.ends_with(usage::DEVICES) {
        return GroupResource::new("resource.k8s.io", "resourceclaims");
    }
    let resource = match name {
        "services" | "services.nodeports" | "services.loadbalancers" => "services",
        "requests.storage" => "persistentvolumeclaims",
        name if name.contains(".storageclass.storage.k8s.io/") => "persistentvolumeclaims",
        name if usage::COUNTED.contains(&name) => name,
        _ => "pods",
    };
    GroupResource::new("", resource)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::kind::Kind;
    use crate::tests::World;

    #[test]
    fn a_sum_that_follows_changes_equals_a_new_count() {
        let (mut world, counter) = (World::new(), Counter::default());
        let quota = Kind::ResourceQuota.key("default", "q");
        let mut older = world.index().0;
        for step in 0..120_usize {
            let name = format!("p{}", step * 5 % 11);
            let container =
                json!({"name": "c", "resources": {"requests": {"cpu": format!("{}m", step % 4)}}});
            match world.find(Kind::Pod, &name) {
                None => world.add(Kind::Pod, &name, json!({"spec": {"containers": [container]}})),
                Some(_) if step % 3 == 0 => world.gone(Kind::Pod, &name),
                Some(_) => world.edit(Kind::Pod, &name, |pod| pod["status"]["phase"] = json!("Succeeded")),
            }
            let spec = if step < 60 { json!({}) } else { json!({"scopes": ["NotBestEffort"]}) };
            let view = world.index().0;
            for view in [&view, if step % 7 == 0 { &older } else { &view }] {
                let [followed, counted] = [&counter, &Counter::default()].map(|counter| {
                    let mut used = counter.used(view, &quota, &spec, Kind::Pod.resource());
                    used.retain(|_, amount| *amount != 0);
                    used
                });
                assert_eq!(followed, counted, "step {step}");
            }
            older = view;
        }
    }
}
