//! What the agent is made of. A component does one job on the node and imports no other; all it shares with them is
//! in its [`Context`], or is passed to it in `run.rs`.

use std::collections::BTreeSet;
use std::net::IpAddr;
use std::time::Duration;

use anyhow::{Context as _, anyhow};
use futures::StreamExt;
use futures::future::BoxFuture;
use futures::stream::FuturesUnordered;
use litek8s_client::Client;
use litek8s_daemon::metrics::Metrics;
use litek8s_daemon::serve::Readiness;
use litek8s_protocol::reachability::Reachability;
use tokio::sync::watch;
use tokio_util::sync::CancellationToken;
use tokio_util::task::AbortOnDropHandle;
use tracing::Instrument;

use crate::probe_results::ProbeResults;
use crate::{ComponentOptions, Options};

/// The error if the sockets of the kernel cannot be opened.
pub(crate) const NEEDS_CAPABILITIES: &str =
    "the kernel cannot be used (CAP_NET_ADMIN and CAP_NET_RAW are needed)";

/// Who is responsible for the node.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Mode {
    /// The agent: it registers the Node, renews its Lease, and connects its pods.
    Standalone,
    /// A kubelet, in one of whose pods the agent runs.
    BesideKubelet,
}

/// What a component is built from.
pub(crate) struct Context<'a> {
    pub(crate) options: &'a Options,
    pub(crate) components: &'a ComponentOptions,
    pub(crate) mode: Mode,
    /// The addresses at which other nodes reach this one, at most one of each family.
    pub(crate) addresses: watch::Receiver<Vec<IpAddr>>,
    /// All addresses of the machine, and those of its routers.
    pub(crate) addresses_in_use: watch::Receiver<BTreeSet<IpAddr>>,
    /// Which other nodes this one reaches.
    pub(crate) reachability: watch::Receiver<Reachability>,
    /// What that view is made from.
    pub(crate) probes: ProbeResults,
    pub(crate) client: Client,
    pub(crate) metrics: Metrics,
    /// The readiness of the whole agent. Components contribute through [`Component::readiness`].
    pub(crate) readiness: Readiness,
    /// Becomes true when the machine shuts down, before the components are told to end. See [`Component::drain`].
    pub(crate) stopping: watch::Receiver<bool>,
    /// Encrypts the Secrets that the node saves.
    pub(crate) key: litek8s_kubelet::node_key::NodeKey,
}

/// One job of the agent.
pub(crate) trait Component: Send {
    /// For errors.
    fn name(&self) -> &'static str;

    /// What `/readyz` waits for.
    fn readiness(&self) -> Option<Startup> {
        None
    }

    /// What has to leave the node before its machine stops.
    fn drain(&self) -> Option<Drain> {
        None
    }

    /// Works until `shutdown`, and leaves in place what carries traffic or runs a workload. Returning earlier ends the
    /// agent with an error.
    fn run(self: Box<Self>, shutdown: CancellationToken) -> BoxFuture<'static, anyhow::Result<()>>;

    /// Removes everything that the component has ever made on this machine, whichever flags it had then.
    fn cleanup(options: &Options) -> impl Future<Output = anyhow::Result<()>> + Send
    where
        Self: Sized;
}

pub(crate) type Components = Vec<Box<dyn Component>>;

/// Combines the results of independent steps of a cleanup into one, whose error names every failure.
pub(crate) fn report_all(results: impl IntoIterator<Item = anyhow::Result<()>>) -> anyhow::Result<()> {
    let errors = results.into_iter().filter_map(Result::err);
    errors.reduce(|earlier, next| anyhow!("{earlier:#}; {next:#}")).map_or(Ok(()), Err)
}

/// A component's way to readiness.
pub(crate) struct Startup {
    /// Why the agent is not ready before that.
    pub(crate) reason: &'static str,
    /// Cancelled once the component is ready.
    pub(crate) done: CancellationToken,
}

/// A component's part in the shutdown of the machine.
pub(crate) struct Drain {
    /// What leaves, in the plural.
    pub(crate) what: &'static str,
    /// Whether any of it is still on the node.
    pub(crate) busy: watch::Receiver<bool>,
    /// How long it is waited for. systemd gives a service 90 s to stop, unless the component asks for more.
    pub(crate) timeout: Duration,
}

/// Runs each component in a task of its own until all have ended. The first that ends unasked, like the end of the
/// client's `driver`, cancels `shutdown` and is the error.
pub(crate) async fn run_all(
    components: Components,
    driver: AbortOnDropHandle<()>,
    readiness: &Readiness,
    shutdown: &CancellationToken,
) -> anyhow::Result<()> {
    let startups = components.iter().filter_map(|component| component.readiness()).collect();
    let _startup = AbortOnDropHandle::new(tokio::spawn(report_readiness(startups, readiness.clone())));
    let mut running = FuturesUnordered::new();
    for component in components {
        let name = component.name();
        // At the default level, the module in each line already says which component has logged it.
        let span = tracing::debug_span!("component", name);
        let task = AbortOnDropHandle::new(tokio::spawn(component.run(shutdown.clone()).instrument(span)));
        running.push(async move { (name, task.await) });
    }
    let (mut driver, mut result) = (futures::FutureExt::fuse(driver), Ok(()));
    loop {
        let (name, joined) = tokio::select! {
            next = running.next() => match next {
                Some(ended) => ended,
                None => return result,
            },
            joined = &mut driver => ("client", joined.map(Ok)),
        };
        let ended = match joined {
            Ok(Ok(())) if !shutdown.is_cancelled() => {
                Err(anyhow!("it stopped unexpectedly while the agent was running"))
            }
            Ok(ended) => ended,
            Err(panic) => Err(panic.into()),
        };
        shutdown.cancel();
        result = result.and(ended.with_context(|| format!("the component {name} failed")));
    }
}

async fn report_readiness(startups: Vec<Startup>, readiness: Readiness) {
    for Startup { reason, done } in startups {
        readiness.unready(reason);
        done.cancelled().await;
    }
    readiness.ready();
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Fails at once, or else cancels its token at shutdown.
    struct Fake(Option<CancellationToken>);

    impl Component for Fake {
        fn name(&self) -> &'static str {
            "fake"
        }

        fn run(self: Box<Self>, shutdown: CancellationToken) -> BoxFuture<'static, anyhow::Result<()>> {
            Box::pin(async move {
                let finished = self.0.context("broken")?;
                shutdown.cancelled().await;
                tokio::task::yield_now().await;
                finished.cancel();
                Ok(())
            })
        }

        async fn cleanup(_: &Options) -> anyhow::Result<()> {
            Ok(())
        }
    }

    #[test]
    fn a_cleanup_reports_every_failure_with_its_cause() {
        let results = [Err(anyhow!("busy").context("pods")), Ok(()), Err(anyhow!("refused").context("mesh"))];
        assert_eq!(format!("{:#}", report_all(results).unwrap_err()), "pods: busy; mesh: refused");
        assert!(report_all([Ok(()), Ok(())]).is_ok());
    }

    #[tokio::test]
    async fn a_failed_component_shuts_the_others_down_and_is_the_error() {
        let finished = CancellationToken::new();
        let components: Components = vec![Box::new(Fake(Some(finished.clone()))), Box::new(Fake(None))];
        let driver = AbortOnDropHandle::new(tokio::spawn(std::future::pending()));
        let error =
            run_all(components, driver, &Readiness::new(""), &CancellationToken::new()).await.unwrap_err();
        assert_eq!(format!("{error:#}"), "the component fake failed: broken");
        assert!(finished.is_cancelled(), "the other one was not waited for");
    }
}
