//! The next write that an object needs so that it claims nothing and waits for nobody. Pure.
//!
//! Objects are read as JSON, so that one which the controllers could not decode is cleaned up too. VipAddresses stay:
//! from them a new installation gives every Service its addresses again.
//!
//! # Reasons: VipAddress
//!
//! - `Uninstalled`: The Helm chart was uninstalled, which the remaining objects of every kind report.

use jiff::Timestamp;
use litek8s_crds::names;
use litek8s_crds::policy::CONDITION_ENFORCED;
use serde_json::{Map, Value, json};

use crate::runtime::{Verdict, condition};

/// The reason of every condition that a cleanup writes.
const REASON: &str = "Uninstalled";
const MESSAGE: &str = "the controllers and agents were uninstalled";
/// The label of a Node whose agent does not belong to the chart.
const LABEL_OWN_AGENT: &str = "litek8s.dev/agent";
/// The reasons with which agents write the standard condition `NetworkUnavailable`.
const NETWORK_REASONS: [&str; 3] = ["InMesh", "NoWireGuard", "NoMeshPath"];

/// One request. Each patch names the `resourceVersion` that it was made for.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum Write {
    Merge(Value),
    MergeStatus(Value),
    /// A server-side apply, which removes the other fields that the controllers own.
    ApplyStatus(Value),
    Delete,
}

pub(super) struct Withdrawal {
    /// The manager name of the controllers.
    pub(super) manager: String,
    pub(super) now: Timestamp,
}

impl Withdrawal {
    /// The load balancer addresses go only if the controllers wrote them.
    pub(super) fn service(&self, service: &Value) -> Option<Write> {
        let conditions = [self.withdrawn(service, names::CONDITION_VIPS_READY)?];
        let mut patch = status_patch(service, json!({"conditions": conditions}));
        (patch["apiVersion"], patch["kind"]) = (json!("v1"), json!("Service"));
        for field in ["namespace", "name"] {
            patch["metadata"][field] = service["metadata"][field].clone();
        }
        Some(Write::ApplyStatus(patch))
    }

    pub(super) fn vip_address(&self, address: &Value) -> Option<Write> {
        let metadata = &address["metadata"];
        if metadata["labels"][names::LABEL_MANAGED_BY] != self.manager.as_str() {
            return None;
        }
        let (ours, others): (Vec<&Value>, Vec<&Value>) =
            items(&metadata["finalizers"]).partition(|name| name.as_str() == Some(names::FINALIZER_RELEASE));
        if !ours.is_empty() {
            let version = &metadata["resourceVersion"];
            return Some(Write::Merge(
                json!({"metadata": {"resourceVersion": version, "finalizers": others}}),
            ));
        }
        let conditions = [self.withdrawn(address, names::CONDITION_READY)?];
        let status =
            json!({"conditions": conditions, "hardwareAddress": null, "nextNode": null, "wantedMove": null});
        Some(Write::MergeStatus(status_patch(address, status)))
    }

    /// A VipConfig, VipNetwork or MeshPeer. `Accepted` stays, because it speaks only of the specification.
    pub(super) fn configuration(&self, object: &Value) -> Option<Write> {
        let ready = self.withdrawn(object, names::CONDITION_READY)?;
        let conditions: Vec<&Value> =
            find(object, names::CONDITION_ACCEPTED).into_iter().chain([&ready]).collect();
        Some(Write::MergeStatus(status_patch(object, json!({"conditions": conditions}))))
    }

    pub(super) fn bgp_peer(&self, peer: &Value) -> Option<Write> {
        let Write::MergeStatus(mut patch) = self.configuration(peer)? else { return None };
        patch["status"]["sessions"] = Value::Null;
        Some(Write::MergeStatus(patch))
    }

    pub(super) fn vip_gateway(&self, gateway: &Value) -> Option<Write> {
        let Write::MergeStatus(mut patch) = self.configuration(gateway)? else { return None };
        (patch["status"]["pods"], patch["status"]["nodes"]) = (json!(0), Value::Null);
        Some(Write::MergeStatus(patch))
    }

    /// Other implementations have conditions of their own there.
    pub(super) fn cluster_policy(&self, policy: &Value) -> Option<Write> {
        let enforced = self.withdrawn(policy, CONDITION_ENFORCED)?;
        let others = conditions(policy).filter(|other| other["type"] != CONDITION_ENFORCED);
        let conditions: Vec<&Value> = others.chain([&enforced]).collect();
        Some(Write::MergeStatus(status_patch(policy, json!({"conditions": conditions}))))
    }

    /// What replaces the object's condition of this type; `None` if it has none, or has this one already.
    fn withdrawn(&self, object: &Value, kind: &str) -> Option<Value> {
        if find(object, kind)?["reason"] == REASON {
            return None;
        }
        let generation = object["metadata"]["generation"].as_i64();
        Some(json!(condition(kind, &Verdict::new(false, REASON, MESSAGE), generation, &[], self.now)))
    }
}

/// Removes the mesh's conditions and annotations. Another pod network may not reset a `NetworkUnavailable` that stayed.
pub(super) fn node(node: &Value) -> Option<Write> {
    let metadata = &node["metadata"];
    if !metadata["labels"][LABEL_OWN_AGENT].is_null() {
        return None;
    }
    let (ours, others): (Vec<&Value>, Vec<&Value>) = conditions(node).partition(|found| is_of_mesh(found));
    if !ours.is_empty() {
        return Some(Write::MergeStatus(status_patch(node, json!({"conditions": others}))));
    }
    let keys = metadata["annotations"].as_object()?.keys();
    let removed: Map<String, Value> = keys
        .filter(|key| key.starts_with("litek8s.dev/wireguard-"))
        .map(|key| (key.clone(), Value::Null))
        .collect();
    (!removed.is_empty()).then(|| {
        Write::Merge(
            json!({"metadata": {"resourceVersion": metadata["resourceVersion"], "annotations": removed}}),
        )
    })
}

fn is_of_mesh(condition: &Value) -> bool {
    let text = |field: &str| condition[field].as_str().unwrap_or_default();
    text("type").starts_with("litek8s.dev/")
        || (text("type") == "NetworkUnavailable" && NETWORK_REASONS.contains(&text("reason")))
}

fn status_patch(object: &Value, status: Value) -> Value {
    let mut patch = json!({"metadata": {"resourceVersion": object["metadata"]["resourceVersion"]}});
    patch["status"] = status;
    patch
}

pub(super) fn items(list: &Value) -> impl Iterator<Item = &Value> {
    list.as_array().into_iter().flatten()
}

fn conditions(object: &Value) -> impl Iterator<Item = &Value> {
    items(&object["status"]["conditions"])
}

pub(super) fn find<'a>(object: &'a Value, kind: &str) -> Option<&'a Value> {
    conditions(object).find(|condition| condition["type"] == kind)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn withdrawal() -> Withdrawal {
        Withdrawal { manager: "netwrangler".to_owned(), now: Timestamp::UNIX_EPOCH }
    }

    fn with_conditions(metadata: &Value, conditions: &[(&str, &str)]) -> Value {
        let conditions: Vec<Value> = conditions
            .iter()
            .map(|(kind, reason)| json!({"type": kind, "status": "True", "reason": reason}))
            .collect();
        json!({"metadata": metadata, "status": {"conditions": conditions}})
    }

    /// The types and reasons of the conditions that a status write leaves.
    fn written(write: Option<Write>) -> Vec<String> {
        let Some(Write::MergeStatus(patch) | Write::ApplyStatus(patch)) = write else { panic!("no status") };
        conditions(&patch).map(|one| format!("{} {}", one["type"], one["reason"]).replace('"', "")).collect()
    }

    #[test]
    fn a_vip_address_loses_our_finalizer_and_then_its_readiness() {
        let mut metadata = json!({"resourceVersion": "7", "labels": {(names::LABEL_MANAGED_BY): "netwrangler"},
            "finalizers": [names::FINALIZER_RELEASE, "example.com/other"]});
        let ready = [("Programmed", "Programmed"), ("Ready", "Ready")];
        let patch = json!({"metadata": {"resourceVersion": "7", "finalizers": ["example.com/other"]}});
        assert_eq!(withdrawal().vip_address(&with_conditions(&metadata, &ready)), Some(Write::Merge(patch)));
        metadata["finalizers"] = json!(["example.com/other"]);
        assert_eq!(
            written(withdrawal().vip_address(&with_conditions(&metadata, &ready))),
            ["Ready Uninstalled"]
        );
        assert_eq!(withdrawal().vip_address(&with_conditions(&metadata, &[("Ready", REASON)])), None);
        metadata["labels"][names::LABEL_MANAGED_BY] = json!("another");
        assert_eq!(withdrawal().vip_address(&with_conditions(&metadata, &ready)), None);
    }

    #[test]
    fn only_services_with_our_condition_are_written() {
        let service = |kind| with_conditions(&json!({"name": "web"}), &[(kind, "Ready")]);
        assert_eq!(withdrawal().service(&service("example.com/Ready")), None);
        let write = withdrawal().service(&service(names::CONDITION_VIPS_READY));
        assert_eq!(written(write), ["netwrangler.dev/VipsReady Uninstalled"]);
    }

    #[test]
    fn a_gateway_stays_accepted_and_a_policy_keeps_the_conditions_of_others() {
        let all = [("Accepted", "Accepted"), ("Ready", "PodsReady"), ("Degraded", "AsExpected")];
        let gateway = withdrawal().vip_gateway(&with_conditions(&json!({}), &all));
        assert_eq!(written(gateway), ["Accepted Accepted", "Ready Uninstalled"]);
        let policy = with_conditions(&json!({}), &[(CONDITION_ENFORCED, "InForce"), ("Other", "Fine")]);
        let expected = ["Other Fine".to_owned(), format!("{CONDITION_ENFORCED} Uninstalled")];
        assert_eq!(written(withdrawal().cluster_policy(&policy)), expected);
    }

    #[test]
    fn a_node_keeps_what_is_not_the_meshs() {
        let mut metadata = json!({"resourceVersion": "7",
            "annotations": {"litek8s.dev/wireguard-peers": "{}", "example.com/rack": "4"}});
        let ours = [
            ("Ready", "KubeletReady"),
            ("NetworkUnavailable", "InMesh"),
            (names::CONDITION_BEHIND_NAT, "Open"),
        ];
        assert_eq!(written(node(&with_conditions(&metadata, &ours))), ["Ready KubeletReady"]);
        let patch = json!({"metadata": {"resourceVersion": "7", "annotations": {"litek8s.dev/wireguard-peers": null}}});
        let theirs = with_conditions(&metadata, &[("NetworkUnavailable", "FlannelIsUp")]);
        assert_eq!(node(&theirs), Some(Write::Merge(patch)));
        metadata["labels"] = json!({(LABEL_OWN_AGENT): "standalone"});
        assert_eq!(node(&with_conditions(&metadata, &ours)), None);
    }
}
