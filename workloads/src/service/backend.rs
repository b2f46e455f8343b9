//! A pod behind a Service: its addresses, its ports, and whether it is ready.

use std::net::IpAddr;
use std::sync::Arc;

use jiff::Timestamp;
use litek8s_liveness::Verdict;
use litek8s_store::Object;
use serde_json::{Value, json};

use super::Family;
use crate::nodes::Health;
use crate::pod::{Pod, Summary};

/// A pod that has an address and has not ended.
#[derive(Debug)]
pub(crate) struct Backend<'a> {
    pub(crate) object: &'a Arc<Object>,
    pod: Pod<'a>,
    is_ready: bool,
    /// Whether it was ready when its node was found dead or cut off, and nothing newer is known.
    pub(crate) is_cut_off: bool,
}

/// Whether a pod has endpoints.
pub(super) fn is_backend(pod: &Summary) -> bool {
    !pod.is_finished() && !pod.addresses.is_empty()
}

/// Makes the cut-off backends of a Service ready if no other is. An ingress controller in their site reads the
/// endpoints as soon as the line returns, which may be before the kubelet has reported.
pub(super) fn fall_back_to_cut_off(backends: &mut [Backend<'_>]) {
    if !backends.iter().any(|backend| backend.is_ready && backend.pod.is_active()) {
        backends.iter_mut().for_each(|backend| backend.is_ready |= backend.is_cut_off);
    }
}

impl<'a> Backend<'a> {
    /// The verdict on the pod's `node` counts at once, long before the status of the pod changes.
    pub(crate) fn new(pod: Pod<'a>, node: Option<&Health>) -> Option<Self> {
        let (is_ready, was_ready) = match node.filter(|node| node.verdict.is_some()) {
            Some(node) if node.is_lost() => (false, false),
            Some(node) if node.is_unreachable() => (false, pod.is_ready() || pod.was_ready_at_cut_off),
            Some(node) if node.is_ready() || node.verdict_since(Verdict::Reachable).is_some() => {
                (pod.is_ready(), pod.was_ready_at_cut_off)
            }
            Some(_) | None => (pod.is_ready(), false),
        };
        let is_cut_off = was_ready && pod.is_active();
        is_backend(&pod).then_some(Self { object: pod.object, pod, is_ready, is_cut_off })
    }

    /// Its addresses of one family.
    pub(crate) fn addresses(&self, family: Family) -> Vec<String> {
        let wanted = self.pod.addresses.iter().filter(|address| Family::of(**address) == family);
        wanted.map(IpAddr::to_string).collect()
    }

    /// The node it is bound to; empty before it is scheduled.
    pub(crate) fn node(&self) -> &str {
        &self.pod.node_name
    }

    /// Its hostname, if its subdomain is this Service, so that it gets a DNS name below the Service's.
    pub(crate) fn hostname(&self, service: &str) -> Option<&str> {
        let (hostname, subdomain) = self.pod.dns_name.as_ref()?;
        (subdomain == service).then_some(hostname.as_str())
    }

    /// Whether it is published as serving.
    pub(crate) fn is_ready(&self) -> bool {
        self.is_ready
    }

    /// When its present readiness began.
    pub(crate) fn since(&self) -> Option<Timestamp> {
        self.pod.readiness_since()
    }

    /// The number of the container port with this name and protocol.
    pub(crate) fn port(&self, name: &str, protocol: &str) -> Option<i64> {
        let port = self.pod.ports.iter().find(|port| port.name == name && port.protocol == protocol)?;
        Some(port.number)
    }

    /// Whether every Service has the same ports for both pods.
    pub(crate) fn has_ports_of(&self, other: &Self) -> bool {
        self.pod.ports == other.pod.ports
    }

    /// The `targetRef` of its endpoints.
    pub(crate) fn reference(&self) -> Value {
        let key = &self.object.key;
        json!({"kind": "Pod", "namespace": &*key.namespace, "name": &*key.name, "uid": self.object.meta.uid})
    }
}
