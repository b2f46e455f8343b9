//! Checks of the annotations of pods and pod templates that the cluster acts on.

use std::collections::BTreeSet;

use litek8s_reconcile::strconv::quote;
use serde_json::Value;

use super::placement::toleration;
use super::volume::relative_path;
use super::{Checks, container};
use crate::validate::Field;

pub(super) const CHECKS: Checks = &[("pod-annotations", of_pod), ("pod-template", of_template)];

const MIRROR: &str = "kubernetes.io/config.mirror";
const TOLERATIONS: &str = "scheduler.alpha.kubernetes.io/tolerations";
const DELETION_COST: &str = "controller.kubernetes.io/pod-deletion-cost";
const SECCOMP_OF_POD: &str = "seccomp.security.alpha.kubernetes.io/pod";
/// This and the next are followed by the name of a container.
const SECCOMP: &str = "container.seccomp.security.alpha.kubernetes.io/";
const APPARMOR: &str = "container.apparmor.security.beta.kubernetes.io/";

fn of_pod(pod: Field) {
    let (annotations, spec) = (pod.get("metadata.annotations"), pod.get("spec"));
    well_known(annotations, spec);
    let Some(old) = annotations.old() else { return profiles_agree(annotations, spec) };
    let removed = annotations.with(old).keys().filter(|key| !annotations.key(key).is_set());
    for key in annotations.keys().chain(removed) {
        let noun = match key {
            MIRROR => "mirror pod annotation",
            _ if key.starts_with(APPARMOR) => "AppArmor annotations",
            _ => continue,
        };
        let verb = if old[key].is_null() { "add" } else { "remove or update" };
        if annotations.key(key).changed() {
            annotations.key(key).forbidden(format!("may not {verb} {noun}"));
        }
    }
}

/// kube-apiserver reports the labels and annotations of a template without `metadata` in their path.
fn of_template(template: Field) {
    let [labels, annotations] =
        ["labels", "annotations"].map(|name| template.get(name).with(&template.value()["metadata"][name]));
    labels.labels();
    annotations.annotations();
    well_known(annotations, template.get("spec"));
    profiles_agree(annotations, template.get("spec"));
    if !template.get("spec.ephemeralContainers").is_empty() {
        template
            .get("spec.ephemeralContainers")
            .forbidden("ephemeral containers not allowed in pod template");
    }
}

fn well_known(annotations: Field, spec: Field) {
    let mut containers = BTreeSet::new();
    for (key, value) in annotations.entries() {
        let text = value.str();
        if key == MIRROR && spec.get("nodeName").is_empty() {
            value.invalid("must set spec.nodeName if mirror pod annotation is set");
        } else if key == DELETION_COST
            && (text.parse::<i32>().is_err() || text != "0" && text.starts_with(['+', '0']))
        {
            value.invalid("must be a 32bit integer");
        } else if key == TOLERATIONS && !text.is_empty() {
            let shown_at = annotations.get(key);
            match serde_json::from_str::<Option<Vec<Value>>>(text).map(Value::from) {
                Ok(list) => shown_at.with(&list).items().for_each(toleration),
                Err(error) => annotations.invalid_as(key, error.to_string()),
            }
        } else if key == SECCOMP_OF_POD || key.starts_with(SECCOMP) {
            let shown_at = annotations.get(key);
            match text.strip_prefix("localhost/") {
                Some(path) => relative_path(shown_at.with(&path.into())),
                None if matches!(text, "runtime/default" | "docker/default" | "unconfined") => {}
                None => shown_at.invalid_as(text, "must be a valid seccomp profile"),
            }
        } else if let Some(name) = key.strip_prefix(APPARMOR) {
            if containers.is_empty() {
                container::each(spec, |container| _ = containers.insert(container.get("name").str()));
            }
            if !containers.contains(name) {
                value.invalid_as(name, "container not found");
            }
            if !matches!(text, "" | "runtime/default" | "unconfined") && !text.starts_with("localhost/") {
                value.invalid(format!("invalid AppArmor profile name: {}", quote(text)));
            }
        }
    }
}

/// Where a profile is given both by a field and by the annotation that the field replaced, both say the same.
fn profiles_agree(annotations: Field, spec: Field) {
    const SECCOMP_FIELD: &str = "securityContext.seccompProfile";
    const APPARMOR_FIELD: &str = "securityContext.appArmorProfile";
    agrees(annotations.key(SECCOMP_OF_POD), spec.get(SECCOMP_FIELD), "seccomp");
    if !annotations.keys().any(|key| key.starts_with(SECCOMP) || key.starts_with(APPARMOR)) {
        return;
    }
    container::each(spec, |container| {
        let name = container.get("name").str();
        agrees(annotations.key(&format!("{SECCOMP}{name}")), container.get(SECCOMP_FIELD), "seccomp");
        let own = container.get(APPARMOR_FIELD);
        let profile = if own.is_set() { own } else { own.with(spec.get(APPARMOR_FIELD).value()) };
        agrees(annotations.key(&format!("{APPARMOR}{name}")), profile, "apparmor");
    });
}

fn agrees(annotation: Field, profile: Field, noun: &str) {
    let (text, name) = (annotation.str(), profile.get("localhostProfile"));
    let same_type = match profile.get("type").str() {
        _ if !annotation.is_set() => return,
        "Unconfined" => text == "unconfined",
        "RuntimeDefault" => matches!(text, "runtime/default" | "docker/default"),
        "Localhost" => text.starts_with("localhost/"),
        _ => return,
    };
    if !same_type {
        profile.get("type").forbidden(format!("{noun} type in annotation and field must match"));
    } else if text.strip_prefix("localhost/").is_some_and(|annotated| annotated != name.str()) {
        name.forbidden(format!("{noun} profile in annotation and field must match"));
    }
}
