//! The `PodSecurity` plugin: Pod Security Standards as the labels of the namespace or the cluster's defaults ask for
//! them, in the modes `enforce`, `warn` and `audit`.

mod baseline;
mod pod;
mod policy;
mod restricted;
mod settings;
mod violation;

use std::collections::BTreeMap;

use litek8s_machinery::gvk::GroupResource;
use serde::Deserialize;
use serde_json::Value;

use super::attributes::{Attributes, Operation};
use crate::response::Failure;

use pod::Pod;
use policy::{Policy, Standard};
pub(crate) use settings::Settings;
use violation::plural;

/// The most pods that a change of a namespace's labels is checked against.
const MAX_EXISTING_PODS: usize = 3000;

/// Checks a pod, or the pod template of a workload, against the levels of its namespace. `enforce` refuses pods only;
/// `warn` and `audit` cover templates too.
pub(super) fn check(attributes: &Attributes<'_>, object: &Value) -> Result<(), Failure> {
    if attributes.operation == Operation::Delete {
        return Ok(());
    }
    if attributes.is_namespace() {
        warn_of_labels(attributes, object);
    }
    let Some((template, is_pod)) = template(attributes, object) else { return Ok(()) };
    let cx = attributes.cx;
    let Settings { defaults, exemptions } = &cx.configuration.pod_security;
    if let Some(reason) = exemptions.reason(cx.namespace, &cx.user.name, template) {
        attributes.annotate("pod-security.kubernetes.io/exempt", reason);
        return Ok(());
    }
    let labels = attributes.namespace_labels(Some(object)).unwrap_or_default();
    let Policy { enforce, audit, warn } = Policy::of(&labels, defaults);
    if is_pod {
        attributes.annotate("pod-security.kubernetes.io/enforce-policy", &enforce.to_string());
    }
    if [enforce, audit, warn].into_iter().all(Standard::allows_all) {
        return Ok(());
    }
    let pod = Pod::deserialize(template)
        .map_err(|error| attributes.forbidden(format!("PodSecurity cannot read the pod: {error}")))?;
    let old = attributes.old.filter(|_| is_pod).and_then(|old| Pod::deserialize(old).ok());
    if old.is_some_and(|old| !is_significant(&old, &pod)) {
        return Ok(());
    }
    if let Some(text) = audit.describe_violations(&pod) {
        attributes.annotate("pod-security.kubernetes.io/audit-violations", &format!("would violate {text}"));
    }
    if is_pod && let Some(text) = enforce.describe_violations(&pod) {
        return Err(attributes.forbidden(format!("violates {text}")));
    }
    if let Some(text) = warn.describe_violations(&pod) {
        attributes.cx.warnings.add(format!("would violate {text}"));
    }
    Ok(())
}

/// The pod or the pod template in an object, and whether the object is a pod.
fn template<'a>(attributes: &Attributes<'_>, object: &'a Value) -> Option<(&'a Value, bool)> {
    let resource = attributes.cx.resource;
    let (of, sub) =
        (GroupResource::new(resource.group.clone(), resource.plural.clone()), attributes.cx.subresource);
    match (&*of.group, &*of.resource, sub) {
        ("", "pods", "" | "ephemeralcontainers") => Some((object, true)),
        ("", "podtemplates", "") => object.get("template").map(|template| (template, false)),
        ("", "replicationcontrollers", "")
        | ("apps", "deployments" | "replicasets" | "daemonsets" | "statefulsets", "")
        | ("batch", "jobs", "") => object.pointer("/spec/template").map(|template| (template, false)),
        ("batch", "cronjobs", "") => {
            object.pointer("/spec/jobTemplate/spec/template").map(|template| (template, false))
        }
        _ => None,
    }
}

/// Whether an update makes a pod run something else. One that was admitted under a laxer level can thus still be
/// labelled, and lose its finalizers and scheduling gates. Validation refuses changes of the fields that the checks read.
fn is_significant(old: &Pod, new: &Pod) -> bool {
    let [before, after] = [old, new].map(|pod| pod.containers().map(|one| (&one.name, &one.image)));
    !before.eq(after) || baseline::app_armor_annotations(old) != baseline::app_armor_annotations(new)
}

/// Warns if the new labels of a namespace have no effect, or if its pods violate them.
fn warn_of_labels(attributes: &Attributes<'_>, namespace: &Value) {
    let (cx, name) = (attributes.cx, attributes.name);
    let Settings { defaults, exemptions } = &cx.configuration.pod_security;
    let labels = |object: &Value| attributes.namespace_labels(Some(object)).unwrap_or_default();
    let enforce = |object: &Value| Policy::of(&labels(object), defaults).enforce;
    if attributes.old.is_some_and(|old| !enforce(namespace).may_exceed(enforce(old))) {
        return;
    }
    if !exemptions.has_namespace(name) {
        warn_of_existing_pods(attributes, enforce(namespace));
    } else if let Some(policy) = Policy::describe_labels(&labels(namespace), defaults) {
        cx.warnings.add(format!(
            "namespace {name:?} is exempt from Pod Security, and the policy ({policy}) will be ignored"
        ));
    }
}

/// Names the pods of a namespace that could not be created again under its new level.
fn warn_of_existing_pods(attributes: &Attributes<'_>, enforce: Standard) {
    let (cx, namespace) = (attributes.cx, attributes.name);
    let mut stored = cx.view.list(&litek8s_store::GroupResource::new("", "pods"), Some(namespace));
    let mut by_reasons: BTreeMap<String, Vec<String>> = BTreeMap::new();
    for object in stored.by_ref().take(MAX_EXISTING_PODS) {
        let pod = serde_json::from_slice::<Value>(&object.json).ok();
        let pod = pod.filter(|pod| !cx.configuration.pod_security.exemptions.has_runtime_class_of(pod));
        let Some(pod) = pod.and_then(|pod| Pod::deserialize(&pod).ok()) else {
            continue;
        };
        let reasons: Vec<_> = enforce.violations(&pod).iter().map(|violation| violation.reason).collect();
        if !reasons.is_empty() {
            by_reasons.entry(reasons.join(", ")).or_default().push(pod.metadata.name);
        }
    }
    if let unchecked @ 1.. = stored.count() {
        let total = MAX_EXISTING_PODS + unchecked;
        cx.warnings.add(format!("new PodSecurity enforce level only checked against the first {MAX_EXISTING_PODS} of {total} existing pods"));
    }
    if !by_reasons.is_empty() {
        cx.warnings.add(format!(
            "existing pods in namespace {namespace:?} violate the new PodSecurity enforce level \"{enforce}\""
        ));
    }
    let mut groups: Vec<_> = by_reasons.into_iter().map(|(reasons, names)| (names, reasons)).collect();
    groups.sort_unstable();
    for (names, reasons) in groups {
        cx.warnings.add(match names.len() - 1 {
            0 => format!("{}: {reasons}", names[0]),
            others => format!("{} (and {others} other {}): {reasons}", names[0], plural("pod", others)),
        });
    }
}

#[cfg(test)]
mod tests;
