//! The Service proxy as a component of the agent.

use std::collections::BTreeMap;
use std::net::IpAddr;

use futures::future::BoxFuture;
use litek8s_firewall::TRANSLATED;
use litek8s_proxy::{Config, Proxy};
use tokio::sync::watch;
use tokio_util::sync::CancellationToken;

use crate::Options;
use crate::component::{Component, Context};

pub(crate) fn new(
    context: &Context<'_>,
    mesh: bool,
    own_pods: watch::Receiver<Option<BTreeMap<IpAddr, String>>>,
) -> Proxy {
    Proxy::new(Config {
        options: context.components.proxy.clone(),
        client: context.client.clone(),
        metrics: context.metrics.clone(),
        mesh,
    })
    .mark_translated(context.components.host.manage_firewall.then_some(TRANSLATED))
    .reachability(context.reachability.clone())
    .addresses_in_use(context.addresses_in_use.clone())
    .checkpoint(&context.options.state_dir, context.addresses.clone(), own_pods)
    .checkpoint_expiry(context.components.saved_state_expiry)
}

/// The agent's readiness does not wait for it: a server of an earlier release refuses its watch of EndpointSlices.
impl Component for Proxy {
    fn name(&self) -> &'static str {
        "proxy"
    }

    fn run(self: Box<Self>, shutdown: CancellationToken) -> BoxFuture<'static, anyhow::Result<()>> {
        Proxy::run(*self, shutdown)
    }

    async fn cleanup(options: &Options) -> anyhow::Result<()> {
        Proxy::cleanup().await.and(Proxy::remove_checkpoint(&options.state_dir))
    }
}
