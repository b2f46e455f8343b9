//! Obtains the node's certificate, and follows the cluster's CA.
//!
//! The name of a node is bound to its key, so the key stays, and suffices for a renewal. A new one is made only to join.

use std::time::SystemTime;

use anyhow::{Context, anyhow, ensure};
use kube::{Client, Config};
use litek8s_daemon::files;
use litek8s_daemon::join_token::JoinToken;
use litek8s_daemon::pki;
use litek8s_daemon::servers::{CA_PATH, ServerUrl};
use serde::Deserialize;

use super::{Credentials, NODE_PATH, PINS, REQUEST_TIMEOUT, WAY_BACK, joining_config};
use crate::transport;

/// The key of a join that has begun. It is stored before a server binds the name to it.
const NEW_KEY: &str = "node.key.new";

#[derive(Deserialize)]
struct Signed {
    certificate: String,
    ca: String,
}

impl Credentials {
    /// Obtains a certificate from the first server that issues one. If all fail, returns the first error.
    pub(super) async fn obtain_anywhere(&self) -> anyhow::Result<()> {
        let ca = self.certificate().and(self.read("ca.crt")).and_then(|pem| pki::inspect(&pem).ok());
        // An expired CA does not show that the clock is wrong: the servers may have replaced it since. If the clock is
        // wrong, their certificates are refused.
        let now = ca.as_ref().map_or(SystemTime::now(), |ca| ca.not_after.min(SystemTime::now()));
        pki::check_clock(now, ca.as_ref())?;
        let mut first = None;
        for server in self.servers.circle() {
            match self.obtain(&server).await {
                Ok(()) => {
                    self.servers.choose(server);
                    return Ok(());
                }
                Err(error) => {
                    first =
                        first.or_else(|| Some(self.advise(name_clock(error)).context(server.to_string())));
                }
            }
        }
        first.map_or(Ok(()), Err)
    }

    /// Adds the way back to an error that shuts out a node which has joined.
    fn advise(&self, error: anyhow::Error) -> anyhow::Error {
        if self.certificate().is_none() {
            error
        } else if status(&error) == Some(401) {
            error.context(format!("the cluster no longer accepts this node. To join again, {WAY_BACK}"))
        } else if is_of_other_ca(&error) {
            error.context(format!(
                "the server has another CA than this node's cluster. If the cluster was created anew, {WAY_BACK}"
            ))
        } else {
            error
        }
    }

    /// Renews the certificate if that is due, the CA was rotated, or the server refuses it. Returns whether it did.
    pub(crate) async fn refresh(&self, client: &Client) -> anyhow::Result<bool> {
        let mut bundle = trusted(client).await;
        let refused = bundle.as_ref().is_err_and(|error| status(error) == Some(401));
        if bundle.is_ok() {
            self.note_acceptance();
        } else if !refused {
            // The handshake fails for a certificate of a retired CA.
            bundle = trusted(&transport::client(self.anonymous(&self.servers.current())?)?).await;
        }
        match bundle {
            // The CAs come with a new certificate. That ends the connections which a retired CA has vouched for, and the
            // certificate's epoch shows the servers that this node no longer trusts it.
            Ok(bundle) if self.retires_ca(&bundle) => return self.obtain_anywhere().await.map(|()| true),
            Ok(bundle) => self.trust(&bundle)?,
            Err(error) if is_of_other_ca(&error) && self.certificate().is_some() => {
                return Err(self.advise(error));
            }
            // Whether the server answers is watched elsewhere.
            Err(_) if !refused => return Ok(false),
            Err(_) => {}
        }
        if !refused && !self.renewal_due() && self.is_of_signing_ca() {
            return Ok(false);
        }
        self.obtain_anywhere().await.map(|()| true)
    }

    fn ders(&self, name: &str) -> Vec<Vec<u8>> {
        self.read(name).and_then(|pem| pki::ders_of_pem(&pem).ok()).unwrap_or_default()
    }

    /// Whether `bundle` is the stored one without its oldest CAs.
    fn retires_ca(&self, bundle: &str) -> bool {
        let stored = self.ders("ca.crt");
        pki::ders_of_pem(bundle)
            .is_ok_and(|trusted| trusted.len() < stored.len() && stored.ends_with(&trusted))
    }

    /// The fingerprint of the CA that signs.
    pub(crate) fn signing_ca(&self) -> Option<String> {
        self.ders("ca.crt").last().map(|der| pki::sha256_fingerprint(der))
    }

    fn is_of_signing_ca(&self) -> bool {
        self.ders("node.crt")
            .first()
            .zip(self.ders("ca.crt").last())
            .is_some_and(|(own, ca)| pki::is_signed_by(own, ca))
    }

    /// Stores the CAs that a verified server trusts. A token that names an earlier one still names this cluster.
    fn trust(&self, bundle: &str) -> anyhow::Result<()> {
        let before = self.read("ca.crt").unwrap_or_default();
        if pki::ders_of_pem(&before).ok() == Some(pki::ders_of_pem(bundle)?) {
            return Ok(());
        }
        self.write(PINS, &format!("{}{before}", self.read(PINS).unwrap_or_default()))?;
        self.write("ca.crt", bundle)
    }

    pub(super) fn write(&self, name: &str, text: &str) -> anyhow::Result<()> {
        files::private_directory(&self.directory)?;
        files::write_private(&self.file(name), text.as_bytes()).with_context(|| format!("write {name}"))
    }

    pub(super) fn anonymous(&self, server: &ServerUrl) -> anyhow::Result<Config> {
        let mut config = joining_config(server)?;
        config.root_cert = self.stored(server)?.root_cert;
        Ok(config)
    }

    /// Asks with the present key and, if there is none or it was withdrawn, joins with the token and a new one.
    async fn obtain(&self, server: &ServerUrl) -> anyhow::Result<()> {
        let token = self.unused_token();
        let (config, pinned) = match (self.certificate(), &token) {
            (Some(_), _) => (self.anonymous(server)?, None),
            (None, Err(error)) => return Err(anyhow!("{error:#}")),
            // A short token trusts on first use, and this is not the first.
            (None, Ok(token)) if token.is_short() && self.read("ca.crt").is_some() => {
                (self.anonymous(server)?, None)
            }
            (None, Ok(token)) => {
                let (ca, mut config) = (fetch_ca(server, token).await?, joining_config(server)?);
                config.root_cert = Some(vec![pki::der_of_pem(&ca)?]);
                (config, Some(ca))
            }
        };
        let (token, mut renewed) = (token.ok(), None);
        if let Some((certificate, key)) = self.identity() {
            let mut config = config.clone();
            // An older server renews only by the certificate or the token.
            if self.is_valid() && self.is_of_signing_ca() {
                config.auth_info = self.stored(server)?.auth_info;
            }
            let anonymous =
                config.auth_info.client_certificate.is_some().then(|| self.anonymous(server)).transpose()?;
            let mut signed = self.sign(config, token.as_ref(), &key, Some(&certificate)).await;
            if let Some(config) =
                anonymous.filter(|_| signed.as_ref().is_err_and(|error| status(error).is_none()))
            {
                signed = self.sign(config, token.as_ref(), &key, Some(&certificate)).await;
            }
            match signed {
                Err(error) if status(&error) == Some(401) && token.is_some() => {}
                signed => renewed = Some((key, signed?)),
            }
        }
        let is_renewal = renewed.is_some();
        let (key, signed) = match renewed {
            Some(renewed) => renewed,
            None => {
                let key = self.new_key()?;
                let signed = self.join(config, token.as_ref(), &key).await?;
                (key, signed)
            }
        };
        let is_old = pki::renewal_due(&pki::inspect(&signed.certificate)?, SystemTime::now());
        if is_old && is_renewal && self.is_valid() && self.is_of_signing_ca() {
            return Err(clocks_differ());
        }
        match pinned {
            Some(ca) => self.write(PINS, &ca).and_then(|()| self.write("ca.crt", &signed.ca))?,
            None => self.trust(&signed.ca)?,
        }
        self.write("node.key", &key)?;
        self.write("node.crt", &signed.certificate)?;
        // There is none after a renewal.
        let _ = std::fs::remove_file(self.file(NEW_KEY));
        if let Some(token) = &token {
            self.use_up(token);
        }
        tracing::info!(
            node = self.node,
            "{}",
            if is_renewal { "the certificate is renewed" } else { "joined" }
        );
        Ok(())
    }

    /// Has a server sign a new key. An agent beside a server, under its name, may have been given only the agents' token.
    async fn join(&self, config: Config, token: Option<&JoinToken>, key: &str) -> anyhow::Result<Signed> {
        let signed = self.sign(config.clone(), token, key, None).await;
        if signed.as_ref().is_err_and(|error| status(error) == Some(409))
            && let Ok(server_token) = self.server_token.read()
            && token.is_some_and(|token| token.ca_hash() == server_token.ca_hash())
        {
            return self.sign(config, Some(&server_token), key, None).await;
        }
        signed
    }

    fn new_key(&self) -> anyhow::Result<String> {
        if let Some(key) = self.read(NEW_KEY) {
            return Ok(key);
        }
        let key = pki::key_and_request(&self.user())?.key;
        self.write(NEW_KEY, &key).map(|()| key)
    }

    /// Has a server sign `key`, which has had `certificate`.
    async fn sign(
        &self,
        mut config: Config,
        token: Option<&JoinToken>,
        key: &str,
        certificate: Option<&str>,
    ) -> anyhow::Result<Signed> {
        config.auth_info.token = token.map(|token| token.reveal().into());
        let csr = pki::request_for(key, &self.user())?;
        let body = serde_json::json!({"nodeName": self.node, "csr": csr, "certificate": certificate, "keepsKey": true});
        let request = http::Request::post(NODE_PATH).header(http::header::CONTENT_TYPE, "application/json");
        let request = request.body(serde_json::to_vec(&body)?)?;
        let answer =
            transport::client(config)?.request_text(request).await.context("get a node certificate")?;
        let signed: Signed =
            serde_json::from_str(&answer).context("the server's answer is not a certificate")?;
        let own = pki::der_of_pem(&signed.certificate)?;
        let is_signed = pki::ders_of_pem(&signed.ca)?.iter().any(|ca| pki::is_signed_by(&own, ca));
        ensure!(is_signed, "the server signed the certificate with a different CA than the one it presents");
        Ok(signed)
    }
}

/// Gets a document with a join token, without joining. Only a server with the CA that the token names sees the token.
///
/// # Errors
/// When the server does not answer in time, is of another cluster, or refuses.
pub async fn get_with_token(server: &ServerUrl, token: &JoinToken, path: &str) -> anyhow::Result<String> {
    let get = async {
        let mut config = joining_config(server)?;
        config.root_cert = Some(vec![pki::der_of_pem(&fetch_ca(server, token).await?)?]);
        config.auth_info.token = Some(token.reveal().into());
        let request = http::Request::get(path).body(Vec::new())?;
        anyhow::Ok(transport::client(config)?.request_text(request).await?)
    };
    tokio::time::timeout(2 * REQUEST_TIMEOUT, get).await.context("no answer in time")?.map_err(name_clock)
}

/// Whether a server of the cluster with these CAs still accepts a certificate, and so counts its holder as a member.
///
/// # Errors
/// When the server does not answer in time, is of another cluster, or fails.
pub async fn accepts_certificate(
    server: &ServerUrl,
    ca: &str,
    identity: &pki::Identity,
) -> anyhow::Result<bool> {
    let mut config = joining_config(server)?;
    config.root_cert = Some(pki::ders_of_pem(ca)?);
    config.auth_info = transport::auth_info(identity);
    match trusted(&transport::client(config)?).await {
        Err(error) if status(&error) == Some(401) => Ok(false),
        answer => answer.map(|_| true),
    }
}

/// The CAs that the server trusts, the signing one last.
async fn trusted(client: &Client) -> anyhow::Result<String> {
    let request = http::Request::get(format!("{CA_PATH}?trusted=1")).body(Vec::new())?;
    Ok(tokio::time::timeout(REQUEST_TIMEOUT, client.request_text(request)).await??)
}

/// Fetches the CA certificate over an unverified connection. Only the token decides whether it is accepted.
async fn fetch_ca(server: &ServerUrl, token: &JoinToken) -> anyhow::Result<String> {
    tracing::debug!(%server, "reading the server's CA, to compare it with the token");
    let mut config = joining_config(server)?;
    config.accept_invalid_certs = true;
    // Otherwise kube loads the system's CAs, and fails on a machine that has none.
    config.root_cert = Some(Vec::new());
    let request = http::Request::get(token.ca_path()).body(Vec::new())?;
    let bundle = transport::client(config)?.request_text(request).await.context("get the server's CA")?;
    token.choose_ca(&bundle).context("the server's CA is not the one in the token")
}

/// The status with which a server has refused.
fn status(error: &anyhow::Error) -> Option<u16> {
    if let Some(kube::Error::Api(status)) = error.downcast_ref() { Some(status.code) } else { None }
}

/// Replaces rustls's error about the lifetime of the server's certificate, which reaches here only as text.
fn name_clock(error: anyhow::Error) -> anyhow::Error {
    let text = format!("{error:#}");
    let is_about_time =
        ["certificate expired", "certificate not valid yet"].iter().any(|words| text.contains(words));
    if is_about_time { clocks_differ() } else { error }
}

/// Whether rustls has refused the server's certificate for its issuer, which also reaches here only as text.
fn is_of_other_ca(error: &anyhow::Error) -> bool {
    let text = format!("{error:#}");
    ["UnknownIssuer", "BadSignature"].iter().any(|words| text.contains(words))
}

fn clocks_differ() -> anyhow::Error {
    let today = pki::date(SystemTime::now());
    anyhow!("the clock of this machine shows {today}, far from the server's: set the clock that is wrong")
}
