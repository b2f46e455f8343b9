//! Cluster DNS as a component of the agent. The parent of the pods' supervisors holds its sockets, so queries wait in
//! them while no agent runs.

use std::collections::BTreeMap;
use std::net::IpAddr;
use std::os::fd::OwnedFd;
use std::path::PathBuf;
use std::sync::Arc;

use anyhow::Context as _;
use futures::FutureExt;
use futures::future::BoxFuture;
use litek8s_dns::{AnswerObserver, Clients, Config, Dns};
use litek8s_kubelet::{ClusterDns, fd_store};
use litek8s_policy::Lookups;
use tokio::sync::watch;
use tokio_util::sync::CancellationToken;

use crate::component::{Component, Context};
use crate::{Options, RuntimeOption};

/// See [`Dns::forwards`].
pub(crate) type Forwards = Box<dyn Fn() -> bool + Send + Sync>;

pub(crate) struct NodeDns {
    dns: Dns,
    state_dir: PathBuf,
    /// `None` on a node that runs no pods, and so has no parent.
    descriptors: Option<Vec<OwnedFd>>,
}

/// Passes answers to the network policies, for their rules with domain names.
#[derive(Debug)]
struct PolicyObserver(Lookups);

impl AnswerObserver for PolicyObserver {
    fn follows(&self, client: IpAddr) -> bool {
        self.0.follows(client)
    }

    fn observe(
        &self,
        client: IpAddr,
        names: &[String],
        addresses: &[IpAddr],
        ttl: u32,
    ) -> Option<BoxFuture<'static, ()>> {
        self.0.record(client, names, addresses, ttl).map(FutureExt::boxed)
    }
}

impl NodeDns {
    /// Also returns what the kubelet has to know.
    pub(crate) fn open(
        context: &Context<'_>,
        own_pods: watch::Receiver<Option<BTreeMap<IpAddr, String>>>,
        clients: watch::Receiver<Clients>,
        lookups: Lookups,
    ) -> anyhow::Result<(Self, ClusterDns)> {
        let (options, state_dir) = (&context.components.dns, &context.options.state_dir);
        let dns = Dns::new(Config {
            options: options.clone(),
            state_dir: state_dir.clone(),
            client: context.client.clone(),
            metrics: context.metrics.clone(),
            inherited: fd_store::fetch(state_dir),
        })
        .reachability(context.reachability.clone())
        .own_pods(own_pods)
        .clients(clients)
        .observer(Arc::new(PolicyObserver(lookups)));
        let for_pods = ClusterDns {
            domain: options.cluster_domain.clone(),
            name_servers: dns.name_servers(),
            resolv_conf: options.resolv_conf.clone(),
        };
        let runs_pods = context.components.pods.runtime != RuntimeOption::None;
        let descriptors =
            runs_pods.then(|| dns.descriptors()).transpose().context("failed to copy the DNS sockets")?;
        Ok((Self { dns, state_dir: state_dir.clone(), descriptors }, for_pods))
    }

    pub(crate) fn forwards(&self) -> Forwards {
        self.dns.forwards()
    }
}

impl Component for NodeDns {
    fn name(&self) -> &'static str {
        "dns"
    }

    fn run(self: Box<Self>, shutdown: CancellationToken) -> BoxFuture<'static, anyhow::Result<()>> {
        let Self { dns, state_dir, descriptors } = *self;
        let Some(descriptors) = descriptors else { return dns.run(shutdown) };
        Box::pin(async move {
            tokio::select! {
                result = dns.run(shutdown) => result,
                () = fd_store::store(&state_dir, &descriptors) => Ok(()),
            }
        })
    }

    async fn cleanup(options: &Options) -> anyhow::Result<()> {
        litek8s_dns::cleanup(&options.state_dir).await
    }
}
