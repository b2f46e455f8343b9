//! The kubelet's role as a component of the agent.

use std::sync::Arc;

use futures::future::BoxFuture;
use litek8s_kubelet::{ClusterDns, Config, Kubelet, PodNetwork};
use tokio_util::sync::CancellationToken;

use crate::Options;
use crate::component::{Component, Context, Drain};

pub(crate) fn new(context: &Context<'_>, network: Arc<dyn PodNetwork>, dns: ClusterDns) -> Kubelet {
    let config = Config {
        options: context.components.pods.clone(),
        state_dir: context.options.state_dir.clone(),
        host_ips: context.addresses.borrow().clone(),
        client: context.client.clone(),
        dns,
        network,
        stopping: context.stopping.clone(),
        key: context.key.clone(),
    };
    Kubelet::new(config).with_host_ips(context.addresses.clone())
}

impl Component for Kubelet {
    fn name(&self) -> &'static str {
        "kubelet"
    }

    fn drain(&self) -> Option<Drain> {
        Some(Drain { what: "containers", busy: self.has_containers(), timeout: self.shutdown_timeout() })
    }

    fn run(self: Box<Self>, shutdown: CancellationToken) -> BoxFuture<'static, anyhow::Result<()>> {
        Self::run(*self, shutdown)
    }

    async fn cleanup(options: &Options) -> anyhow::Result<()> {
        let state_dir = options.state_dir.clone();
        tokio::task::spawn_blocking(move || litek8s_kubelet::cleanup(&state_dir)).await?
    }
}
