//! Pods: their initial phase, their QoS class, which changes are allowed, and the grace period of their deletion.
//!
//! Unlike kube-apiserver, this server keeps the obsolete annotations `pod.alpha.kubernetes.io/init-containers` and
//! `init-container-statuses` and their beta forms. Dropping them would change stored templates, and so replace their
//! pods. It also does not default a pod's own huge pages from its containers: the scheduler and quotas use their sum.

mod apparmor;
mod change;
mod label_keys;
mod policy_fence;
mod resize;

use litek8s_machinery::field::FieldError;
use litek8s_machinery::object::metadata;
use litek8s_machinery::validate::check;
use litek8s_workloads::amount;
use serde_json::{Value, json};

use super::{Strategy, WriteContext};
use crate::authorization::MIRROR;
use crate::response::Failure;

/// The default grace period of a pod's deletion, in seconds.
const GRACE: i64 = 30;

/// The behaviour of Pods.
pub(super) struct Pod;

impl Strategy for Pod {
    fn needs_after_write(&self) -> bool {
        false
    }

    fn returns_deleted(&self) -> bool {
        true
    }

    fn prepare_create(&self, cx: &WriteContext<'_>, object: &mut Value) -> Result<(), Failure> {
        policy_fence::prepare(cx, object, None);
        amount::default_pod_requests(metadata::object(object, "spec"));
        label_keys::merge(object);
        apparmor::fill(object);
        let class = qos_class(&object["spec"]);
        object["status"] = json!({"phase": "Pending", "qosClass": class});
        if !list(&object["spec"], "schedulingGates").is_empty() {
            object["status"]["conditions"] = json!([{
                "type": "PodScheduled", "status": "False", "reason": "SchedulingGated",
                "message": "Scheduling is blocked due to non-empty scheduling gates",
                "lastTransitionTime": object["metadata"]["creationTimestamp"],
            }]);
        }
        let spec = metadata::object(object, "spec");
        if spec["preemptionPolicy"].is_null() {
            spec["preemptionPolicy"] = Value::from("PreemptLowerPriority");
        }
        if spec["priority"].is_null() {
            spec["priority"] = Value::from(0);
        }
        Ok(())
    }

    fn prepare_update(&self, cx: &WriteContext<'_>, object: &mut Value, old: &Value) -> Result<(), Failure> {
        match cx.subresource {
            "" => {
                // Admission filled these in, so a manifest that is sent again lacks them.
                keep_if_absent(object, old, "spec", &["priority", "preemptionPolicy"]);
                if !old["spec"]["resources"]["requests"].is_null() {
                    amount::default_pod_requests(&mut object["spec"]);
                }
            }
            "ephemeralcontainers" => keep_all_but(object, old, "ephemeralContainers"),
            "resize" => resize::prepare(object, old),
            "status" => {
                // Clients that are older than these fields drop them.
                keep_if_absent(object, old, "status", &["observedGeneration", "qosClass"]);
            }
            _ => {}
        }
        policy_fence::prepare(cx, object, Some(old));
        Ok(())
    }

    fn validate(&self, cx: &WriteContext<'_>, object: &Value, old: Option<&Value>) -> Vec<FieldError> {
        let spec = &object["spec"];
        let Some(old) = old else { return unfit_for_creation(spec) };
        let is_static = !old["metadata"]["annotations"][MIRROR].is_null();
        match cx.subresource {
            "ephemeralcontainers" if is_static => {
                vec![FieldError::forbidden("spec", "static pods do not support ephemeral containers")]
            }
            "resize" if old["spec"]["os"]["name"] == "windows" => {
                vec![FieldError::forbidden("spec", "windows pods cannot be resized")]
            }
            "resize" if is_static => {
                vec![FieldError::forbidden("spec", "static pods cannot be resized")]
            }
            "" if *spec != old["spec"] => change::update(spec, &old["spec"]),
            "ephemeralcontainers" => change::ephemeral(spec, &old["spec"]),
            "resize" => resize::validate(object, old),
            "status" if !old["status"]["qosClass"].is_null() => check(object, Some(old), |pod| {
                pod.get("status.qosClass").immutable();
            }),
            _ => Vec::new(),
        }
    }

    fn grace_period(&self, object: &Value, asked: Option<i64>) -> Option<i64> {
        let phase = object["status"]["phase"].as_str().unwrap_or_default();
        let node = object["spec"]["nodeName"].as_str().unwrap_or_default();
        // No kubelet would complete the deletion of a pod that is not scheduled or has ended.
        if node.is_empty() || matches!(phase, "Failed" | "Succeeded") {
            return None;
        }
        let own = object["spec"]["terminationGracePeriodSeconds"].as_i64().unwrap_or(GRACE);
        Some(asked.unwrap_or(own).max(0)).filter(|seconds| *seconds > 0)
    }
}

/// Fields that a pod cannot have on creation.
fn unfit_for_creation(spec: &Value) -> Vec<FieldError> {
    let mut errors = Vec::new();
    if !list(spec, "ephemeralContainers").is_empty() {
        errors.push(FieldError::forbidden("spec.ephemeralContainers", "cannot be set on create"));
    }
    if spec["nodeName"].as_str().is_some_and(|node| !node.is_empty())
        && !list(spec, "schedulingGates").is_empty()
    {
        let detail = "cannot be set until all schedulingGates have been cleared";
        errors.push(FieldError::forbidden("spec.nodeName", detail));
    }
    errors
}

/// A list in an object; empty if it is absent.
fn list<'a>(object: &'a Value, field: &str) -> &'a [Value] {
    object[field].as_array().map(Vec::as_slice).unwrap_or_default()
}

fn keep_if_absent(object: &mut Value, old: &Value, part: &str, fields: &[&str]) {
    for field in fields {
        if object[part][field].is_null() && !old[part][field].is_null() {
            metadata::object(object, part)[field] = old[part][field].clone();
        }
    }
}

/// Reverts all changes to the pod except those of one field of its spec.
fn keep_all_but(object: &mut Value, old: &Value, field: &str) {
    let given = std::mem::replace(object, old.clone());
    copy_field(metadata::object(object, "spec"), &given["spec"], field);
    metadata::set(object, "managedFields", metadata::field(&given, "managedFields").cloned());
}

/// Gives a field its value in `from`, or removes it. An assignment by index would store `null` for an absent one.
fn copy_field(to: &mut Value, from: &Value, field: &str) {
    let Some(fields) = to.as_object_mut() else { return };
    match from.get(field).filter(|value| !value.is_null()) {
        None => fields.remove(field),
        Some(value) => fields.insert(field.to_owned(), value.clone()),
    };
}

/// `Guaranteed` when every container limits CPU and memory to what it requests, `BestEffort` when no container has
/// requests or limits. If the pod has resources as a whole, these decide.
fn qos_class(spec: &Value) -> &'static str {
    let mut any = false;
    let mut guaranteed = true;
    let lists = ["containers", "initContainers"];
    let containers = lists.iter().flat_map(|l| spec[*l].as_array().into_iter().flatten());
    let whole = spec["resources"].as_object().is_some_and(|stated| !stated.is_empty());
    for container in if whole { vec![spec] } else { containers.collect() } {
        for resource in ["cpu", "memory"] {
            let of = |field: &str| amount::of(&container["resources"][field][resource]);
            let limit = of("limits").unwrap_or(0);
            let request = of("requests").unwrap_or(limit);
            any |= limit > 0 || request > 0;
            guaranteed &= limit > 0 && request == limit;
        }
    }
    match (any, guaranteed) {
        (false, _) => "BestEffort",
        (true, true) => "Guaranteed",
        (true, false) => "Burstable",
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_class_follows_requests_and_limits() {
        let pod = |resources: Value| json!({"containers": [{"name": "a", "resources": resources}]});
        assert_eq!(qos_class(&pod(json!({}))), "BestEffort");
        assert_eq!(qos_class(&pod(json!({"requests": {"cpu": "1"}}))), "Burstable");
        assert_eq!(qos_class(&pod(json!({"limits": {"cpu": "1", "memory": "1Gi"}}))), "Guaranteed");
        let whole = json!({"containers": [{}], "resources": {"limits": {"cpu": "1", "memory": "1Gi"}}});
        assert_eq!(qos_class(&whole), "Guaranteed");
    }

    #[test]
    fn only_a_running_pod_on_a_node_gets_grace() {
        let pod = |node: &str, phase: &str| json!({"spec": {"nodeName": node}, "status": {"phase": phase}});
        assert_eq!(Pod.grace_period(&pod("", "Pending"), None), None);
        assert_eq!(Pod.grace_period(&pod("n", "Succeeded"), Some(5)), None);
        assert_eq!(Pod.grace_period(&pod("n", "Running"), None), Some(30));
        assert_eq!(Pod.grace_period(&pod("n", "Running"), Some(0)), None);
    }
}
