//! The `ResourceQuota` plugin: a write and the updates of the quotas that it is charged to are committed together, so
//! that concurrent writes cannot exceed a quota.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, PoisonError};

use bytes::Bytes;
use litek8s_machinery::gvk::GroupResource as Gr;
use litek8s_machinery::object::metadata;
use litek8s_machinery::status::Status;
use litek8s_store::{Command, GroupResource, Object, ObjectKey, Precondition, View};
use litek8s_workloads::amount;
use litek8s_workloads::quota::{Counter, scope, usage};
use serde_json::{Value, json};
use tokio::sync::OwnedMutexGuard;

use crate::admission::{Admission, ServedResource};
use crate::decoding;
use crate::response::Failure;

/// One lock per namespace with quotas. Every write there updates the quota objects, so concurrent writers would only
/// conflict and retry; the lock lets them write one after another.
#[derive(Default)]
pub(super) struct Turns {
    turns: Mutex<BTreeMap<String, Arc<tokio::sync::Mutex<()>>>>,
}

/// The right to write in a namespace with quotas, until it is dropped; `None` for a namespace without quotas.
pub(crate) type Turn = Option<OwnedMutexGuard<()>>;

impl Turns {
    /// Waits for the turn, if the namespace has quotas.
    pub(super) async fn enter(&self, view: &View, namespace: &str) -> Turn {
        quotas(view, namespace).next()?;
        let turn = {
            let mut turns = self.turns.lock().unwrap_or_else(PoisonError::into_inner);
            turns.retain(|_, turn| Arc::strong_count(turn) > 1);
            turns.entry(namespace.to_owned()).or_default().clone()
        };
        Some(turn.lock_owned().await)
    }
}

fn quotas<'a>(view: &'a View, namespace: &'a str) -> impl Iterator<Item = &'a Arc<Object>> + use<'a> {
    let resource = GroupResource::new("", "resourcequotas");
    let listed: Vec<_> =
        if namespace.is_empty() { Vec::new() } else { view.list(&resource, Some(namespace)).collect() };
    listed.into_iter()
}

/// The updates of the namespace's quotas that belong to this write, or 403 if it would exceed one.
///
/// `new` is the object that is written; `old` is the stored object that it replaces, if any.
pub(crate) fn charge(
    admission: &Admission,
    view: &View,
    served: &dyn ServedResource,
    namespace: &str,
    new: &Value,
    old: Option<&Value>,
) -> Result<Vec<Command>, Failure> {
    let mut commands = Vec::new();
    for quota in quotas(view, namespace) {
        let value: Value = decoding::stored(quota).unwrap_or_default();
        if let Some(object) =
            charge_one(&admission.quota_usage, view, served, (&quota.key, &value), new, old)?
        {
            let precondition =
                Precondition { uid: Some(quota.meta.uid.as_str().into()), revision: Some(quota.revision) };
            let claims = quota.claims.to_vec();
            commands.push(Command::Update { key: quota.key.clone(), object, precondition, claims });
        }
    }
    Ok(commands)
}

/// The quota object with its new usage, or `None` if the write does not increase anything that the quota limits.
fn charge_one(
    counter: &Counter,
    view: &View,
    served: &dyn ServedResource,
    (key, quota): (&ObjectKey, &Value),
    new: &Value,
    old: Option<&Value>,
) -> Result<Option<Bytes>, Failure> {
    let spec = &quota["spec"];
    let Some(hard) = spec["hard"].as_object() else { return Ok(None) };
    let resource = served.key();
    if !scope::covers(spec, resource, new) {
        return Ok(None);
    }
    let refuse = |why: String| {
        let gr = Gr::new(served.resource().group.clone(), served.resource().plural.clone());
        Err(Status::forbidden(&gr, metadata::text(new, "name"), why))
    };
    let name = metadata::text(quota, "name");
    if old.is_none()
        && let Some(missing) = usage::missing(resource, new, hard)
    {
        return refuse(format!("failed quota: {name}: {missing}"));
    }
    let mut added = usage::of(resource, new);
    if let Some(old) = old.filter(|old| scope::covers(spec, resource, old)) {
        for (name, amount) in usage::of(resource, old) {
            *added.entry(name).or_default() -= amount;
        }
    }
    added.retain(|name, amount| *amount > 0 && hard.contains_key(name));
    if added.is_empty() {
        return Ok(None);
    }
    // Usage is counted from the stored objects, not taken from the quota's status, so deleted objects are never
    // charged.
    let used = counter.used(view, key, spec, resource);
    let text = |name: &str| hard.get(name).map(|h| h.as_str().map_or_else(|| h.to_string(), str::to_owned));
    let limit = |name: &str| hard.get(name).and_then(amount::of).unwrap_or(0);
    let now = |name: &str| used.get(name).copied().unwrap_or(0);
    let over: Vec<&String> =
        added.iter().filter(|(name, more)| now(name) + **more > limit(name)).map(|(name, _)| name).collect();
    if !over.is_empty() {
        let list = |amount: &dyn Fn(&str) -> i128| {
            let shown = |name: &&String| {
                format!("{name}={}", amount::show(amount(name), &text(name).unwrap_or_default()))
            };
            over.iter().map(shown).collect::<Vec<_>>().join(",")
        };
        return refuse(format!(
            "exceeded quota: {name}, requested: {}, used: {}, limited: {}",
            list(&|name| added.get(name).copied().unwrap_or(0)),
            list(&now),
            list(&limit),
        ));
    }
    let mut quota = quota.clone();
    metadata::set(&mut quota, "resourceVersion", None);
    let hard = spec["hard"].clone();
    let status = metadata::object(&mut quota, "status");
    let before = status["used"].as_object().cloned().unwrap_or_default();
    let mut shown = json!({});
    for (name, limit) in hard.as_object().into_iter().flatten() {
        let like = limit.as_str().unwrap_or_default();
        let known = used.contains_key(name) || added.contains_key(name);
        shown[name.as_str()] = match before.get(name).filter(|_| !known) {
            Some(before) => before.clone(),
            None => json!(amount::show(now(name) + added.get(name).copied().unwrap_or(0), like)),
        };
    }
    status["hard"] = hard;
    status["used"] = shown;
    Ok(Some(Bytes::from(quota.to_string())))
}

#[cfg(test)]
mod tests;
