//! What the kubelet needs of the node's pod network.

use std::collections::BTreeSet;
use std::net::IpAddr;
use std::os::fd::OwnedFd;
use std::path::Path;

use futures::future::BoxFuture;
use k8s_openapi::api::core::v1::Pod;

/// Why a pod was not connected or disconnected. The message is for the pod's status.
#[derive(Debug, thiserror::Error)]
pub enum NetworkError {
    /// The service that connects pods has ended.
    #[error("the pod network has stopped")]
    Stopped,
    /// The pod needs a new address, and the node does not know which are free.
    #[error("the node has no saved address for this pod, and cannot assign one until a server answers")]
    NoAddress,
    /// The pod asks for a host port that the node needs itself.
    #[error("{0}")]
    ReservedPort(String),
    /// The rules of a VIP, a gateway or a network policy do not cover the pod yet.
    #[error("{0}")]
    NotAdmitted(String),
    /// The pod's `eth0`, with its addresses and host ports, was not set up or removed.
    #[error("{0}")]
    Interface(String),
    /// One of the pod's further interfaces was not set up.
    #[error("{0}")]
    Attachment(String),
}

/// Connects sandboxes. Pods are known by their UIDs.
pub trait PodNetwork: Send + Sync + 'static {
    /// Connects a pod's network namespace, opens its host ports, and returns its addresses.
    fn set_up<'a>(
        &'a self,
        pod: &'a Pod,
        netns: &'a Path,
    ) -> BoxFuture<'a, Result<Vec<IpAddr>, NetworkError>>;

    /// Takes over a pod that an earlier agent has connected. `open_netns` gives `None` if it has no namespace now.
    fn adopt(&self, _pod: &Pod, _open_netns: &dyn Fn() -> Option<OwnedFd>) {}

    /// Disconnects a pod and releases its addresses. An unknown pod is no error.
    fn tear_down<'a>(&'a self, uid: &'a str) -> BoxFuture<'a, Result<(), NetworkError>>;

    /// Disconnects a pod that is going to be connected again, if possible with the same addresses.
    fn disconnect<'a>(&'a self, uid: &'a str) -> BoxFuture<'a, Result<(), NetworkError>> {
        self.tear_down(uid)
    }

    /// Completes when an address no longer leads to its pod, as on a node that has got another pod network.
    fn lost<'a>(&'a self, _uid: &'a str, _address: IpAddr) -> BoxFuture<'a, ()> {
        Box::pin(std::future::pending())
    }

    /// Returns once a pod on the host's network may start.
    fn admit_to_host(&self) -> BoxFuture<'_, Result<(), NetworkError>> {
        Box::pin(std::future::ready(Ok(())))
    }

    /// The pods that are connected.
    fn pods(&self) -> BoxFuture<'_, Result<BTreeSet<String>, NetworkError>>;
}
