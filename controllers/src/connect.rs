//! Clients of the Kubernetes API: from a kubeconfig, or for the API server of the same process. Both use the agents'
//! transport, so a watch on a dead connection is started again within seconds.

use std::path::Path;

use anyhow::Context;
use kube::config::AuthInfo;
use kube::{Client, Config};
use litek8s_client::transport;

use crate::requests::Requests;

/// How to reach the API server of the same process: its URL, its CA, and a token that is valid for the leader's term
/// only.
#[derive(Clone)]
pub struct InProcess {
    /// `https://address:port`.
    pub url: String,
    /// The CA certificate that signed the server's certificate, in PEM.
    pub ca_pem: String,
    /// The bearer token.
    pub token: String,
}

impl std::fmt::Debug for InProcess {
    fn fmt(&self, formatter: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        formatter.debug_struct("InProcess").field("url", &self.url).finish_non_exhaustive()
    }
}

pub(crate) fn in_process(access: &InProcess, requests: &Requests) -> anyhow::Result<Client> {
    let mut config = Config::new(access.url.parse().context("the URL of the API")?);
    let der = litek8s_daemon::pki::der_of_pem(&access.ca_pem).context("the certificate of the API's CA")?;
    config.root_cert = Some(vec![der]);
    config.auth_info = token(&access.token)?;
    requests.client(config).context("a client of the API in this process")
}

fn token(token: &str) -> anyhow::Result<AuthInfo> {
    serde_json::from_value(serde_json::json!({ "token": token })).context("the token of the API")
}

/// Uses the given kubeconfig; without one, what the environment offers (`KUBECONFIG`, `~/.kube/config`, the pod's
/// ServiceAccount).
pub(crate) async fn from_kubeconfig(
    kubeconfig: Option<&Path>,
    requests: &Requests,
) -> anyhow::Result<Client> {
    let config = match kubeconfig {
        Some(file) => transport::read_kubeconfig(file).await?,
        // The error of `infer` lists every place that was tried.
        None => transport::infer_config().await.map_err(|error| {
            anyhow::anyhow!("no usable kubeconfig: give --kubeconfig FILE or set KUBECONFIG ({error})")
        })?,
    };
    requests.client(config).context("a client of the API")
}
