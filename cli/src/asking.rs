//! Requests to the routes with which servers are administered. Any server answers them, to a kubeconfig or to the token
//! with which servers join.

use std::time::Duration;

use anyhow::{Context, bail};
use clap::{ArgGroup, Args};
use http::Method;
use kube::{Client, Config};
use litek8s_client::transport::http1_client;
use litek8s_cluster::joining::{config, fetch_ca, unanswered};
use litek8s_command::{ClientArgs, NEW_KUBECONFIG, TlsFailure};
use litek8s_daemon::join_token::{JoinToken, TokenSource};
use litek8s_daemon::pki;
use litek8s_daemon::servers::with_tls;
use serde_json::Value;
use tokio::time::Instant;

/// How long a request is repeated that had no effect, as during an election, and the pause in between.
const REFUSED: (Duration, Duration) = (Duration::from_secs(30), Duration::from_secs(1));

/// Whom to ask, and as whom.
#[derive(Debug, Clone, Args)]
#[command(group(ArgGroup::new("proof").args(TokenSource::FLAGS).requires("server").conflicts_with_all(["kubeconfig", "context"])))]
pub struct Asking {
    #[command(flatten)]
    client: ClientArgs,
    /// Connect to this server, with the token from a server's DIR/server-token if one is given, and
    /// otherwise with the kubeconfig's credentials.
    #[arg(long, value_name = "URL")]
    server: Option<String>,
    #[command(flatten)]
    token: TokenSource,
}

/// Reads the progress of a change. A copy of a kubeconfig or token may stop working on the way, but a server renews its own.
pub(crate) struct Watcher<'a> {
    given: &'a Asking,
    /// The server on this machine, if it belongs to the same cluster and this user can read its kubeconfig.
    own_server: Option<Asking>,
}

impl Watcher<'_> {
    /// As [`Asking::ask_with`], for a request that changes nothing.
    pub(crate) async fn read(
        &self,
        method: Method,
        path: &str,
        body: Option<&Value>,
    ) -> anyhow::Result<Value> {
        match (self.given.ask_with(method.clone(), path, body).await, &self.own_server) {
            (Err(error), Some(own)) => own.ask_with(method, path, body).await.map_err(|_| error),
            (answer, _) => answer,
        }
    }
}

/// Sends a request, and again while the server says that it had no effect and should be repeated.
async fn send(client: &Client, request: &http::Request<Vec<u8>>) -> Result<String, kube::Error> {
    let deadline = Instant::now() + REFUSED.0;
    loop {
        match client.request_text(request.clone()).await {
            Err(kube::Error::Api(status))
                if matches!(status.code, 429 | 503)
                    && status.details.as_ref().is_some_and(|details| details.retry_after_seconds > 0)
                    && Instant::now() < deadline => {}
            answer => return answer,
        }
        tokio::time::sleep(REFUSED.1).await;
    }
}

impl Asking {
    /// How to reach the server, and the token if no kubeconfig is used.
    async fn config(&self) -> anyhow::Result<(Config, Option<JoinToken>)> {
        let Some(server) = self.server.as_deref().map(with_tls) else {
            return Ok((self.client.config().await?, None));
        };
        let mut named = config(&server)?;
        if self.client.kubeconfig.is_none() && self.token.is_given() {
            let token = self.token.read()?;
            named.root_cert = Some(vec![pki::der_of_pem(&fetch_ca(&server, &token).await?)?]);
            return Ok((named, Some(token)));
        }
        let found = self.client.config().await;
        let mut found = found.context("without --token-file or --token, --server needs a kubeconfig")?;
        found.cluster_url = named.cluster_url;
        Ok((found, None))
    }

    /// Call this before a change that may end the command's own credentials.
    pub(crate) async fn watcher(&self) -> Watcher<'_> {
        let authorities = |config: Config| config.root_cert.unwrap_or_default();
        let trusted = self.config().await.map(|(config, _)| authorities(config)).unwrap_or_default();
        for client in ClientArgs::of_own_server() {
            let own = client.config().await.map(authorities).unwrap_or_default();
            if own.iter().any(|authority| trusted.contains(authority)) {
                let own_server = Self { client, server: None, token: self.token.clone() };
                return Watcher { given: self, own_server: Some(own_server) };
            }
        }
        Watcher { given: self, own_server: None }
    }

    /// Sends a request without a body, and returns the answer.
    pub(crate) async fn ask(&self, method: Method, path: &str) -> anyhow::Result<Value> {
        self.ask_with(method, path, None).await
    }

    /// Sends a request, and returns the answer. An error says what to do.
    pub(crate) async fn ask_with(
        &self,
        method: Method,
        path: &str,
        body: Option<&Value>,
    ) -> anyhow::Result<Value> {
        let mut request = http::Request::builder().method(method).uri(path);
        let (mut config, token) = self.config().await?;
        let uses_token = token.is_some();
        if let Some(token) = token {
            request = request.header(http::header::AUTHORIZATION, format!("Bearer {}", token.reveal()));
        }
        let server = config.cluster_url.to_string().trim_end_matches('/').to_owned();
        let request = request.header(http::header::CONTENT_TYPE, "application/json");
        let request = request.body(body.map(Value::to_string).unwrap_or_default().into_bytes())?;
        // The library would repeat every 503 and 504 for minutes: it hides the reason, and may apply a change twice.
        config.default_retry = false;
        let answer = match send(&http1_client(config)?, &request).await {
            Ok(answer) => answer,
            Err(kube::Error::Api(status)) => {
                let next = match status.code {
                    401 if !uses_token => &format!("; {NEW_KUBECONFIG}"),
                    403 if !uses_token => "; use the admin.kubeconfig of one of the cluster's servers",
                    _ => "",
                };
                bail!("{server} refuses: {}{next}", status.message)
            }
            Err(error) => match TlsFailure::of(&error.to_string()).filter(|_| !uses_token) {
                Some(tls) => bail!("failed to connect to {server}: {error}; {tls}"),
                None => return Err(error).with_context(|| unanswered(&server)),
            },
        };
        serde_json::from_str(&answer).with_context(|| format!("invalid response from {server}"))
    }
}
