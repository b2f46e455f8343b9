//! What the kubelet needs of the node's pod network.

use std::collections::BTreeSet;
use std::net::IpAddr;
use std::path::Path;

use futures::future::BoxFuture;
use k8s_openapi::api::core::v1::Pod;

/// Connects sandboxes. Pods are known by their UIDs; an error is a sentence for the pod's status.
pub trait PodNetwork: Send + Sync + 'static {
    /// Connects a pod's network namespace, opens its host ports, and returns its addresses.
    fn set_up<'a>(&'a self, pod: &'a Pod, netns: &'a Path) -> BoxFuture<'a, Result<Vec<IpAddr>, String>>;

    /// Disconnects a pod and releases its addresses. An unknown pod is no error.
    fn tear_down<'a>(&'a self, uid: &'a str) -> BoxFuture<'a, Result<(), String>>;

    /// The pods that are connected.
    fn pods(&self) -> BoxFuture<'_, Result<BTreeSet<String>, String>>;
}
