//! The pod network as the kubelet gets it: a pod counts as connected only once the VIPs' egress gate and network
//! policy have admitted it.

use std::collections::BTreeSet;
use std::net::IpAddr;
use std::path::Path;

use futures::future::{BoxFuture, join};
use k8s_openapi::api::core::v1::Pod;
use litek8s_kubelet::PodNetwork;

use crate::vip::EgressGate;

/// A pod network behind both gates.
pub(crate) struct GatedNetwork<N> {
    pub(crate) network: N,
    pub(crate) egress: EgressGate,
    pub(crate) policy: litek8s_policy::Gate,
}

impl<N: PodNetwork> PodNetwork for GatedNetwork<N> {
    fn set_up<'a>(&'a self, pod: &'a Pod, netns: &'a Path) -> BoxFuture<'a, Result<Vec<IpAddr>, String>> {
        Box::pin(async move {
            let (addresses, caught_up) =
                join(self.network.set_up(pod, netns), self.egress.catch_up(pod)).await;
            let addresses = addresses?;
            caught_up?;
            self.egress.admit(pod, &addresses).await?;
            // Last, because it may publish the addresses, and a failure releases them.
            self.policy.admit(Some(pod), &addresses).await?;
            Ok(addresses)
        })
    }

    fn tear_down<'a>(&'a self, uid: &'a str) -> BoxFuture<'a, Result<(), String>> {
        Box::pin(async move {
            self.egress.release(uid).await;
            self.network.tear_down(uid).await
        })
    }

    fn pods(&self) -> BoxFuture<'_, Result<BTreeSet<String>, String>> {
        self.network.pods()
    }
}
