//! Checks of containers: what a node could not run as it is asked, or would run with other rights than it shows.

use serde_json::Value;

use super::workload::items;
use crate::field::{FieldError, Path};
use crate::quantity;
use crate::validate::{full, qualified_name_errors};

/// The fields that only a container has which keeps running.
const OF_LONG_RUNNING: [&str; 4] = ["lifecycle", "livenessProbe", "readinessProbe", "startupProbe"];

/// The fields of a pod that a variable can have as its value.
const VARIABLE_FIELDS: [&str; 9] = [
    "metadata.name",
    "metadata.namespace",
    "metadata.uid",
    "spec.nodeName",
    "spec.serviceAccountName",
    "status.hostIP",
    "status.hostIPs",
    "status.podIP",
    "status.podIPs",
];

/// The fields of a pod that a file of the downward API can hold.
const FILE_FIELDS: [&str; 5] =
    ["metadata.annotations", "metadata.labels", "metadata.name", "metadata.namespace", "metadata.uid"];

pub(super) fn security_context(context: &Value, path: &Path<'_>, errors: &mut Vec<FieldError>) {
    if context["allowPrivilegeEscalation"] != false {
        return;
    }
    if context["privileged"] == true {
        let detail = "cannot set `allowPrivilegeEscalation` to false and `privileged` to true";
        errors.push(FieldError::invalid(path, context.clone(), detail));
    }
    if items(&context["capabilities"], "add").iter().any(|capability| capability == "CAP_SYS_ADMIN") {
        let detail = "cannot set `allowPrivilegeEscalation` to false and `capabilities.Add` CAP_SYS_ADMIN";
        errors.push(FieldError::invalid(path, context.clone(), detail));
    }
}

/// Every resource is known or has a domain, and what cannot be overcommitted is requested as it is limited.
pub(super) fn resources(resources: &Value, path: &Path<'_>, errors: &mut Vec<FieldError>) {
    for kind in ["limits", "requests"] {
        let list = path.child(kind);
        for name in resources[kind].as_object().into_iter().flat_map(|amounts| amounts.keys()) {
            let standard = matches!(name.as_str(), "cpu" | "memory" | "ephemeral-storage");
            if !standard && !name.starts_with("hugepages-") && !name.contains('/') && !full(errors) {
                let detail = "must be a standard resource for containers";
                errors.push(FieldError::invalid(list.key(name), name.as_str(), detail));
            }
        }
    }
    for (name, request) in resources["requests"].as_object().into_iter().flatten() {
        let is_extended = name.contains('/') && !name.contains("kubernetes.io/");
        if !(is_extended || name.starts_with("hugepages-")) || full(errors) {
            continue;
        }
        let amount = |value: &Value| value.as_str().and_then(quantity::nanos);
        let limit = &resources["limits"][name];
        if limit.is_null() {
            let detail = "Limit must be set for non overcommitable resources";
            errors.push(FieldError::required(path.child("limits"), detail));
        } else if amount(request) < amount(limit) {
            let detail = format!("must be equal to {name} limit of {}", limit.as_str().unwrap_or_default());
            errors.push(FieldError::invalid(path.child("requests"), request.clone(), detail));
        }
    }
}

pub(super) fn init_container(container: &Value, path: &Path<'_>, errors: &mut Vec<FieldError>) {
    if container["restartPolicy"] == "Always" {
        return;
    }
    for field in OF_LONG_RUNNING.into_iter().filter(|field| !container[field].is_null()) {
        let detail = "may not be set for init containers without restartPolicy=Always";
        errors.push(FieldError::forbidden(path.child(field), detail));
    }
}

/// Ephemeral containers get no resources, ports, probes or subPaths, and their target is a container of the pod.
pub(super) fn ephemeral_containers(
    list: &Value,
    spec: &Value,
    path: &Path<'_>,
    errors: &mut Vec<FieldError>,
) {
    const DETAIL: &str = "cannot be set for an Ephemeral Container";
    let is_set = |value: &Value| match value {
        Value::Null => false,
        Value::Array(items) => !items.is_empty(),
        Value::Object(fields) => !fields.is_empty(),
        Value::String(text) => !text.is_empty(),
        Value::Bool(_) | Value::Number(_) => true,
    };
    for (at, container) in list.as_array().into_iter().flatten().enumerate() {
        let at = path.index(at);
        for field in
            OF_LONG_RUNNING.into_iter().chain(["ports", "resources", "resizePolicy", "restartPolicy"])
        {
            if is_set(&container[field]) {
                errors.push(FieldError::forbidden(at.child(field), DETAIL));
            }
        }
        let mounts = at.child("volumeMounts");
        for (index, mount) in items(container, "volumeMounts").iter().enumerate() {
            for field in ["subPath", "subPathExpr"].into_iter().filter(|field| is_set(&mount[field])) {
                errors.push(FieldError::forbidden(mounts.index(index).child(field), DETAIL));
            }
        }
        let target = &container["targetContainerName"];
        let mut others = items(spec, "containers").iter().chain(items(spec, "initContainers"));
        if is_set(target) && !others.any(|other| other["name"] == *target) {
            errors.push(FieldError::not_found(at.child("targetContainerName"), target.clone()));
        }
        if full(errors) {
            return;
        }
    }
}

pub(super) fn variable_field(field: &Value, path: &Path<'_>, errors: &mut Vec<FieldError>) {
    // `spec.host` is the first name of `spec.nodeName`.
    if field != "spec.host" {
        field_path(field, &VARIABLE_FIELDS, path, errors);
    }
}

pub(super) fn file_field(field: &Value, path: &Path<'_>, errors: &mut Vec<FieldError>) {
    field_path(field, &FILE_FIELDS, path, errors);
}

/// One of `known`, or one label or annotation as in `metadata.labels['app']`.
fn field_path(field: &Value, known: &[&str], path: &Path<'_>, errors: &mut Vec<FieldError>) {
    let text = field.as_str().unwrap_or_default();
    let key = match text.strip_suffix("']").and_then(|rest| rest.split_once("['")) {
        Some(("metadata.labels", key)) => key.to_owned(),
        Some(("metadata.annotations", key)) => key.to_lowercase(),
        _ if text.is_empty() || known.contains(&text) => return,
        _ => return errors.push(FieldError::not_supported(path, text, known)),
    };
    for detail in qualified_name_errors(&key) {
        errors.push(FieldError::invalid(path, key.as_str(), detail));
    }
}

pub(super) fn trimmed_image(container: &Value, path: &Path<'_>, errors: &mut Vec<FieldError>) {
    if let Some(image) = container["image"].as_str().filter(|image| image.trim() != *image) {
        errors.push(FieldError::invalid(
            path.child("image"),
            image,
            "must not have leading or trailing whitespace",
        ));
    }
}
