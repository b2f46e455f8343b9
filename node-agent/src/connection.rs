//! Creates the Kubernetes client: with the certificate of a joined node, from a kubeconfig, or from a pod's
//! ServiceAccount.

use std::collections::BTreeSet;
use std::net::IpAddr;
use std::path::PathBuf;
use std::time::{Duration, Instant};

use anyhow::Context;
use kube::config::{KubeConfigOptions, Kubeconfig};
use kube::{Client, Config};
use tokio::sync::mpsc;
use tokio_util::sync::CancellationToken;

use crate::credentials::{self, Credentials};
use crate::owner::Event;
use crate::servers::{Doubt, LEARN, PROBE, RETRY};
use crate::{DiffOptions, Options};

/// The time limit for establishing a connection.
const CONNECT: Duration = Duration::from_secs(5);
/// Longer than the pause between two watch bookmarks: a connection without any data for this long is dead.
const SILENCE: Duration = Duration::from_secs(90);

/// The origin of the client's credentials.
#[derive(Debug, Clone)]
pub(crate) enum Source {
    /// A certificate that the agent obtained by joining.
    Joined(Credentials),
    /// A kubeconfig file.
    Kubeconfig(PathBuf),
    /// The files of the pod's ServiceAccount. The token is read again whenever the kubelet renews it.
    InCluster,
    /// What kubectl would use, or else the ServiceAccount of the pod.
    Inferred,
}

impl Source {
    pub(crate) fn new(options: &Options, node: &str) -> anyhow::Result<Self> {
        match (&options.join, &options.kubeconfig) {
            (Some(server), _) => {
                Ok(Self::Joined(Credentials::new(server, options.token.clone(), node, &options.state_dir)?))
            }
            (_, Some(file)) => Ok(Self::Kubeconfig(file.clone())),
            _ if options.in_cluster => Ok(Self::InCluster),
            _ => anyhow::bail!("give --join, --kubeconfig, or --in-cluster"),
        }
    }

    /// Checks at startup for errors that no retry would fix.
    ///
    /// # Errors
    /// When this node can never join.
    pub(crate) fn check(&self) -> anyhow::Result<()> {
        match self {
            Self::Joined(credentials) => credentials.check(),
            Self::Kubeconfig(_) | Self::InCluster | Self::Inferred => Ok(()),
        }
    }

    /// The credentials of the agent that runs on this machine.
    pub(crate) fn of_agent(options: &DiffOptions) -> anyhow::Result<Self> {
        match (&options.join, &options.kubeconfig) {
            (Some(server), _) => Ok(Self::Joined(Credentials::new(
                server,
                options.token.clone(),
                &options.node,
                &options.state_dir,
            )?)),
            (_, Some(file)) => Ok(Self::Kubeconfig(file.clone())),
            _ => match Credentials::kept(&options.node, &options.state_dir) {
                Some(credentials) => Ok(Self::Joined(credentials)),
                None => Ok(Self::Inferred),
            },
        }
    }

    /// A client, and the addresses of all known servers. It first joins the cluster or renews the certificate, if that
    /// is due.
    pub(crate) async fn client(&self) -> anyhow::Result<(Client, BTreeSet<IpAddr>)> {
        let mut config = match self {
            Self::Joined(credentials) => credentials.config().await?,
            Self::Kubeconfig(path) => {
                let file = Kubeconfig::read_from(path)
                    .with_context(|| format!("{} does not read", path.display()))?;
                Config::from_custom_kubeconfig(file, &KubeConfigOptions::default()).await?
            }
            Self::InCluster => Config::incluster().context("--in-cluster: no ServiceAccount of a pod")?,
            // The library's error lists every place it looked at.
            Self::Inferred => Config::infer().await.map_err(|error| {
                anyhow::anyhow!(
                    "no agent has joined with this --state-dir, and there is no usable kubeconfig ({error})"
                )
            })?,
        };
        config.connect_timeout = Some(CONNECT);
        config.read_timeout = Some(SILENCE);
        let servers = match self {
            Self::Joined(credentials) => addresses_of(credentials).await,
            Self::Kubeconfig(_) | Self::InCluster | Self::Inferred => {
                let url = &config.cluster_url;
                addresses(url.host().unwrap_or_default(), url.port_u16().unwrap_or(443)).await
            }
        };
        Ok((Client::try_from(config)?, servers))
    }

    /// Monitors the server in use, and learns about the others. When that server is lost and another one is ready, it
    /// ends the session, and the next session uses the other server.
    pub(crate) async fn watch_over(self, events: mpsc::Sender<Event>, session: CancellationToken) {
        let Self::Joined(credentials) = self else { return };
        let servers = credentials.servers();
        let server = servers.current();
        let (mut doubt, mut prober, mut learned) = (Doubt::default(), None, None::<Instant>);
        loop {
            let begun = Instant::now();
            // After a failed probe the connection is not reused, so the time limit includes a new connection.
            let patience = doubt.patience(prober.is_some(), begun);
            let client = prober.take().or_else(|| credentials.prober(&server).ok());
            let ready = match &client {
                Some(client) => credentials::is_ready(client, patience).await,
                None => false,
            };
            if doubt.lost(ready, begun, Instant::now())
                && let Some(other) = credentials.find_other().await
            {
                tracing::warn!(lost = %server, server = %other, "the API server is lost; another one is used");
                servers.choose(other);
                return session.cancel();
            }
            if let Some(client) = client.filter(|_| ready) {
                if learned.is_none_or(|learned| learned.elapsed() >= LEARN) {
                    learned = Some(Instant::now());
                    let told = learn(&credentials, &client).await;
                    if told && events.send(Event::ApiServers(addresses_of(&credentials).await)).await.is_err()
                    {
                        return;
                    }
                }
                prober = Some(client);
            }
            tokio::time::sleep(if ready { PROBE } else { RETRY }).await;
        }
    }

    /// Whether the certificate of the current client is due for renewal, which needs a new client.
    pub(crate) fn renewal_due(&self) -> bool {
        match self {
            Self::Joined(credentials) => credentials.renewal_due(),
            Self::Kubeconfig(_) | Self::InCluster | Self::Inferred => false,
        }
    }
}

/// Asks a server for the list of all servers. Returns whether the list contained news.
async fn learn(credentials: &Credentials, client: &Client) -> bool {
    match credentials::list(client).await {
        Ok(told) => credentials.servers().learn(told),
        Err(error) => {
            tracing::debug!(error = format!("{error:#}"), "the server does not tell of the others");
            false
        }
    }
}

/// The addresses of all known servers, whichever of them is in use.
async fn addresses_of(credentials: &Credentials) -> BTreeSet<IpAddr> {
    let mut all = BTreeSet::new();
    for server in credentials.servers().circle() {
        all.extend(addresses(server.host(), server.port()).await);
    }
    all
}

/// The addresses of a server; empty when its name cannot be resolved.
async fn addresses(host: &str, port: u16) -> BTreeSet<IpAddr> {
    let host = host.trim_matches(['[', ']']);
    match tokio::net::lookup_host((host, port)).await {
        Ok(found) => found.map(|address| address.ip()).collect(),
        Err(error) => {
            tracing::debug!(host, %error, "the server's name is not found");
            BTreeSet::new()
        }
    }
}
