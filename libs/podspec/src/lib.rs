//! What the scheduler and the kubelet must read alike in a pod: requests, QoS, tolerations, node affinity, host ports.
//!
//! If the two disagreed, a node would refuse a pod that was placed on it. Everything here is a pure function of
//! k8s-openapi's types.

mod affinity;
pub mod facts;
mod pod;
mod ports;
mod qos;
pub mod quantity;
mod resources;
mod selector;
mod taints;

pub use affinity::{matches_node, matches_node_selector, matches_node_term};
pub use pod::{claim_name, is_sidecar, is_terminal};
pub use ports::{HostPort, conflicts, host_ports};
pub use qos::{QosClass, qos_class};
pub use resources::{
    CPU, EPHEMERAL_STORAGE, MEMORY, PODS, Resources, container_limits, container_requests, limits, requests,
    requests_with,
};
pub use selector::{Labels, matches_labels};
pub use taints::{tolerates, untolerated};

/// Reads an object of the API from JSON.
#[cfg(test)]
fn parse<T: k8s_openapi::serde::de::DeserializeOwned>(value: serde_json::Value) -> T {
    serde_json::from_value(value).unwrap()
}
