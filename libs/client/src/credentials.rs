//! Joins the cluster: a join token is exchanged for a certificate of this node, which is stored and renewed at any
//! server that answers.
//!
//! The cluster's CA certificate is fetched over an untrusted connection, and accepted only if its hash equals the one
//! in the token. The private key never leaves the node. Key, certificate and CA are files with mode 0600.

mod lookup;
mod obtain;
mod used_token;

use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::{Duration, SystemTime};

use anyhow::{Context, ensure};
use futures::StreamExt;
use futures::stream::FuturesUnordered;
use kube::config::AuthInfo;
use kube::{Client, Config};
use litek8s_daemon::files;
use litek8s_daemon::join_token::TokenSource;
use litek8s_daemon::pki::{self, CertificateInfo};
use litek8s_daemon::servers::{self, SERVERS_PATH, ServerUrl, ServersFile, Told};

pub use obtain::{accepts_certificate, get_with_token};
pub use used_token::erase_token_file;

use crate::probes::{Latency, MAX_ROUND_TRIP};
use crate::servers::{self as choice, Servers};
use crate::transport;
use used_token::{INSTALLED_TOKEN, TokenUse, WAY_BACK};

const NODE_PATH: &str = "/v1-litek8s/node-certificate";
/// The file with earlier CAs of the cluster. They are not trusted, but a token may name one.
const PINS: &str = "earlier-ca.crt";

/// The time limit for one round trip while joining; after that the request is repeated.
const PATIENCE: Duration = Duration::from_secs(5);
/// The same for a request with the handshakes of its connection.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(15);

/// The stored identity of a joined node.
#[derive(Debug, Clone)]
pub struct Credentials {
    servers: Servers,
    token: TokenSource,
    /// Where a server on this machine keeps the token that its name needs.
    server_token: TokenSource,
    token_use: Arc<TokenUse>,
    node: String,
    directory: PathBuf,
}

impl Credentials {
    /// The identity of `node` in `state_dir`, which is obtained from `server` with `token` when there is none.
    ///
    /// # Errors
    /// When `server` is no URL of a server.
    pub fn new(server: &str, token: TokenSource, node: &str, state_dir: &Path) -> anyhow::Result<Self> {
        let given = server.parse().context("--join")?;
        Ok(Self {
            servers: Servers::open(given, state_dir),
            token,
            server_token: TokenSource::file("/var/lib/litek8s/server-token"),
            token_use: TokenUse::new(INSTALLED_TOKEN),
            node: node.to_owned(),
            directory: state_dir.to_owned(),
        })
    }

    /// The credentials of an agent on this machine, if it joined as `node`.
    pub fn kept(node: &str, state_dir: &Path) -> Option<Self> {
        let given = ServersFile::of(state_dir).load().into_iter().next()?;
        let credentials = Self {
            servers: Servers::open(given, state_dir),
            token: TokenSource::default(),
            server_token: TokenSource::default(),
            token_use: TokenUse::new(INSTALLED_TOKEN),
            node: node.to_owned(),
            directory: state_dir.to_owned(),
        };
        (!credentials.renewal_due()).then_some(credentials)
    }

    fn file(&self, name: &str) -> PathBuf {
        self.directory.join(name)
    }

    /// All known servers and which of them is in use.
    pub(crate) fn servers(&self) -> &Servers {
        &self.servers
    }

    /// The client configuration for this node, at a ready server if there is one. Obtains a new certificate if that is
    /// due.
    pub(crate) async fn config(&self) -> anyhow::Result<Config> {
        if self.renewal_due() {
            match self.obtain_anywhere().await {
                Ok(()) => return self.stored(&self.servers.current()),
                // The renewal starts long before the certificate expires, so the old one can still be used.
                Err(error) if self.is_valid() => {
                    tracing::warn!(
                        error = format!("{error:#}"),
                        retry = true,
                        "failed to renew the node's certificate, retrying"
                    );
                }
                Err(error) => {
                    self.look_up_servers().await;
                    return Err(error);
                }
            }
        }
        if let Some(ready) = self.find_ready().await {
            self.servers.choose(ready);
        }
        self.stored(&self.servers.current())
    }

    /// The server in use if it is ready, otherwise another ready one.
    async fn find_ready(&self) -> Option<ServerUrl> {
        let current = self.servers.current();
        if self.answers(&current).await { Some(current) } else { self.find_other().await }
    }

    /// The first of the other servers that reports ready. All are asked at once, since several may be down. Meanwhile
    /// it looks for servers that have moved, which the next call then asks too.
    pub(crate) async fn find_other(&self) -> Option<ServerUrl> {
        let others = self.servers.circle().into_iter().skip(1);
        let asked = others.map(|server| async move { self.answers(&server).await.then_some(server) });
        let mut ready = asked.collect::<FuturesUnordered<_>>().filter_map(std::future::ready);
        let (mut first, mut lookup) = (ready.next(), Box::pin(self.look_up_servers()));
        tokio::select! {
            found = &mut first => {
                if found.is_none() {
                    lookup.await;
                }
                found
            }
            () = &mut lookup => first.await,
        }
    }

    async fn answers(&self, server: &ServerUrl) -> bool {
        match self.prober(server) {
            Ok(client) => {
                is_ready(&client, self.servers.latency.limit(false, choice::LOST)).await
                    && !self.is_former(&client).await
            }
            Err(_) => false,
        }
    }

    /// Whether a server belongs to a former cluster that was replaced by recovery from the one in use.
    async fn is_former(&self, client: &Client) -> bool {
        self.servers.has_former()
            && list(client, &self.servers.latency).await.is_ok_and(|(told, _)| self.servers.is_former(&told))
    }

    /// A client for probing a server.
    ///
    /// # Errors
    /// When this node has not joined yet.
    pub(crate) fn prober(&self, server: &ServerUrl) -> anyhow::Result<Client> {
        let mut config = self.stored(server)?;
        config.connect_timeout = Some(MAX_ROUND_TRIP);
        transport::client(config)
    }

    /// Whether there is no certificate for this node and cluster, or it has reached two thirds of its lifetime.
    pub(crate) fn renewal_due(&self) -> bool {
        self.certificate().is_none_or(|info| pki::renewal_due(&info, SystemTime::now()))
    }

    /// Whether there is a certificate that has not expired.
    fn is_valid(&self) -> bool {
        let valid = |info: CertificateInfo| (info.not_before..info.not_after).contains(&SystemTime::now());
        self.certificate().is_some_and(valid)
    }

    /// Checks at startup for errors that no retry would fix.
    ///
    /// # Errors
    /// When this node has no certificate for its name, and no token to join with.
    pub(crate) fn check(&self) -> anyhow::Result<()> {
        if self.certificate().is_some() {
            return Ok(());
        }
        let token = self.token.read_for("node").map(drop);
        let Some(earlier) = self.read("node.crt").and_then(|pem| pki::inspect(&pem).ok()) else {
            return token;
        };
        let (former, node) = (earlier.common_name.trim_start_matches("system:node:"), &self.node);
        token.with_context(|| match former == node {
            true => format!("this node has lost its key or its CA certificate. To join again, {WAY_BACK}"),
            false => format!(
                "this machine has joined as {former}, and is now named {node}. To keep its Node, pass --node-name \
                 {former}. To join as a new Node, {WAY_BACK}"
            ),
        })
    }

    fn read(&self, name: &str) -> Option<String> {
        files::read_if_exists(&self.file(name)).ok().flatten()
    }

    /// The certificate and key of this node in PEM. After a crash, the stored key may belong to another certificate.
    fn identity(&self) -> Option<(String, String)> {
        let (certificate, key) = (self.read("node.crt")?, self.read("node.key")?);
        let info = pki::inspect(&certificate).ok()?;
        (info.common_name == self.user() && info.has_key(&key)).then_some((certificate, key))
    }

    /// The certificate for this node and the token's cluster, also when it has expired. The state directory may be left
    /// over from another cluster; without a full token that cannot be checked.
    fn certificate(&self) -> Option<CertificateInfo> {
        let known = self.read("ca.crt")? + &self.read(PINS).unwrap_or_default();
        let is_foreign = self.token.read().is_ok_and(|token| pki::pinned(&known, token.ca_hash()).is_none());
        pki::inspect(&self.identity().filter(|_| !is_foreign)?.0).ok()
    }

    fn user(&self) -> String {
        format!("system:node:{}", self.node)
    }

    fn stored(&self, server: &ServerUrl) -> anyhow::Result<Config> {
        let ca = std::fs::read_to_string(self.file("ca.crt"))?;
        let path = |name| self.file(name).display().to_string();
        let mut config = Config::new(server.to_string().parse()?);
        config.root_cert = Some(pki::ders_of_pem(&ca)?);
        config.auth_info = AuthInfo {
            client_certificate: Some(path("node.crt")),
            client_key: Some(path("node.key")),
            ..AuthInfo::default()
        };
        Ok(config)
    }
}

fn joining_config(server: &ServerUrl) -> anyhow::Result<Config> {
    let mut config = Config::new(server.to_string().parse()?);
    config.connect_timeout = Some(PATIENCE);
    config.read_timeout = Some(REQUEST_TIMEOUT);
    Ok(config)
}

/// Whether a server reports within `patience` that it is ready.
pub(crate) async fn is_ready(client: &Client, patience: Duration) -> bool {
    let Ok(request) = http::Request::get("/readyz").body(Vec::new()) else { return false };
    matches!(tokio::time::timeout(patience, client.request_text(request)).await, Ok(Ok(_)))
}

/// The further URLs of servers, which only nodes of the mesh can use.
#[derive(serde::Deserialize)]
struct InMesh {
    /// Those of the servers behind NAT.
    #[serde(default, rename = "meshUrls")]
    urls: Vec<ServerUrl>,
    /// Those of all servers, at which they are only asked for the list.
    #[serde(default, rename = "lookupUrls")]
    lookup_urls: Vec<ServerUrl>,
}

/// The server's information about its cluster, and the URLs for [`Servers::learn_lookup_urls`].
pub(crate) async fn list(client: &Client, latency: &Latency) -> anyhow::Result<(Told, Vec<ServerUrl>)> {
    list_within(client, latency.limit(true, choice::PATIENCE)).await
}

async fn list_within(client: &Client, limit: Duration) -> anyhow::Result<(Told, Vec<ServerUrl>)> {
    let request = http::Request::get(SERVERS_PATH).body(Vec::new())?;
    let answer = tokio::time::timeout(limit, client.request_text(request)).await??;
    ensure!(answer.len() <= servers::LONGEST_ANSWER, "a list of {} bytes", answer.len());
    let mut told = servers::parse(answer.as_bytes())?;
    let in_mesh: InMesh = serde_json::from_str(&answer)?;
    told.servers.extend(in_mesh.urls);
    Ok((told, in_mesh.lookup_urls))
}

#[cfg(test)]
mod tests;
