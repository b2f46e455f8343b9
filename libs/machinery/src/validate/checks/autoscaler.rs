//! HorizontalPodAutoscalers. The server checks the metrics of `autoscaling/v1` after converting them.

use super::Checks;
use super::resources::container_resource_name;
use crate::validate::Field;

pub(super) const CHECKS: Checks = &[
    ("autoscaler-bounds", bounds),
    ("autoscaler-group", group),
    ("metric", metric),
    ("metric-target", target),
    ("scaling-window", window),
    ("scaling-policy", policy),
];

/// The types of metrics with their fields, in the order in which kube-apiserver looks for one.
const SOURCES: [(&str, &str); 5] = [
    ("Object", "object"),
    ("External", "external"),
    ("Pods", "pods"),
    ("Resource", "resource"),
    ("ContainerResource", "containerResource"),
];

fn bounds(spec: Field) {
    let (least, most, metrics) = (spec.get("minReplicas"), spec.get("maxReplicas"), spec.get("metrics"));
    most.min(1);
    if least.int() > most.int() {
        most.invalid("must be greater than or equal to `minReplicas`");
    }
    // Without pods, only these metrics say when to scale up again.
    let outlives_pods = |metric: Field| matches!(metric.get("type").str(), "Object" | "External");
    if least.int().is_some_and(|least| least < 1) {
        least.invalid("must be greater than or equal to 1");
    }
    if least.int() == Some(0) && !metrics.items().any(outlives_pods) {
        metrics.forbidden(
            "must specify at least one Object or External metric to support scaling to zero replicas",
        );
    }
}

/// Of the kinds with a scale, only ReplicationController is in the core group.
fn group(target: Field) {
    let version = target.get("apiVersion");
    let text = version.str();
    if text.matches('/').count() > 1 {
        version.invalid(format!("unexpected GroupVersion string: {text}"));
    } else if text.find('/').unwrap_or(0) == 0 && target.get("kind").str() != "ReplicationController" {
        version.invalid_as(text, "apiVersion must specify API group");
    }
}

fn metric(metric: Field) {
    let kind = metric.get("type");
    if kind.is_empty() {
        kind.required("must specify a metric source type");
    }
    kind.among(&["ContainerResource", "External", "Object", "Pods", "Resource"]);
    let given = SOURCES.iter().filter(|(_, field)| metric.get(field).is_set()).count();
    for (name, field) in SOURCES {
        let source = metric.get(field);
        if source.is_set() {
            target_value(name, source);
        }
        if name == kind.str() && !source.is_set() {
            source.required("must populate information for the given metric source");
        } else if name != kind.str() && given > 1 {
            source.forbid("must populate the given metric source only");
        }
    }
}

/// Each type of metric takes some of the three values of a target.
fn target_value(kind: &str, source: Field) {
    let (value, average) = (source.get("target.value"), source.get("target.averageValue"));
    let utilization = source.get("target.averageUtilization");
    match kind {
        "Object" if !value.is_set() && !average.is_set() => {
            average.required("must set either a target value or averageValue");
        }
        "External" if average.is_set() => {
            value.forbid("may not set both a target value for metric and a per-pod target");
        }
        "External" if !value.is_set() => {
            average.required("must set either a target value for metric or a per-pod target");
        }
        "Pods" if !average.is_set() => average.required("must specify a positive target averageValue"),
        "Resource" | "ContainerResource" if utilization.is_set() => {
            average.forbid("may not set both a target raw value and a target utilization");
        }
        "Resource" | "ContainerResource" if !average.is_set() => {
            utilization.required("must set either a target raw value or a target utilization");
        }
        _ => {}
    }
    let name = source.get("name");
    if kind == "ContainerResource" && !name.is_empty() {
        container_resource_name(name.str(), name);
    }
}

fn target(target: Field) {
    let kind = target.get("type");
    if kind.is_empty() {
        kind.required("must specify a metric target type");
    }
    if !matches!(kind.str(), "Utilization" | "Value" | "AverageValue") {
        kind.invalid("must be either Utilization, Value, or AverageValue");
    }
    for amount in ["value", "averageValue"].map(|name| target.get(name)) {
        if amount.nanos().is_some_and(|nanos| nanos <= 0) {
            amount.invalid("must be positive");
        }
    }
    target.get("averageUtilization").min(1);
}

fn window(seconds: Field) {
    match seconds.int() {
        Some(..0) => seconds.invalid("must be greater than or equal to zero"),
        Some(3601..) => seconds.invalid("must be less than or equal to 3600"),
        Some(_) | None => {}
    }
}

fn policy(policy: Field) {
    let period = policy.get("periodSeconds");
    for number in [policy.get("value"), period].iter().filter(|number| number.int() < Some(1)) {
        number.invalid("must be greater than zero");
    }
    if period.int() > Some(1800) {
        period.invalid("must be less than or equal to 1800");
    }
}
