//! Checks of fields that exclude or bound each other. None of them looks at the stored object.

use serde_json::Value;

use crate::field::{FieldError, Path};
use crate::quantity;
use crate::validate::full;

const SEVERAL: &str = "may not have more than one field specified at a time";

pub(super) fn environment_value(variable: &Value, path: &Path<'_>, errors: &mut Vec<FieldError>) {
    let Some(sources) = variable["valueFrom"].as_object() else { return };
    let has_value = variable["value"].as_str().is_some_and(|value| !value.is_empty());
    let detail = match sources.values().filter(|source| !source.is_null()).count() {
        0 => "must specify one of: `fieldRef`, `resourceFieldRef`, `configMapKeyRef` or `secretKeyRef`",
        _ if has_value => "may not be specified when `value` is not empty",
        1 => return,
        _ => SEVERAL,
    };
    errors.push(FieldError::invalid(path.child("valueFrom"), "", detail));
}

pub(super) fn environment_sources(list: &Value, path: &Path<'_>, errors: &mut Vec<FieldError>) {
    for source in list.as_array().into_iter().flatten() {
        let detail = match (source["configMapRef"].is_null(), source["secretRef"].is_null()) {
            (true, true) => "must specify one of: `configMapRef` or `secretRef`",
            (false, false) => SEVERAL,
            (true, false) | (false, true) => continue,
        };
        if !full(errors) {
            errors.push(FieldError::invalid(path, "", detail));
        }
    }
}

pub(super) fn requests_within_limits(resources: &Value, path: &Path<'_>, errors: &mut Vec<FieldError>) {
    // kube-apiserver rounds both up to thousandths before it compares them.
    let millis = |text: &str| Some(quantity::nanos(text)?.saturating_add(999_999).div_euclid(1_000_000));
    for (name, request) in resources["requests"].as_object().into_iter().flatten() {
        let Some((request, limit)) = request.as_str().zip(resources["limits"][name].as_str()) else {
            continue;
        };
        if millis(request).zip(millis(limit)).is_some_and(|(request, limit)| request > limit) && !full(errors)
        {
            let detail = format!("must be less than or equal to {name} limit of {limit}");
            errors.push(FieldError::invalid(path.child("requests"), request, detail));
        }
    }
}

/// Whether a number or a percentage is zero.
fn is_zero(bound: &Value) -> bool {
    bound.as_i64().or_else(|| bound.as_str()?.strip_suffix('%')?.parse().ok()) == Some(0)
}

pub(super) fn deployment_strategy(strategy: &Value, path: &Path<'_>, errors: &mut Vec<FieldError>) {
    let (bounds, path) = (&strategy["rollingUpdate"], path.child("rollingUpdate"));
    let unavailable = &bounds["maxUnavailable"];
    if strategy["type"] == "Recreate" && !bounds.is_null() {
        errors.push(FieldError::forbidden(path, "may not be specified when strategy `type` is 'Recreate'"));
    } else if is_zero(unavailable) && is_zero(&bounds["maxSurge"]) {
        let detail = "may not be 0 when `maxSurge` is 0";
        errors.push(FieldError::invalid(path.child("maxUnavailable"), unavailable.clone(), detail));
    }
}

pub(super) fn stateful_set_strategy(strategy: &Value, path: &Path<'_>, errors: &mut Vec<FieldError>) {
    let bounds = &strategy["rollingUpdate"];
    if strategy["type"] == "OnDelete" && !bounds.is_null() {
        let detail = "only allowed for updateStrategy 'RollingUpdate'";
        errors.push(FieldError::invalid(path.child("rollingUpdate"), bounds.clone(), detail));
    }
}

pub(super) fn daemon_set_bounds(bounds: &Value, path: &Path<'_>, errors: &mut Vec<FieldError>) {
    match (is_zero(&bounds["maxSurge"]), is_zero(&bounds["maxUnavailable"])) {
        (true, true) => {
            errors.push(FieldError::required(path.child("maxUnavailable"), "cannot be 0 when maxSurge is 0"));
        }
        (false, false) => {
            let detail = "may not be set when maxUnavailable is non-zero";
            errors.push(FieldError::invalid(path.child("maxSurge"), bounds["maxSurge"].clone(), detail));
        }
        (true, false) | (false, true) => {}
    }
}

pub(super) fn budget_bound(spec: &Value, path: &Path<'_>, errors: &mut Vec<FieldError>) {
    if !spec["minAvailable"].is_null() && !spec["maxUnavailable"].is_null() {
        let detail = "minAvailable and maxUnavailable cannot be both set";
        errors.push(FieldError::invalid(path, spec.clone(), detail));
    }
}

pub(super) fn replica_bounds(spec: &Value, path: &Path<'_>, errors: &mut Vec<FieldError>) {
    if let Some((least, most)) = spec["minReplicas"].as_i64().zip(spec["maxReplicas"].as_i64())
        && most < least
    {
        let detail = "must be greater than or equal to `minReplicas`";
        errors.push(FieldError::invalid(path.child("maxReplicas"), most, detail));
    }
}
