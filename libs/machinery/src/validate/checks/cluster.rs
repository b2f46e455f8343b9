//! The kinds that have only a rule or two: ConfigMaps, Secrets, Namespaces, disruption budgets and APIServices.

use litek8s_reconcile::strconv::quote;

use super::Checks;
use super::event::has_time;
use crate::resource::NameRule;
use crate::validate::name::config_key_errors;
use crate::validate::{Field, qualified_name_errors};

pub(super) const CHECKS: Checks = &[
    ("data-keys", data_keys),
    ("namespace-finalizers", finalizers),
    ("pod-security-labels", pod_security_labels),
    ("budget-bounds", budget_bounds),
    ("standard-conditions", conditions),
    ("api-service", api_service),
];

const REASON: &str = "a condition reason must start with alphabetic character, optionally followed by a string of alphanumeric characters or '_,:', and must end with an alphanumeric character or '_' (e.g. 'my_name',  or 'MY_NAME',  or 'MyName',  or 'ReasonA,ReasonB',  or 'ReasonA:ReasonB', regex used for validation is '[A-Za-z]([A-Za-z0-9_,:]*[A-Za-z0-9_])?')";

fn data_keys(data: Field) {
    for (key, entry) in data.entries() {
        config_key_errors(key).into_iter().for_each(|detail| entry.invalid_as(key, detail));
    }
}

fn finalizers(list: Field) {
    for name in list.items().map(|item| item.str()) {
        let mut details = qualified_name_errors(name);
        if !name.contains('/') && !matches!(name, "kubernetes" | "orphan" | "foregroundDeletion") {
            details.push("name is neither a standard finalizer name nor is it fully qualified".to_owned());
        }
        details.into_iter().for_each(|detail| list.invalid_as(name, detail));
    }
}

/// The levels and versions of the Pod Security Standards that a Namespace asks for.
fn pod_security_labels(labels: Field) {
    let is_minor = |text: &str| text.parse::<u32>().is_ok_and(|minor| minor.to_string() == text);
    for (key, label) in labels.entries() {
        let text = label.str();
        match key.strip_prefix("pod-security.kubernetes.io/") {
            Some("enforce" | "audit" | "warn")
                if !matches!(text, "privileged" | "baseline" | "restricted") =>
            {
                label.invalid("must be one of privileged, baseline, restricted");
            }
            Some("enforce-version" | "audit-version" | "warn-version")
                if text != "latest" && !text.strip_prefix("v1.").is_some_and(is_minor) =>
            {
                label.invalid(r#"must be "latest" or "v1.x""#);
            }
            Some(_) | None => {}
        }
    }
}

fn budget_bounds(spec: Field) {
    let bounds = [spec.get("minAvailable"), spec.get("maxUnavailable")];
    if bounds.iter().all(Field::is_set) {
        spec.invalid("minAvailable and maxUnavailable cannot be both set");
    }
    for bound in bounds {
        bound.int_or_percent();
        bound.max_100_percent();
    }
}

/// A list of `meta/v1.Condition`.
fn conditions(list: Field) {
    list.unique(&["type"]);
    for condition in list.items() {
        condition.get("type").qualified_name();
        condition.get("status").among(&["False", "True", "Unknown"]);
        condition.get("observedGeneration").min(0);
        if !has_time(condition.get("lastTransitionTime")) {
            condition.get("lastTransitionTime").required("");
        }
        let reason = condition.get("reason");
        let is_word = reason.str().starts_with(|c: char| c.is_ascii_alphabetic())
            && !reason.str().ends_with([',', ':'])
            && reason.str().bytes().all(|byte| byte.is_ascii_alphanumeric() || b"_,:".contains(&byte));
        if reason.require() && !is_word {
            reason.invalid(REASON);
        }
        reason.max_bytes(1024);
        condition.get("message").max_bytes(32 * 1024);
    }
}

fn api_service(service: Field) {
    let (name, group, version) =
        (service.get("metadata.name"), service.get("spec.group"), service.get("spec.version"));
    let wanted = format!("{}.{}", version.str(), group.str());
    if name.str() != wanted {
        name.invalid(format!("must be `spec.version+\".\"+spec.group`: {}", quote(&wanted)));
    }
    if !group.is_empty() {
        group.name(NameRule::Subdomain);
    } else if version.str() != "v1" {
        group.required("only v1 may have an empty group and it better be legacy kube");
    }
    version.name(NameRule::Dns1035);
    for (field, most) in [("spec.groupPriorityMinimum", 20_000), ("spec.versionPriority", 1000)] {
        if !service.get(field).int().is_some_and(|priority| (1..=most).contains(&priority)) {
            service.get(field).invalid(format!("must be positive and less than {most}"));
        }
    }
    let port = service.get("spec.service.port");
    if port.int().is_some_and(|port| !(1..=65535).contains(&port)) {
        port.invalid("port is not valid: must be between 1 and 65535, inclusive");
    }
}
