//! Joins the cluster: a join token is exchanged for a certificate of this node, which is stored and renewed at any
//! server that answers.
//!
//! The cluster's CA certificate is fetched over an untrusted connection, and accepted only if its hash equals the one
//! in the token. The private key never leaves the node. Key, certificate and CA are files with mode 0600.

use std::path::{Path, PathBuf};
use std::time::{Duration, SystemTime};

use anyhow::{Context, ensure};
use futures::StreamExt;
use futures::stream::FuturesUnordered;
use kube::config::AuthInfo;
use kube::{Client, Config};
use litek8s_daemon::files;
use litek8s_daemon::join_token::{JoinToken, TokenSource};
use litek8s_daemon::pki::{self, CertificateInfo};
use litek8s_daemon::servers::{self, CA_PATH, SERVERS_PATH, ServerUrl, ServersFile, Told};
use serde::Deserialize;

use crate::servers::{self as choice, Servers};
use crate::transport;

const NODE_PATH: &str = "/v1-litek8s/node-certificate";

/// The time limit for one server while joining; after that the request is repeated.
const PATIENCE: Duration = Duration::from_secs(5);

/// The stored identity of a joined node.
#[derive(Debug, Clone)]
pub struct Credentials {
    servers: Servers,
    token: TokenSource,
    node: String,
    directory: PathBuf,
}

#[derive(Deserialize)]
struct Signed {
    certificate: String,
    ca: String,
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
                    tracing::warn!(error = format!("{error:#}"), "the certificate cannot be renewed yet");
                }
                Err(error) => return Err(error),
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

    /// The first of the other servers that reports ready. All are asked at once, since several may be down.
    pub(crate) async fn find_other(&self) -> Option<ServerUrl> {
        let others = self.servers.circle().into_iter().skip(1);
        let asked = others.map(|server| async move { self.answers(&server).await.then_some(server) });
        let mut ready = asked.collect::<FuturesUnordered<_>>().filter_map(std::future::ready);
        ready.next().await
    }

    async fn answers(&self, server: &ServerUrl) -> bool {
        match self.prober(server) {
            Ok(client) => is_ready(&client, choice::LOST).await && !self.is_former(&client).await,
            Err(_) => false,
        }
    }

    /// Whether a server belongs to a former cluster that was replaced by recovery from the one in use.
    async fn is_former(&self, client: &Client) -> bool {
        self.servers.has_former() && list(client).await.is_ok_and(|told| self.servers.is_former(&told))
    }

    /// A client for probing a server.
    ///
    /// # Errors
    /// When this node has not joined yet.
    pub(crate) fn prober(&self, server: &ServerUrl) -> anyhow::Result<Client> {
        let mut config = self.stored(server)?;
        config.connect_timeout = Some(choice::LOST);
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
    /// When this node has never joined and has no token to join with.
    pub(crate) fn check(&self) -> anyhow::Result<()> {
        match self.certificate() {
            Some(_) => Ok(()),
            None => self.token.read().map(drop),
        }
    }

    /// The certificate for this node and the token's cluster, also when it has expired.
    fn certificate(&self) -> Option<CertificateInfo> {
        let read = |name| files::read_if_exists(&self.file(name)).ok().flatten();
        let info = pki::inspect(&read("node.crt")?).ok()?;
        // After a crash, the stored key may belong to another certificate.
        let complete = read("node.key").is_some_and(|key| info.has_key(&key)) && read("ca.crt").is_some();
        let mine = info.common_name == self.user();
        (complete && mine && self.ca_is_the_tokens()).then_some(info)
    }

    /// Whether the stored CA is the one that the token names: the state directory may be left over from another
    /// cluster. Without a readable token this cannot be checked, and the CA is accepted.
    fn ca_is_the_tokens(&self) -> bool {
        let Ok(token) = self.token.read() else { return true };
        let ca = files::read_if_exists(&self.file("ca.crt")).ok().flatten();
        ca.and_then(|pem| pki::der_of_pem(&pem).ok())
            .is_some_and(|der| pki::sha256_fingerprint(&der) == token.ca_hash())
    }

    /// Obtains a certificate from the first server that issues one. If all fail, returns the first error.
    async fn obtain_anywhere(&self) -> anyhow::Result<()> {
        let mut first = None;
        for server in self.servers.circle() {
            match self.obtain(&server).await {
                Ok(()) => {
                    self.servers.choose(server);
                    return Ok(());
                }
                Err(error) => first = first.or_else(|| Some(error.context(server.to_string()))),
            }
        }
        first.map_or(Ok(()), Err)
    }

    /// Obtains a certificate with the token or, without one, with the present certificate.
    async fn obtain(&self, server: &ServerUrl) -> anyhow::Result<()> {
        match self.token.read() {
            Ok(token) => self.join(server, &token).await,
            Err(_) if self.is_valid() => self.renew(server).await,
            Err(error) => Err(error),
        }
    }

    async fn join(&self, server: &ServerUrl, token: &JoinToken) -> anyhow::Result<()> {
        let ca = fetch_ca(server, token).await?;
        let pki::KeyAndRequest { key, request } = pki::key_and_request(&self.user())?;
        let mut config = joining_config(server)?;
        config.root_cert = Some(vec![pki::der_of_pem(&ca)?]);
        config.auth_info.token = Some(token.reveal().into());
        let certificate = self.sign(config, &request).await?;
        files::private_directory(&self.directory)?;
        files::write_private(&self.file("ca.crt"), ca.as_bytes())?;
        files::write_private(&self.file("node.key"), key.as_bytes())?;
        files::write_private(&self.file("node.crt"), certificate.as_bytes())?;
        tracing::info!(node = self.node, "joined");
        Ok(())
    }

    /// The key stays, so that only one file changes: a crash between two would lock out a node without a token.
    async fn renew(&self, server: &ServerUrl) -> anyhow::Result<()> {
        let request = pki::request_for(&std::fs::read_to_string(self.file("node.key"))?, &self.user())?;
        let (stored, mut config) = (self.stored(server)?, joining_config(server)?);
        (config.root_cert, config.auth_info) = (stored.root_cert, stored.auth_info);
        files::write_private(&self.file("node.crt"), self.sign(config, &request).await?.as_bytes())?;
        tracing::info!(node = self.node, "the certificate is renewed");
        Ok(())
    }

    /// Has a server sign a certificate request, and returns the certificate.
    async fn sign(&self, config: Config, request: &str) -> anyhow::Result<String> {
        let trusted = config.root_cert.clone().unwrap_or_default();
        let body = serde_json::to_vec(&serde_json::json!({"nodeName": self.node, "csr": request}))?;
        let request = http::Request::post(NODE_PATH)
            .header(http::header::CONTENT_TYPE, "application/json")
            .body(body)?;
        let answer =
            transport::client(config)?.request_text(request).await.context("get a node certificate")?;
        let signed: Signed =
            serde_json::from_str(&answer).context("the server's answer is no certificate")?;
        pki::inspect(&signed.certificate)?;
        ensure!(
            trusted.contains(&pki::der_of_pem(&signed.ca)?),
            "the server signs with another CA than it shows"
        );
        Ok(signed.certificate)
    }

    fn user(&self) -> String {
        format!("system:node:{}", self.node)
    }

    fn stored(&self, server: &ServerUrl) -> anyhow::Result<Config> {
        let ca = std::fs::read_to_string(self.file("ca.crt"))?;
        let path = |name| self.file(name).display().to_string();
        let mut config = Config::new(server.to_string().parse()?);
        config.root_cert = Some(vec![pki::der_of_pem(&ca)?]);
        config.auth_info = AuthInfo {
            client_certificate: Some(path("node.crt")),
            client_key: Some(path("node.key")),
            ..AuthInfo::default()
        };
        Ok(config)
    }
}

/// Fetches the CA certificate over an unverified connection. Only the hash in the token decides whether it is accepted.
async fn fetch_ca(server: &ServerUrl, token: &JoinToken) -> anyhow::Result<String> {
    tracing::info!(%server, "reading the server's CA, to compare it with the token");
    let mut config = joining_config(server)?;
    config.accept_invalid_certs = true;
    let request = http::Request::get(CA_PATH).body(Vec::new())?;
    let ca = transport::client(config)?.request_text(request).await.context("get the server's CA")?;
    let fingerprint = pki::sha256_fingerprint(&pki::der_of_pem(&ca)?);
    ensure!(fingerprint == token.ca_hash(), "the server's CA is not the one in the token");
    Ok(ca)
}

fn joining_config(server: &ServerUrl) -> anyhow::Result<Config> {
    let mut config = Config::new(server.to_string().parse()?);
    config.connect_timeout = Some(PATIENCE);
    config.read_timeout = Some(PATIENCE);
    Ok(config)
}

/// Whether a server reports within `patience` that it is ready.
pub(crate) async fn is_ready(client: &Client, patience: Duration) -> bool {
    let Ok(request) = http::Request::get("/readyz").body(Vec::new()) else { return false };
    matches!(tokio::time::timeout(patience, client.request_text(request)).await, Ok(Ok(_)))
}

/// The server's information about its cluster.
pub(crate) async fn list(client: &Client) -> anyhow::Result<Told> {
    let request = http::Request::get(SERVERS_PATH).body(Vec::new())?;
    let answer = tokio::time::timeout(choice::PATIENCE, client.request_text(request)).await??;
    ensure!(answer.len() <= servers::LONGEST_ANSWER, "a list of {} bytes", answer.len());
    Ok(servers::parse(answer.as_bytes())?)
}

#[cfg(test)]
mod tests;
