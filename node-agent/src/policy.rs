//! The enforcement of network policies as a component of the agent.

use futures::future::BoxFuture;
use litek8s_policy::{Config, Enforcer, Gate};
use tokio_util::sync::CancellationToken;

use crate::Options;
use crate::component::{Component, Context, Mode};

/// Also returns the gate, for the pod network.
pub(crate) fn new(context: &Context<'_>) -> (Enforcer, Gate) {
    let (enforcer, gate) = Enforcer::new(Config {
        enabled: context.components.policy.policy.unwrap_or(context.mode == Mode::Standalone),
        state_dir: context.options.state_dir.clone(),
        client: context.client.clone(),
        metrics: context.metrics.clone(),
    });
    (enforcer.checkpoint_expiry(context.components.saved_state_expiry), gate)
}

/// The agent's readiness does not wait for it: a server of an earlier release has no NodePolicy objects to list.
impl Component for Enforcer {
    fn name(&self) -> &'static str {
        "policy"
    }

    fn run(self: Box<Self>, shutdown: CancellationToken) -> BoxFuture<'static, anyhow::Result<()>> {
        Enforcer::run(*self, shutdown)
    }

    async fn cleanup(options: &Options) -> anyhow::Result<()> {
        Enforcer::cleanup(&options.state_dir).await
    }
}
