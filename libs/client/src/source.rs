//! Where the credentials come from: the certificate of a joined node, a kubeconfig, or a pod's ServiceAccount.

use std::collections::BTreeSet;
use std::net::IpAddr;
use std::path::PathBuf;
use std::time::{Duration, Instant};

use anyhow::Context;
use kube::{Client, Config};
use litek8s_daemon::servers::ServerUrl;
use tokio::sync::watch;

use crate::credentials::{self, Credentials};
use crate::probes::{LATEST, Probes, Verdict};
use crate::servers::{LEARN, RETRY};
use crate::transport;

/// The origin of the client's credentials.
#[derive(Debug, Clone)]
pub enum Source {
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
    /// Checks at startup for errors that no retry would fix.
    ///
    /// # Errors
    /// When this node can never join.
    pub fn check(&self) -> anyhow::Result<()> {
        match self {
            Self::Joined(credentials) => credentials.check(),
            Self::Kubeconfig(_) | Self::InCluster | Self::Inferred => Ok(()),
        }
    }

    /// A client of one server, and the addresses of all known servers. It first joins the cluster or renews the
    /// certificate, if that is due.
    ///
    /// # Errors
    /// When the credentials can be neither read nor obtained.
    pub async fn client(&self) -> anyhow::Result<(Client, BTreeSet<IpAddr>)> {
        let config = match self {
            Self::Joined(credentials) => credentials.config().await?,
            Self::Kubeconfig(path) => transport::read_kubeconfig(path).await?,
            Self::InCluster => Config::incluster()
                .context("--in-cluster: no ServiceAccount was found; this flag works only inside a pod")?,
            // The library's error lists every place it looked at.
            Self::Inferred => transport::infer_config().await.map_err(|error| {
                anyhow::anyhow!(
                    "no agent has joined with this --state-dir, and there is no usable kubeconfig ({error})"
                )
            })?,
        };
        let servers = match self {
            Self::Joined(credentials) => addresses_of(credentials).await,
            Self::Kubeconfig(_) | Self::InCluster | Self::Inferred => {
                let url = &config.cluster_url;
                addresses(url.host().unwrap_or_default(), url.port_u16().unwrap_or(443)).await
            }
        };
        Ok((transport::client(config)?, servers))
    }

    /// The server in use, if there is a choice.
    pub(crate) fn server(&self) -> Option<ServerUrl> {
        let Self::Joined(credentials) = self else { return None };
        Some(credentials.servers().current())
    }

    /// The fingerprint of the CA that signs, if the agent has joined.
    pub(crate) fn signing_ca(&self) -> Option<String> {
        let Self::Joined(credentials) = self else { return None };
        credentials.signing_ca()
    }

    /// Monitors the server in use, and learns about the others. When that server is lost and another one is ready, it
    /// returns, and the next session uses the other server.
    pub(crate) async fn until_server_lost(&self, addresses: &watch::Sender<BTreeSet<IpAddr>>) {
        let Self::Joined(credentials) = self else { return std::future::pending().await };
        let servers = credentials.servers();
        let server = servers.current();
        let mut probes = Probes::new(servers.latency.clone());
        let (mut prober, mut learned) = (None::<Client>, None::<Instant>);
        loop {
            // After a failed probe the connection is not reused, so the time limit includes a new connection.
            let connected = prober.is_some();
            let client = prober.take().or_else(|| credentials.prober(&server).ok());
            let probed = client.clone();
            let probe = async move {
                match probed {
                    Some(client) => credentials::is_ready(&client, LATEST).await,
                    None => false,
                }
            };
            let verdict = probes.send(connected, probe).await;
            let ready = verdict == Verdict::Ready;
            if verdict == Verdict::Lost
                && let Some(other) = credentials.find_other().await
                && !probes.is_answered()
            {
                tracing::warn!(lost = %server, server = %other, "lost the connection to the API server, switching to another server");
                servers.choose(other);
                return;
            }
            if let Some(client) = client.filter(|_| ready) {
                if learned.is_none_or(|learned| learned.elapsed() >= LEARN) {
                    learned = Some(Instant::now());
                    if learn(credentials, &client).await {
                        addresses.send_replace(addresses_of(credentials).await);
                    }
                }
                prober = Some(client);
            }
            tokio::time::sleep(if ready { servers.probe_interval() } else { RETRY }).await;
        }
    }

    /// Returns once the node has a new certificate. Whether it needs one is checked once in each `interval`.
    pub(crate) async fn until_renewed(&self, client: &Client, interval: Duration) {
        let Self::Joined(credentials) = self else { return std::future::pending().await };
        let mut reported = String::new();
        loop {
            tokio::time::sleep(interval).await;
            match Box::pin(credentials.refresh(client)).await.map_err(|error| format!("{error:#}")) {
                Ok(true) => return,
                Err(error) if error != reported => {
                    tracing::warn!(error, retry = true, "failed to renew the node's certificate, retrying");
                    reported = error;
                }
                Ok(false) | Err(_) => {}
            }
        }
    }
}

/// Asks a server for the list of all servers. Returns whether the list contained news.
async fn learn(credentials: &Credentials, client: &Client) -> bool {
    match credentials::list(client, &credentials.servers().latency).await {
        Ok((told, lookup_urls)) => {
            credentials.servers().learn_lookup_urls(lookup_urls);
            credentials.servers().learn(told)
        }
        Err(error) => {
            tracing::debug!(error = format!("{error:#}"), "failed to get the list of servers");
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
