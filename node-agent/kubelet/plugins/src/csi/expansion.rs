//! What a claim's status asks of the node, and the status with which the node answers (KEP-284, KEP-1790). Pure.

use std::collections::BTreeMap;

use crate::Code;
use k8s_openapi::api::core::v1::{PersistentVolumeClaim, PersistentVolumeClaimCondition};
use k8s_openapi::apimachinery::pkg::api::resource::Quantity;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::Time;
use kube::ResourceExt;
use litek8s_podspec::quantity::units;
use serde_json::{Value, json};

const NOT_REQUIRED: &str = "volume.kubernetes.io/node-expansion-not-required";
const IN_PROGRESS: &str = "NodeResizeInProgress";
const PENDING_CONDITION: &str = "FileSystemResizePending";
const ERROR_CONDITION: &str = "NodeResizeError";
const RESIZE_CONDITIONS: [&str; 4] =
    [PENDING_CONDITION, ERROR_CONDITION, "Resizing", "ControllerResizeError"];
/// With these, a driver says that this size will never work.
const INFEASIBLE: [Code; 3] = [Code::InvalidArgument, Code::OutOfRange, Code::NotFound];

#[derive(Clone, Debug, PartialEq)]
pub(crate) enum Expansion {
    /// The resizer has handed over, and follows the progress in `allocatedResourceStatuses`.
    Allocated(Quantity),
    /// A resizer from before KEP-1790 has. The size is the PersistentVolume's.
    Legacy,
    /// Another node has finished the expansion of a shared volume, and has written the status.
    Shared(Quantity),
}

pub(crate) fn storage(resources: Option<&BTreeMap<String, Quantity>>) -> Option<&Quantity> {
    resources?.get("storage")
}

fn conditions(claim: &PersistentVolumeClaim) -> &[PersistentVolumeClaimCondition] {
    claim.status.as_ref().and_then(|status| status.conditions.as_deref()).unwrap_or_default()
}

/// `known_size` is the PersistentVolume's when this node mounted it, or what the node has expanded it to since.
pub(crate) fn needed(claim: &PersistentVolumeClaim, known_size: i64) -> Option<Expansion> {
    let status = claim.status.as_ref()?;
    let (capacity, allocated) =
        (storage(status.capacity.as_ref())?, storage(status.allocated_resources.as_ref()));
    let is_shared = status.access_modes.iter().flatten().any(|mode| mode == "ReadWriteMany");
    let is_pending = conditions(claim).iter().any(|condition| condition.type_ == PENDING_CONDITION);
    match status.allocated_resource_statuses.as_ref().and_then(|all| all.get("storage")).map(String::as_str) {
        Some("NodeResizePending" | IN_PROGRESS) => allocated.cloned().map(Expansion::Allocated),
        Some(_) => None,
        None if is_pending || (allocated.is_none() && units(capacity) < known_size) => {
            Some(Expansion::Legacy)
        }
        None if is_shared
            && units(capacity) > known_size
            && !claim.annotations().contains_key(NOT_REQUIRED) =>
        {
            Some(Expansion::Shared(capacity.clone()))
        }
        None => None,
    }
}

/// This and the next two are merge patches of the status.
pub(crate) fn started() -> Value {
    json!({"allocatedResourceStatuses": {"storage": IN_PROGRESS}})
}

pub(crate) fn finished(claim: &PersistentVolumeClaim, size: &Quantity) -> Value {
    let others: Vec<_> =
        conditions(claim).iter().filter(|one| !RESIZE_CONDITIONS.contains(&one.type_.as_str())).collect();
    let statuses = claim.status.iter().flat_map(|status| status.allocated_resource_statuses.iter().flatten());
    json!({
        "capacity": {"storage": size},
        "conditions": (!others.is_empty()).then_some(others),
        "allocatedResourceStatuses": statuses.map(|(name, _)| name).any(|name| name != "storage").then(|| json!({"storage": null})),
    })
}

/// After the driver has refused `size`. `NodeResizeInfeasible` hands the claim back to the resizer, so it is also the
/// answer to a repeated failure when the user has asked for another size since.
pub(crate) fn refused(
    claim: &PersistentVolumeClaim,
    size: &Quantity,
    code: Code,
    cause: &str,
    now: Time,
) -> Value {
    let (earlier, mut all): (Vec<_>, Vec<_>) =
        conditions(claim).iter().cloned().partition(|one| one.type_ == ERROR_CONDITION);
    all.push(PersistentVolumeClaimCondition {
        type_: ERROR_CONDITION.to_owned(),
        status: "True".to_owned(),
        message: Some(format!("failed to expand pvc with {cause}")),
        last_transition_time: earlier.first().and_then(|one| one.last_transition_time.clone()).or(Some(now)),
        ..PersistentVolumeClaimCondition::default()
    });
    let requested = claim.spec.as_ref().and_then(|spec| storage(spec.resources.as_ref()?.requests.as_ref()));
    let is_outdated = !earlier.is_empty() && requested.map(units) != Some(units(size));
    let status = if INFEASIBLE.contains(&code) || is_outdated { "NodeResizeInfeasible" } else { IN_PROGRESS };
    json!({"conditions": all, "allocatedResourceStatuses": {"storage": status}})
}

#[cfg(test)]
mod tests {
    use super::*;

    fn claim(mut status: Value) -> PersistentVolumeClaim {
        status["capacity"] = json!({"storage": "10"});
        serde_json::from_value(
            json!({"metadata": {}, "spec": {"resources": {"requests": {"storage": "20"}}}, "status": status}),
        )
        .unwrap()
    }

    fn size(bytes: i64) -> Quantity {
        Quantity(bytes.to_string())
    }

    fn with_conditions(types: &[&str]) -> Value {
        json!({"conditions": types.iter().map(|one| json!({"type": one, "status": "True"})).collect::<Value>()})
    }

    #[test]
    fn the_node_expands_only_in_its_turn() {
        let at = |status: &str| json!({"allocatedResources": {"storage": "20"}, "allocatedResourceStatuses": {"storage": status}});
        for (status, known_size, expected) in [
            (json!({}), 10, None),
            (json!({}), 5, None),
            (json!({}), 20, Some(Expansion::Legacy)),
            (with_conditions(&[PENDING_CONDITION]), 10, Some(Expansion::Legacy)),
            (at("ControllerResizeInProgress"), 20, None),
            (at("NodeResizePending"), 10, Some(Expansion::Allocated(size(20)))),
            (at(IN_PROGRESS), 20, Some(Expansion::Allocated(size(20)))),
            (at("NodeResizeInfeasible"), 20, None),
            (json!({"accessModes": ["ReadWriteMany"]}), 5, Some(Expansion::Shared(size(10)))),
            (json!({"accessModes": ["ReadWriteMany"]}), 10, None),
        ] {
            assert_eq!(needed(&claim(status.clone()), known_size), expected, "{status}");
        }
    }

    #[test]
    fn success_removes_only_the_conditions_of_a_resize() {
        let patch = finished(
            &claim(with_conditions(&[PENDING_CONDITION, "ModifyingVolume", ERROR_CONDITION])),
            &size(20),
        );
        assert_eq!(patch["conditions"], with_conditions(&["ModifyingVolume"])["conditions"]);
        assert_eq!(patch["capacity"]["storage"], "20");
    }

    #[test]
    fn an_impossible_or_outdated_size_goes_back_to_the_resizer() {
        for (earlier, bytes, code, expected) in [
            ("Resizing", 20, Code::OutOfRange, "NodeResizeInfeasible"),
            ("Resizing", 30, Code::Internal, IN_PROGRESS),
            (ERROR_CONDITION, 20, Code::Internal, IN_PROGRESS),
            (ERROR_CONDITION, 30, Code::Internal, "NodeResizeInfeasible"),
        ] {
            let now = Time(k8s_openapi::jiff::Timestamp::UNIX_EPOCH);
            let patch = refused(&claim(with_conditions(&[earlier])), &size(bytes), code, "no", now);
            assert_eq!(patch["allocatedResourceStatuses"]["storage"], expected);
        }
    }
}
