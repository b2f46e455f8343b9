//! How the node's part of a pod's status joins the parts of others: conditions of controllers, the QoS class.

use k8s_openapi::api::core::v1::{PodCondition, PodStatus};
use litek8s_pod_worker::CONDITION_TYPES;
use serde_json::{Value, json};

/// The status after `ours` was written over `present`, with conditions sorted by type.
pub(super) fn merge(present: Option<&PodStatus>, ours: &PodStatus) -> PodStatus {
    let present = present.cloned().unwrap_or_default();
    let mut conditions = ours.conditions.clone().unwrap_or_default();
    let is_foreign = |condition: &PodCondition| {
        !CONDITION_TYPES.contains(&condition.type_.as_str()) && !has(ours, &condition.type_)
    };
    conditions.extend(present.conditions.iter().flatten().filter(|condition| is_foreign(condition)).cloned());
    conditions.sort_by(|a, b| a.type_.cmp(&b.type_));
    let ours = ours.clone();
    PodStatus {
        conditions: Some(conditions),
        phase: ours.phase,
        reason: ours.reason,
        message: ours.message,
        start_time: ours.start_time,
        observed_generation: ours.observed_generation,
        host_ip: ours.host_ip,
        host_ips: ours.host_ips,
        pod_ip: ours.pod_ip,
        pod_ips: ours.pod_ips,
        init_container_statuses: ours.init_container_statuses,
        container_statuses: ours.container_statuses,
        ephemeral_container_statuses: ours.ephemeral_container_statuses,
        resources: ours.resources,
        allocated_resources: ours.allocated_resources,
        ..present
    }
}

/// Whether writing `ours` would change nothing.
pub(super) fn is_current(present: Option<&PodStatus>, ours: &PodStatus) -> bool {
    let mut sorted = present.cloned().unwrap_or_default();
    sorted.conditions.get_or_insert_default().sort_by(|a, b| a.type_.cmp(&b.type_));
    merge(present, ours) == sorted
}

/// The strategic merge patch that does what [`merge`] does, also to conditions that others have written meanwhile. The
/// UID keeps it from a later pod of the same name.
pub(super) fn patch(uid: &str, present: Option<&PodStatus>, ours: &PodStatus) -> Value {
    let set = ours.conditions.iter().flatten().map(|condition| {
        let mut set = json!(condition);
        // What a patch leaves out stays.
        (set["reason"], set["message"]) = (json!(condition.reason), json!(condition.message));
        set
    });
    let ended =
        CONDITION_TYPES.iter().filter(|kind| present.is_some_and(|it| has(it, kind)) && !has(ours, kind));
    let conditions: Vec<Value> =
        set.chain(ended.map(|kind| json!({"type": kind, "$patch": "delete"}))).collect();
    let replaced = |mut list: Value| {
        if let Some(items) = list.as_array_mut() {
            items.push(json!({"$patch": "replace"}));
        }
        list
    };
    // A request that was resized to zero is removed.
    let allocated = ours.allocated_resources.as_ref().map(|now| {
        let before = present.and_then(|present| present.allocated_resources.as_ref());
        let all = before.into_iter().flatten().chain(now);
        all.map(|(name, _)| (name.clone(), json!(now.get(name)))).collect::<Value>()
    });
    json!({
        "metadata": {"uid": uid},
        "status": {
            "conditions": conditions,
            "phase": ours.phase,
            "reason": ours.reason,
            "message": ours.message,
            "startTime": ours.start_time,
            "observedGeneration": ours.observed_generation,
            "hostIP": ours.host_ip,
            "hostIPs": replaced(json!(ours.host_ips)),
            "podIP": ours.pod_ip,
            "podIPs": replaced(json!(ours.pod_ips)),
            "initContainerStatuses": ours.init_container_statuses,
            "containerStatuses": ours.container_statuses,
            "ephemeralContainerStatuses": ours.ephemeral_container_statuses,
            "resources": ours.resources,
            "allocatedResources": allocated,
        },
    })
}

/// Makes a patch leave the addresses as they are. Network policy publishes those of a pod that waits for its peers' nodes,
/// before its worker knows them.
pub(super) fn keep_addresses(patch: &mut Value) {
    if let Some(status) = patch["status"].as_object_mut() {
        status.retain(|field, _| !field.starts_with("podIP"));
    }
}

fn has(status: &PodStatus, kind: &str) -> bool {
    status.conditions.iter().flatten().any(|condition| condition.type_ == kind)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_parts_of_others_stay_and_what_has_ended_goes() {
        let status = |value| serde_json::from_value::<PodStatus>(value).unwrap();
        let present = status(json!({"qosClass": "Burstable", "reason": "Old", "conditions": [
            {"type": "a/gate", "status": "True"},
            {"type": "Ready", "status": "False", "reason": "ContainersNotReady"},
            {"type": "PodResizePending", "status": "True"},
        ]}));
        let ours = status(json!({"phase": "Running", "conditions": [{"type": "Ready", "status": "True"}]}));
        let merged = merge(Some(&present), &ours);
        let conditions = json!([{"type": "Ready", "status": "True"}, {"type": "a/gate", "status": "True"}]);
        assert_eq!(
            json!(merged),
            json!({"qosClass": "Burstable", "phase": "Running", "conditions": conditions})
        );
        assert!(!is_current(Some(&present), &ours) && is_current(Some(&merged), &ours));
        assert_eq!(
            patch("u1", Some(&present), &ours)["status"]["conditions"],
            json!([
                {"type": "Ready", "status": "True", "reason": null, "message": null},
                {"type": "PodResizePending", "$patch": "delete"},
            ])
        );
    }
}
