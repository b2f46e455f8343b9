//! The pod network as the kubelet gets it: a pod counts as connected only once the gates of VIPs, gateways and
//! network policy have admitted it, and it has its further interfaces.
//! After a boot it also waits briefly for the Services.

use std::collections::BTreeSet;
use std::net::IpAddr;
use std::os::fd::OwnedFd;
use std::path::Path;
use std::time::Duration;

use futures::future::{BoxFuture, join3};
use k8s_openapi::api::core::v1::Pod;
use kube::ResourceExt;
use litek8s_attachments::{Attachments, Confinement};
use litek8s_kubelet::{NetworkError, PodNetwork};
use tokio::time::{Instant, timeout_at};
use tokio_util::sync::CancellationToken;

use crate::client_gateways::ClientGate;
use crate::component::Context;
use crate::vip::EgressGate;

/// How long after the agent's start pods wait for the Services. Without them a pod fails requests, but opens nothing.
const SERVICES_TIMEOUT: Duration = Duration::from_secs(3);

/// A pod network behind the gates.
pub(crate) struct GatedNetwork<N> {
    network: N,
    attachments: Attachments,
    egress: EgressGate,
    clients: ClientGate,
    policy: litek8s_policy::Gate,
    /// Cancelled once the kernel has the Services.
    services: CancellationToken,
    services_deadline: Instant,
}

impl<N> GatedNetwork<N> {
    pub(crate) fn new(
        context: &Context<'_>,
        network: N,
        egress: EgressGate,
        clients: ClientGate,
        policy: litek8s_policy::Gate,
        services: CancellationToken,
    ) -> Self {
        let (vips, gateways) = (egress.clone(), clients.gateways.clone());
        let confinement = move |pod: &Pod| {
            let (known, namespace) = (gateways.borrow(), pod.namespace().unwrap_or_default());
            let mut all = known.iter().flat_map(|known| &known.gateways);
            let gateway = all.find(|one| one.spec.is_client(&namespace, pod.labels()));
            let gateway = gateway.map(|one| Confinement::Gateway(one.name.clone()));
            gateway.or_else(|| vips.is_required_for(pod).then_some(Confinement::Vip))
        };
        Self {
            network,
            attachments: Attachments::open(context.client.clone(), &context.options.state_dir, confinement),
            egress,
            clients,
            policy,
            services,
            services_deadline: Instant::now() + SERVICES_TIMEOUT,
        }
    }

    async fn wait_for_services(&self) {
        let _ = timeout_at(self.services_deadline, self.services.cancelled()).await;
    }
}

impl<N: PodNetwork> PodNetwork for GatedNetwork<N> {
    fn set_up<'a>(
        &'a self,
        pod: &'a Pod,
        netns: &'a Path,
    ) -> BoxFuture<'a, Result<Vec<IpAddr>, NetworkError>> {
        Box::pin(async move {
            let (addresses, services, gateways) =
                join3(self.network.set_up(pod, netns), self.egress.catch_up(pod), self.clients.catch_up(pod))
                    .await;
            let addresses = addresses?;
            services.and(gateways).map_err(NetworkError::NotAdmitted)?;
            self.egress.admit(pod, &addresses).await.map_err(NetworkError::NotAdmitted)?;
            self.clients.admit(pod).await.map_err(NetworkError::NotAdmitted)?;
            let attached = self.attachments.attach(pod, netns, &addresses).await;
            attached.map_err(|error| NetworkError::Attachment(error.to_string()))?;
            self.wait_for_services().await;
            // Last, because it may publish the addresses.
            let admitted = self.policy.admit(Some(pod), &addresses).await;
            admitted.map_err(|error| NetworkError::NotAdmitted(error.to_string()))?;
            Ok(addresses)
        })
    }

    fn adopt(&self, pod: &Pod, open_netns: &dyn Fn() -> Option<OwnedFd>) {
        self.attachments.adopt(pod, open_netns);
    }

    fn tear_down<'a>(&'a self, uid: &'a str) -> BoxFuture<'a, Result<(), NetworkError>> {
        Box::pin(async move {
            self.attachments.remove(uid).await;
            self.egress.release(uid).await;
            self.network.tear_down(uid).await
        })
    }

    fn disconnect<'a>(&'a self, uid: &'a str) -> BoxFuture<'a, Result<(), NetworkError>> {
        Box::pin(async move {
            self.attachments.detach(uid).await;
            self.egress.release(uid).await;
            self.network.disconnect(uid).await
        })
    }

    fn lost<'a>(&'a self, uid: &'a str, address: IpAddr) -> BoxFuture<'a, ()> {
        Box::pin(async move {
            tokio::select! {
                () = self.network.lost(uid, address) => {}
                () = self.attachments.lost(uid) => {}
            }
        })
    }

    fn admit_to_host(&self) -> BoxFuture<'_, Result<(), NetworkError>> {
        Box::pin(async move {
            self.wait_for_services().await;
            self.egress.restored().await.map_err(NetworkError::NotAdmitted)
        })
    }

    fn pods(&self) -> BoxFuture<'_, Result<BTreeSet<String>, NetworkError>> {
        Box::pin(async move {
            Ok(self.network.pods().await?.into_iter().chain(self.attachments.pods()).collect())
        })
    }
}
