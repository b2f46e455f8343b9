//! What this node has observed about endpoints, which may be newer than their conditions in the API. Pure.

use std::collections::BTreeMap;
use std::net::IpAddr;

use litek8s_protocol::reachability::Reachability;

use crate::objects::Endpoint;

/// The UID of the pod that is attached with each address; empty if it is not known.
pub(crate) type OwnPods = BTreeMap<IpAddr, String>;

#[derive(Debug, Default)]
pub(crate) struct Observations {
    pub(crate) node: String,
    pub(crate) reachability: Reachability,
    pub(crate) own_pods: Option<OwnPods>,
}

impl Observations {
    /// Whether the node of an endpoint is unreachable: by this node's probes, or without those by the servers' word.
    pub(crate) fn is_unreachable(&self, endpoint: &Endpoint) -> bool {
        endpoint.node.as_deref().filter(|node| *node != self.node).is_some_and(|node| {
            self.reachability.is_unreachable(node)
                || (endpoint.cut_off && self.reachability.peer(node).is_none())
        })
    }

    /// Whether another pod of this node has the address of an endpoint.
    pub(crate) fn is_replaced(&self, endpoint: &Endpoint) -> bool {
        let holder = self.own_pods.as_ref().and_then(|pods| pods.get(&endpoint.address));
        holder.zip(endpoint.pod.as_deref()).is_some_and(|(holder, pod)| !holder.is_empty() && holder != pod)
    }

    /// Whether an endpoint is a pod of this node, and none is attached with its address.
    pub(crate) fn is_detached(&self, endpoint: &Endpoint) -> bool {
        endpoint.pod.is_some()
            && endpoint.node.as_deref() == Some(self.node.as_str())
            && self.own_pods.as_ref().is_some_and(|pods| !pods.contains_key(&endpoint.address))
    }
}
