//! The pod network as a component of the agent.

use std::path::Path;

use anyhow::Context as _;
use futures::FutureExt;
use futures::future::BoxFuture;
use ipnet::IpNet;
use litek8s_client::Client;
use litek8s_kernel::{KernelError, Netns};
use litek8s_policy::Gate;
use tokio::sync::watch;
use tokio_util::sync::CancellationToken;

use super::cables::Cables;
use super::{KubeletNetwork, networks, runtime, service};
use crate::Options;
use crate::component::{Component, Context, report_all};
use crate::firewall_watch::FirewallWatch;

/// This node's pod networks; `None` until the Nodes are listed.
type Networks = Option<Vec<IpNet>>;

/// Connects the pods of this node, or has its container runtime do so.
pub(crate) struct Cni {
    /// `None` if the pod networks are not followed.
    client: Option<Client>,
    networks: watch::Sender<Networks>,
    work: Box<dyn FnOnce(CancellationToken) -> BoxFuture<'static, ()> + Send>,
}

impl Cni {
    /// Connects pods itself: those of `kubelet`, and those of CNI plugins.
    pub(crate) fn service(
        context: &Context<'_>,
        kubelet: KubeletNetwork,
        policy: Gate,
    ) -> Result<Self, KernelError> {
        let netns = Netns::current()?;
        let firewall_watch = FirewallWatch::open(&netns)?;
        let kernel = (Cables::open(netns)?, firewall_watch);
        let (networks, networks_rx) = watch::channel(None);
        let (state_dir, client) = (context.options.state_dir.clone(), context.client.clone());
        let work = Box::new(|shutdown| {
            service::serve(kernel, state_dir, client, networks_rx, kubelet, policy, shutdown).boxed()
        });
        Ok(Self { client: Some(context.client.clone()), networks, work })
    }

    /// Writes the container runtime's configuration into `directory`. Without the mesh, other nodes would not reach
    /// the pods, so nothing is written.
    pub(crate) fn configuration(context: &Context<'_>, directory: &Path, in_mesh: bool) -> Self {
        let (networks, networks_rx) = watch::channel(None);
        let directory = directory.to_owned();
        let work = Box::new(|shutdown| runtime::configure(directory, networks_rx, shutdown).boxed());
        Self { client: in_mesh.then(|| context.client.clone()), networks, work }
    }
}

impl Component for Cni {
    fn name(&self) -> &'static str {
        "cni"
    }

    fn run(self: Box<Self>, shutdown: CancellationToken) -> BoxFuture<'static, anyhow::Result<()>> {
        let Self { client, networks, work } = *self;
        Box::pin(async move {
            // It lasts until shutdown: without a pod network, the node still serves its VIPs.
            let follow = shutdown.run_until_cancelled(async {
                match client {
                    Some(client) => networks::follow(client, networks).await,
                    None => std::future::pending().await,
                }
            });
            tokio::join!(work(shutdown.clone()), follow);
            Ok(())
        })
    }

    async fn cleanup(options: &Options) -> anyhow::Result<()> {
        let configuration = options.cni_config_dir.as_ref().map_or(Ok(()), |directory| {
            runtime::forget(directory).with_context(|| directory.display().to_string())
        });
        report_all([configuration, service::remove(&options.state_dir).await])
    }
}
