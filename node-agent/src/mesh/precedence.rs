//! Keeps the pod network and the mesh's own packets ahead of other programs' routing rules, such as those of a VPN. It
//! follows those rules as they come and go, and never changes one.

mod rules;

use std::time::Duration;

use futures::FutureExt;
use ipnet::IpNet;
use litek8s_kernel::{KernelError, Monitor, Netns, PolicyRouting, Routing};
use litek8s_plan::mesh::PRECEDENCE_PROTOCOL;
use tokio::time::Instant;

pub(super) use rules::{FIRST_PRIORITY, Host, TUNNEL_MARKS};

/// [`PolicyRouting`] needs the name of a VXLAN link, which is never created.
pub(super) const NO_LINK: &str = "litek8s-none";
/// How long a change of the rules is left to complete. Programs add several, one after the other.
const SETTLE: Duration = Duration::from_millis(50);

pub(super) struct Precedence {
    routing: PolicyRouting,
    /// `None` before the first [`sync`](Self::sync), and after it has failed.
    monitor: Option<Monitor>,
    /// When the rules have to be read again.
    due: Option<Instant>,
    /// The pod networks of this node and of all nodes that were applied last.
    applied: Option<(Vec<IpNet>, Vec<IpNet>)>,
    host: Host,
    error: Option<String>,
}

impl Precedence {
    pub(super) fn open() -> Result<Self, KernelError> {
        let routing = PolicyRouting::open(&Netns::current()?, PRECEDENCE_PROTOCOL, NO_LINK)?;
        Ok(Self { routing, monitor: None, due: None, applied: None, host: Host::default(), error: None })
    }

    /// Returns when any program has changed a rule. Cancel-safe.
    pub(super) async fn changed(&mut self) {
        if self.due.is_none() {
            let Some(monitor) = &mut self.monitor else { return std::future::pending().await };
            if monitor.next().await.is_none() {
                self.monitor = None;
            }
        }
        tokio::time::sleep_until(*self.due.get_or_insert_with(|| Instant::now() + SETTLE)).await;
        (self.due, self.applied) = (None, None);
    }

    /// Has the next [`sync`](Self::sync) try again after a failure.
    pub(super) fn doubt(&mut self) {
        self.applied.take_if(|_| self.error.is_some());
    }

    /// Applies the rules for the pod networks of this node and of all nodes, and for WireGuard's `port`.
    pub(super) async fn sync(&mut self, own: &[IpNet], pods: &[IpNet], port: u16) -> Host {
        if self.applied.as_ref().is_some_and(|applied| applied.0 == own && applied.1 == pods) {
            return self.host;
        }
        let error = self.apply(own, pods, port).await.err().map(|error| format!("{error:#}"));
        if let Some(error) = error.as_ref().filter(|_| error != self.error) {
            tracing::warn!(
                error,
                retry = true,
                "failed to put the pod network before other routing rules, retrying"
            );
        }
        (self.applied, self.error) = (Some((own.to_vec(), pods.to_vec())), error);
        self.host
    }

    async fn apply(&mut self, own: &[IpNet], pods: &[IpNet], port: u16) -> anyhow::Result<()> {
        let monitor = match self.monitor.take() {
            Some(monitor) => monitor,
            None => Monitor::of_rules(&Netns::current()?)?,
        };
        let monitor = self.monitor.insert(monitor);
        while let Some(Some(_)) = monitor.next().now_or_never() {}
        let found = self.routing.host_rules().await?;
        self.host = Host::of(&found);
        let (rules, unbeaten) = rules::plan(own, pods, port, &found);
        let in_force = found.iter().filter(|found| found.protocol == PRECEDENCE_PROTOCOL);
        if rules != in_force.map(|found| found.rule.clone()).collect() {
            self.routing.sync(&Routing { rules, ..Routing::default() }).await?;
        }
        if let Some(priority) = unbeaten {
            anyhow::bail!(
                "no priority is left before the `ip rule` {priority} of another program; give it a higher number"
            );
        }
        Ok(())
    }

    /// Removes the rules. What is missing is no error.
    pub(super) async fn remove(self) -> Result<(), KernelError> {
        self.routing.sync(&Routing::default()).await
    }
}
