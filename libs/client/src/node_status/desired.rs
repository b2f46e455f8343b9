//! Merges the components' parts, compares the result with the Node, and makes the patch. Pure.
//!
//! # Reasons: Nodes
//!
//! - `AgentReady`, `AgentStopping`: The agent is running, or is shutting down.

use std::collections::BTreeMap;

use k8s_openapi::api::core::v1::{ContainerImage, NodeAddress, NodeCondition, NodeStatus, NodeSystemInfo};
use k8s_openapi::apimachinery::pkg::api::resource::Quantity;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::Time;
use k8s_openapi::jiff::{SignedDuration, Timestamp};
use litek8s_reconcile::condition::transition_time;
use serde_json::{Value, json};

use super::{Condition, Reported};

/// The maximum age of the Ready condition's heartbeat.
const HEARTBEAT: SignedDuration = SignedDuration::from_secs(60);
const READY: &str = "Ready";

type Resources = BTreeMap<String, Quantity>;

/// What an agent that registers its Node reports about the machine.
#[derive(Debug, Clone, PartialEq)]
pub(super) struct Machine {
    pub(super) addresses: Vec<NodeAddress>,
    pub(super) info: NodeSystemInfo,
}

/// The fields of the status that are ours, without times. What is `None` stays as it is.
#[derive(Debug, Clone, PartialEq)]
pub(super) struct Desired {
    machine: Option<Machine>,
    kubelet_port: Option<u16>,
    pub(super) conditions: Vec<Condition>,
    /// Capacity and allocatable.
    resources: Option<(Resources, Resources)>,
    images: Option<Vec<ContainerImage>>,
}

impl Desired {
    pub(super) fn new(reported: &Reported, mut machine: Option<Machine>, observed: &NodeStatus) -> Self {
        let parts = || reported.parts.values();
        let runtime = parts().find_map(|part| part.container_runtime_version.clone());
        let mut capacity: Resources = parts().flat_map(|part| part.capacity.clone()).collect();
        let mut allocatable: Resources = parts().flat_map(|part| part.allocatable.clone()).collect();
        let has_resources = runtime.is_some() || !capacity.is_empty() || !allocatable.is_empty();
        // An administrator advertises an extended resource by adding it to the capacity.
        for (name, amount) in observed.capacity.iter().flatten().filter(|(name, _)| name.contains('/')) {
            capacity.entry(name.clone()).or_insert_with(|| amount.clone());
            allocatable.entry(name.clone()).or_insert_with(|| amount.clone());
        }
        let mut conditions: Vec<Condition> = parts().flat_map(|part| part.conditions.clone()).collect();
        conditions.retain(|condition| condition.type_ != READY);
        if let Some(machine) = &mut machine {
            let before = observed.node_info.as_ref().map(|info| info.container_runtime_version.clone());
            let version = runtime.or(before).filter(|version| !version.is_empty());
            machine.info.container_runtime_version = version.unwrap_or_else(|| "none".to_owned());
            conditions.push(match reported.stopping {
                false => Condition::new(READY, true, "AgentReady", "the node agent is running"),
                // A kubelet uses the same message.
                true => Condition::new(READY, false, "AgentStopping", "node is shutting down"),
            });
        }
        Self {
            machine,
            kubelet_port: reported.kubelet_port,
            conditions,
            resources: has_resources.then_some((capacity, allocatable)),
            images: parts().find_map(|part| part.images.clone()),
        }
    }

    /// Whether the Node says all of this.
    pub(super) fn holds_in(&self, observed: &NodeStatus) -> bool {
        let machine = self.machine.as_ref().is_none_or(|machine| {
            observed.addresses.as_ref() == Some(&machine.addresses)
                && observed.node_info.as_ref() == Some(&machine.info)
        });
        let conditions = self.conditions.iter().all(|wanted| {
            find(observed, &wanted.type_).is_some_and(|found| {
                found.status == wanted.status.as_str()
                    && found.reason.as_deref().unwrap_or_default() == wanted.reason
                    && found.message.as_deref().unwrap_or_default() == wanted.message
            })
        });
        let resources = self.resources.as_ref().is_none_or(|(capacity, allocatable)| {
            observed.capacity.iter().flatten().eq(capacity)
                && observed.allocatable.iter().flatten().eq(allocatable)
        });
        let images = self.images.as_ref().is_none_or(|images| observed.images.iter().flatten().eq(images));
        let port = observed.daemon_endpoints.as_ref().and_then(|all| all.kubelet_endpoint.as_ref());
        let port = self.kubelet_port.is_none_or(|own| port.map_or(0, |named| named.port) == i32::from(own));
        machine && port && conditions && resources && images
    }

    /// Whether the Ready condition is ours and its heartbeat is old.
    pub(super) fn is_heartbeat_due(&self, observed: &NodeStatus, now: Timestamp) -> bool {
        let heartbeat = find(observed, READY).and_then(|ready| ready.last_heartbeat_time.as_ref());
        self.machine.is_some() && heartbeat.is_none_or(|time| now.duration_since(time.0) >= HEARTBEAT)
    }

    /// A strategic merge patch. Conditions are merged by type, so those of others stay even if they change meanwhile.
    pub(super) fn patch(&self, observed: &NodeStatus, now: Timestamp) -> Value {
        let conditions = self.conditions.iter().map(|wanted| {
            let status = wanted.status.as_str();
            let before = find(observed, &wanted.type_).and_then(|found| Some((found.status.as_str(), found.last_transition_time.clone()?)));
            json!({"type": wanted.type_, "status": status, "reason": wanted.reason, "message": wanted.message,
                "lastHeartbeatTime": Time(now), "lastTransitionTime": transition_time(before, status, Time(now))})
        });
        let mut status = json!({"conditions": conditions.collect::<Vec<_>>()});
        if let Some(machine) = &self.machine {
            // Addresses are replaced as a whole, because several may have the same type.
            let addresses = machine.addresses.iter().map(|address| json!(address));
            status["addresses"] = addresses.chain([json!({"$patch": "replace"})]).collect();
            status["nodeInfo"] = json!(machine.info);
        }
        if let Some((capacity, allocatable)) = &self.resources {
            status["capacity"] = replace(observed.capacity.as_ref(), capacity);
            status["allocatable"] = replace(observed.allocatable.as_ref(), allocatable);
        }
        if let Some(port) = self.kubelet_port {
            status["daemonEndpoints"] = json!({"kubeletEndpoint": {"Port": port}});
        }
        if let Some(images) = &self.images {
            status["images"] = json!(images);
        }
        json!({"status": status})
    }
}

fn find<'a>(status: &'a NodeStatus, type_: &str) -> Option<&'a NodeCondition> {
    status.conditions.iter().flatten().find(|condition| condition.type_ == type_)
}

/// The merge patch that turns `observed` into `desired`.
fn replace(observed: Option<&Resources>, desired: &Resources) -> Value {
    let names = observed.into_iter().flatten().chain(desired).map(|(name, _)| name);
    names.map(|name| (name.clone(), json!(desired.get(name)))).collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::NodeStatusPart;

    fn at(second: i64) -> Timestamp {
        Timestamp::from_second(second).unwrap()
    }

    fn machine() -> Option<Machine> {
        let address = NodeAddress { type_: "InternalIP".into(), address: "192.0.2.1".into() };
        Some(Machine { addresses: vec![address], info: NodeSystemInfo::default() })
    }

    /// The status after a round at `now`, or `None` if nothing is written.
    fn round(reported: &Reported, observed: &NodeStatus, now: i64) -> Option<NodeStatus> {
        let desired = Desired::new(reported, machine(), observed);
        if desired.holds_in(observed) && !desired.is_heartbeat_due(observed, at(now)) {
            return None;
        }
        let mut status = desired.patch(observed, at(now))["status"].take();
        assert_eq!(status["addresses"].as_array_mut().unwrap().pop(), Some(json!({"$patch": "replace"})));
        Some(serde_json::from_value(status).unwrap())
    }

    #[test]
    fn ready_keeps_its_transition_time_and_other_conditions_are_not_patched() {
        let since =
            |status: &NodeStatus| find(status, READY).unwrap().last_transition_time.clone().unwrap().0;
        let other =
            NodeCondition { type_: "Other".into(), status: "False".into(), ..NodeCondition::default() };
        let bare = NodeStatus { conditions: Some(vec![other]), ..NodeStatus::default() };
        let mut reported = Reported::default();
        let first = round(&reported, &bare, 100).unwrap();
        assert!(find(&first, "Other").is_none());
        assert_eq!(round(&reported, &first, 150), None);
        let mut second = round(&reported, &first, 161).expect("the heartbeat is old");
        assert_eq!(since(&second), at(100));
        second.conditions.as_mut().unwrap()[0].status = "Unknown".into();
        let third = round(&reported, &second, 162).unwrap();
        assert_eq!(since(&third), at(162));
        reported.stopping = true;
        let last = round(&reported, &third, 163).expect("a shutdown is reported at once");
        assert_eq!((find(&last, READY).unwrap().status.as_str(), since(&last)), ("False", at(163)));
        assert_eq!(round(&reported, &last, 164), None);
    }

    #[test]
    fn resources_stay_until_a_part_names_them_and_extended_ones_always() {
        let observed: NodeStatus = serde_json::from_value(json!({
            "capacity": {"cpu": "2", "pods": "110", "example.com/dongle": "4"},
            "allocatable": {"cpu": "2", "pods": "110"},
            "nodeInfo": {"containerRuntimeVersion": "crun://1.8.1"}}))
        .unwrap();
        let mut reported = Reported::default();
        let patch =
            |reported: &Reported| Desired::new(reported, machine(), &observed).patch(&observed, at(0));
        let status = &patch(&reported)["status"];
        assert!(status.get("capacity").is_none() && status.get("allocatable").is_none());
        assert_eq!(status["nodeInfo"]["containerRuntimeVersion"], "crun://1.8.1");

        let part = NodeStatusPart {
            allocatable: [("cpu".to_owned(), Quantity("1".into()))].into(),
            container_runtime_version: Some("none".into()),
            ..NodeStatusPart::default()
        };
        reported.parts.insert("kubelet", part);
        let status = &patch(&reported)["status"];
        assert_eq!(status["allocatable"], json!({"cpu": "1", "pods": null, "example.com/dongle": "4"}));
        assert_eq!(status["nodeInfo"]["containerRuntimeVersion"], "none");
    }

    #[test]
    fn beside_a_kubelet_only_the_conditions_of_components_are_written() {
        let conditions = vec![Condition::new("NetworkUnavailable", false, "InMesh", "")];
        let part = NodeStatusPart { conditions, ..NodeStatusPart::default() };
        let reported = Reported { parts: [("mesh", part)].into(), stopping: true, ..Reported::default() };
        let desired = Desired::new(&reported, None, &NodeStatus::default());
        let status = desired.patch(&NodeStatus::default(), at(0))["status"].take();
        assert_eq!(status.as_object().unwrap().len(), 1);
        let written: NodeStatus = serde_json::from_value(status).unwrap();
        assert_eq!(written.conditions.as_ref().unwrap().len(), 1);
        assert!(desired.holds_in(&written) && !desired.is_heartbeat_due(&written, at(1000)));
    }
}
