//! The pod network as the kubelet gets it: a pod counts as connected only once the VIPs' egress gate has admitted it.

use std::collections::BTreeSet;
use std::net::IpAddr;
use std::path::Path;

use futures::future::BoxFuture;
use k8s_openapi::api::core::v1::Pod;
use litek8s_kubelet::PodNetwork;

use crate::vip::EgressGate;

/// A pod network behind the egress gate.
pub(crate) struct GatedNetwork<N> {
    pub(crate) network: N,
    pub(crate) gate: EgressGate,
}

impl<N: PodNetwork> PodNetwork for GatedNetwork<N> {
    fn set_up<'a>(&'a self, pod: &'a Pod, netns: &'a Path) -> BoxFuture<'a, Result<Vec<IpAddr>, String>> {
        Box::pin(async move {
            let addresses = self.network.set_up(pod, netns).await?;
            self.gate.admit(pod, &addresses).await?;
            Ok(addresses)
        })
    }

    fn tear_down<'a>(&'a self, uid: &'a str) -> BoxFuture<'a, Result<(), String>> {
        Box::pin(async move {
            self.gate.release(uid).await;
            self.network.tear_down(uid).await
        })
    }

    fn pods(&self) -> BoxFuture<'_, Result<BTreeSet<String>, String>> {
        self.network.pods()
    }
}
