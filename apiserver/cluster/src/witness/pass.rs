//! A witness's credentials: its server ID, and a certificate that gives access to the Raft ports only. The join token
//! with which they were obtained is not stored; later certificates are issued against the present one or, once that has
//! expired, against its key.

use std::collections::BTreeSet;
use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::time::SystemTime;

use anyhow::{Context, bail};
use http::Method;
use litek8s_client::transport::http1_client;
use litek8s_daemon::files;
use litek8s_daemon::join_token::JoinToken;
use litek8s_daemon::pki::{self, Identity};
use litek8s_daemon::servers::{ServerUrl, ServersFile, merged};
use litek8s_raft::Peer;
use serde::{Deserialize, Serialize};

use crate::features::MEMBER_IDS;
use crate::joining::{Proof, ask, fetch_ca, told};
use crate::options::Heartbeat;
use crate::protocol::{Admission, Candidate, HEARTBEAT, WITNESS_RENEWAL_PATH, WitnessRenewal};
use crate::subject::Subject;

/// The credentials are in one file, so that either all or none of them exist.
const FILE: &str = "witness.json";

/// How many server URLs are remembered.
const KEPT: usize = 16;

/// The content of the file, which has mode 0600.
#[derive(Serialize, Deserialize)]
struct Kept {
    name: String,
    /// The address that the servers know for this witness.
    address: String,
    cluster: String,
    id: String,
    ca: String,
    certificate: String,
    key: String,
    /// Whether the witness has been a voter.
    #[serde(default)]
    member: bool,
    /// The cluster's `--raft-heartbeat-ms` at the join.
    #[serde(default)]
    heartbeat_ms: Option<u64>,
    /// Whether the CAs have changed since the certificate was signed. A new one shows the servers that they have.
    #[serde(default)]
    ca_changed: bool,
}

/// A witness's credentials and the servers it knows.
pub(super) struct Pass {
    path: PathBuf,
    address: String,
    kept: Kept,
    identity: Identity,
    servers: ServersFile,
    /// Whether a server has recorded the features of this version.
    features_recorded: bool,
}

impl Pass {
    /// Whether the directory belongs to a witness that has been a voter.
    pub(super) fn is_of_member(directory: &Path) -> bool {
        Self::kept_in(directory).is_some_and(|kept| kept.member)
    }

    /// The name of the witness that the directory belongs to.
    pub(super) fn name_in(directory: &Path) -> Option<String> {
        Self::kept_in(directory).map(|kept| kept.name)
    }

    /// The present certificate and key of the witness that the directory belongs to.
    pub(super) fn identity_in(directory: &Path) -> Option<Identity> {
        Self::kept_in(directory).map(|kept| Identity { certificate: kept.certificate, key: kept.key })
    }

    fn kept_in(directory: &Path) -> Option<Kept> {
        serde_json::from_str(&files::read_if_exists(&directory.join(FILE)).ok()??).ok()
    }

    pub(super) fn heartbeat_ms(&self) -> Option<u64> {
        self.kept.heartbeat_ms
    }

    pub(super) fn ca(&self) -> &str {
        &self.kept.ca
    }

    pub(super) fn is_member(&self) -> bool {
        self.kept.member
    }

    /// Records that the witness is a voter.
    pub(super) fn note_member(&mut self) -> anyhow::Result<()> {
        self.kept.member = true;
        self.keep()
    }

    /// Reads the credentials from the directory or, if there are none, obtains them with the token in `joining`.
    pub(super) async fn open(
        directory: &Path,
        name: &str,
        address: &str,
        joining: Option<&(ServerUrl, JoinToken)>,
        heartbeat: Heartbeat,
    ) -> anyhow::Result<Self> {
        let (path, servers) = (directory.join(FILE), ServersFile::of(directory));
        let found = files::read_if_exists(&path).with_context(|| format!("read {}", path.display()))?;
        let found: Option<Kept> = found
            .map(|text| serde_json::from_str(&text).with_context(|| format!("read {}", path.display())))
            .transpose()?;
        let kept = match (found, joining) {
            (Some(kept), _) if kept.name != name => {
                bail!(
                    "{0} belongs to the witness {1}, not to {name}: omit --node-name, or join again \
                     after `litek8s server reset --data-dir {0}`",
                    directory.display(),
                    kept.name
                )
            }
            (Some(kept), _) => kept,
            (None, Some((server, token))) => {
                let kept = buy(server, token, name, address).await?;
                if let Some((own, cluster)) =
                    heartbeat.millis().zip(kept.heartbeat_ms).filter(|(own, cluster)| own != cluster)
                {
                    bail!(
                        "--{HEARTBEAT} is {own} here and {cluster} in the cluster: omit the flag to \
                         use the cluster's value"
                    );
                }
                files::write_private(&path, &serde_json::to_vec(&kept)?)
                    .with_context(|| format!("write {}", path.display()))?;
                servers.save(std::slice::from_ref(server), &BTreeSet::new())?;
                kept
            }
            (None, None) => bail!(
                "the witness in {} has not joined a cluster yet: pass --server and --token-file",
                directory.display()
            ),
        };
        let identity = Identity { certificate: kept.certificate.clone(), key: kept.key.clone() };
        Ok(Self { path, address: address.to_owned(), kept, identity, servers, features_recorded: false })
    }

    /// The cluster's ID.
    pub(super) fn cluster(&self) -> anyhow::Result<u128> {
        u128::from_str_radix(&self.kept.cluster, 16).context("the witness has an invalid cluster ID")
    }

    /// The witness's server ID.
    pub(super) fn id(&self) -> anyhow::Result<u64> {
        self.kept.id.parse().context("the witness has an invalid member ID")
    }

    pub(super) fn address(&self) -> &str {
        &self.address
    }

    /// Sets the address that [`announce`](Self::announce) tells the servers.
    pub(super) fn set_address(&mut self, address: String) {
        self.address = address;
    }

    pub(super) fn servers(&self) -> &ServersFile {
        &self.servers
    }

    /// The certificate and its private key.
    pub(super) fn identity(&self) -> &Identity {
        &self.identity
    }

    /// The trusted CA certificates in DER, the signing one last.
    pub(super) fn authorities(&self) -> anyhow::Result<Vec<Vec<u8>>> {
        Ok(pki::ders_of_pem(&self.kept.ca)?)
    }

    /// Takes the trusted CAs from the first server that answers. Returns whether they have changed.
    pub(super) async fn follow_authorities(&mut self) -> anyhow::Result<bool> {
        for server in self.servers.load() {
            let mut config = crate::joining::config(&server.to_string())?;
            config.root_cert = Some(self.authorities()?);
            let request =
                http::Request::get(format!("{}?trusted=1", crate::protocol::CA_PATH)).body(Vec::new())?;
            let Ok(bundle) = http1_client(config)?.request_text(request).await else { continue };
            if pki::ders_of_pem(&bundle)? == self.authorities()? {
                break;
            }
            (self.kept.ca, self.kept.ca_changed) = (bundle, true);
            return self.keep().map(|()| true);
        }
        Ok(false)
    }

    fn candidate(&self) -> Candidate {
        let mut candidate = Candidate::new(&self.kept.name, &self.address);
        if !has_id(&self.kept.certificate) {
            let features = candidate.features.split(',').filter(|name| *name != MEMBER_IDS.name);
            candidate.features = features.collect::<Vec<_>>().join(",");
        }
        candidate
    }

    /// Asks the cluster to make this witness a voter.
    pub(super) async fn enter(&self, server: &ServerUrl, token: &JoinToken) -> anyhow::Result<()> {
        let candidate = Candidate { id: Some(self.kept.id.clone()), witness: true, ..self.candidate() };
        let proof = Proof::Token(token);
        ask(Method::PUT, &server.to_string(), &self.kept.ca, &proof, &candidate).await.map(drop)
    }

    /// Tells the servers this witness's address if it has changed.
    pub(super) async fn announce(&mut self) -> anyhow::Result<()> {
        if self.kept.address == self.address {
            return Ok(());
        }
        let candidate = Candidate { id: Some(self.kept.id.clone()), witness: true, ..self.candidate() };
        self.ask_any(Method::PUT, &candidate).await?;
        self.kept.address.clone_from(&self.address);
        self.keep()
    }

    /// Tells the servers the features of this version, until one of them is new enough to record them.
    pub(super) async fn announce_features(&mut self) {
        if self.kept.member && !self.features_recorded {
            let candidate = Candidate { id: Some(self.kept.id.clone()), witness: true, ..self.candidate() };
            let answer = self.ask_any(Method::PUT, &candidate).await;
            self.features_recorded = answer.is_ok_and(|answer| answer.contains(&candidate.features));
        }
    }

    fn keep(&self) -> anyhow::Result<()> {
        files::write_private(&self.path, &serde_json::to_vec(&self.kept)?)
            .with_context(|| format!("write {}", self.path.display()))
    }

    /// Sends a request to the first server that answers, authenticated by the certificate.
    async fn ask_any(&self, method: Method, candidate: &Candidate) -> anyhow::Result<String> {
        let mut last = anyhow::anyhow!("no server is known");
        for server in self.servers.load() {
            let proof = Proof::Certificate(&self.identity);
            match ask(method.clone(), &server.to_string(), &self.kept.ca, &proof, candidate).await {
                Ok(answer) => return Ok(answer),
                Err(error) => last = error,
            }
        }
        Err(last)
    }

    /// Renews the certificate once two thirds of its lifetime have passed, or if it lacks the ID. Returns whether it did.
    pub(super) async fn renew(&mut self) -> anyhow::Result<bool> {
        let own = pki::der_of_pem(&self.kept.certificate)?;
        let end = pki::inspect_der(&own)?.not_after;
        if end < SystemTime::now() {
            let certificate = self.ask_with_key().await.with_context(|| {
                format!(
                    "the witness's certificate expired on {}. If no server renews it, run `litek8s server remove {}`, \
                     reset this witness with `litek8s server reset --data-dir DIR`, and let it join again",
                    pki::date(end),
                    self.kept.name
                )
            })?;
            return self.adopt(certificate, self.kept.key.clone()).map(|()| true);
        }
        let is_current = self.authorities()?.last().is_some_and(|ca| pki::is_signed_by(&own, ca));
        let is_due = !is_current
            || self.kept.ca_changed
            || pki::renewal_due(&pki::inspect(&self.kept.certificate)?, SystemTime::now());
        if !is_due && has_id(&self.kept.certificate) {
            return Ok(false);
        }
        let made = pki::key_and_request(&self.kept.name)?;
        let candidate = Candidate { witness: true, request: Some(made.request), ..self.candidate() };
        let answer = self.ask_any(Method::POST, &candidate).await?;
        let admission: Admission =
            serde_json::from_str(&answer).context("invalid response from the server")?;
        let certificate = admission.certificate.context("the server sent no certificate")?;
        // The server may be of a version that writes no ID.
        if !is_due && !has_id(&certificate) {
            return Ok(false);
        }
        self.adopt(certificate, made.key).map(|()| true)
    }

    fn adopt(&mut self, certificate: String, key: String) -> anyhow::Result<()> {
        (self.kept.certificate, self.features_recorded) = (certificate, false);
        (self.kept.key, self.kept.ca_changed) = (key, false);
        self.identity = Identity { certificate: self.kept.certificate.clone(), key: self.kept.key.clone() };
        self.keep()
    }

    /// Has the first server that agrees sign the present key again.
    async fn ask_with_key(&self) -> anyhow::Result<String> {
        #[derive(Deserialize)]
        struct Renewed {
            certificate: String,
        }
        let request = pki::request_for(&self.kept.key, &self.kept.name)?;
        let body =
            serde_json::to_vec(&WitnessRenewal { certificate: self.kept.certificate.clone(), request })?;
        let mut first = None;
        for server in self.servers.load() {
            let mut config = crate::joining::config(&server.to_string())?;
            config.root_cert = Some(self.authorities()?);
            let request = http::Request::post(WITNESS_RENEWAL_PATH)
                .header(http::header::CONTENT_TYPE, "application/json");
            match http1_client(config)?.request::<Renewed>(request.body(body.clone())?).await {
                Ok(renewed) => return Ok(renewed.certificate),
                Err(error) => first = first.or(Some(anyhow::Error::new(error).context(server.to_string()))),
            }
        }
        Err(first.unwrap_or_else(|| anyhow::anyhow!("no server is known")))
    }

    /// Updates the list of servers, so that the witness finds the cluster when the server it joined is gone. If
    /// none answers, the servers may have moved, so it also tries the hosts of the Raft `members`.
    pub(super) async fn learn(&self, members: &[Peer]) -> anyhow::Result<()> {
        let (known, mut answered) = (self.servers.load(), false);
        let at_host = |member: &Peer| {
            let (host, port) = (member.address.parse::<SocketAddr>().ok()?.ip(), known.first()?.port());
            format!("https://{}", SocketAddr::new(host, port)).parse::<ServerUrl>().ok()
        };
        let guessed = members.iter().filter(|member| !member.witness).filter_map(at_host);
        let candidates = merged(known.iter().cloned().chain(guessed));
        for server in &candidates {
            let Ok(told) = told(&server.to_string(), &self.kept.ca, None).await else { continue };
            // A removed server that still runs would hide the others, and their new CA.
            if !self.is_ready(server).await? {
                answered = true;
                continue;
            }
            // Servers that were known before are kept: they may be back when the present ones are gone.
            let mut now = merged(told.servers.into_iter().chain(known.clone()));
            now.truncate(KEPT);
            if now != known {
                self.servers.save(&now, &BTreeSet::new())?;
            }
            return Ok(());
        }
        anyhow::ensure!(answered, "none of the {} known servers responds", known.len());
        Ok(())
    }

    /// Whether a server answers, and does not say that it is unready.
    async fn is_ready(&self, server: &ServerUrl) -> anyhow::Result<bool> {
        let mut config = crate::joining::config(&server.to_string())?;
        config.root_cert = Some(self.authorities()?);
        let client = http1_client(config)?;
        let get = |path: &str| http::Request::get(path).body(kube::client::Body::empty());
        let mut answer = client.send(get("/readyz")?).await;
        // The server runs with `--anonymous-auth=false`.
        if answer.as_ref().is_ok_and(|answer| answer.status() == http::StatusCode::UNAUTHORIZED) {
            answer = client.send(get(litek8s_daemon::servers::READY_PATH)?).await;
        }
        Ok(answer.is_ok_and(|answer| !answer.status().is_server_error()))
    }
}

fn has_id(certificate: &str) -> bool {
    pki::inspect(certificate).ok().and_then(|info| Subject::of(&info)?.id()).is_some()
}

/// Obtains a server ID and a certificate with the join token.
async fn buy(server: &ServerUrl, token: &JoinToken, name: &str, address: &str) -> anyhow::Result<Kept> {
    let url = server.to_string();
    let ca = fetch_ca(&url, token).await?;
    let made = pki::key_and_request(name)?;
    let candidate = Candidate { witness: true, request: Some(made.request), ..Candidate::new(name, address) };
    let answer = ask(Method::POST, &url, &ca, &Proof::Token(token), &candidate).await?;
    let Admission { cluster, id, certificate, settings, .. } =
        serde_json::from_str(&answer).context("the server sent an invalid response to the join request")?;
    let certificate = certificate.context("the server sent no certificate")?;
    let (name, address) = (name.to_owned(), address.to_owned());
    let heartbeat_ms = settings.get(HEARTBEAT).and_then(|millis| millis.parse().ok());
    Ok(Kept {
        name,
        address,
        cluster,
        id,
        ca,
        certificate,
        key: made.key,
        member: false,
        heartbeat_ms,
        ca_changed: false,
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn the_credentials_of_earlier_releases_open() {
        let released: [serde_json::Value; 2] =
            serde_json::from_str(include_str!("../../../../compat/releases/witness.json")).unwrap();
        let expected = [
            (0x0fd0_d030_b2c8_4871_8549_604d_e82a_aa7f, 7_436_496_531_340_076_760, None),
            (0x6bf5_daf4_6dff_4254_8a44_a2ac_6281_b7cd, 5_897_958_269_333_938_804, Some(100)),
        ];
        for (stored, expected) in released.iter().zip(expected) {
            let directory = tempfile::tempdir().unwrap();
            std::fs::write(directory.path().join("witness.json"), stored.to_string()).unwrap();
            let opening =
                Pass::open(directory.path(), "attic", "10.99.0.12:6444", None, Heartbeat::default());
            let pass = opening.await.unwrap();
            assert_eq!((pass.cluster().unwrap(), pass.id().unwrap(), pass.heartbeat_ms()), expected);
            assert!(pass.is_member());
            assert_eq!(
                (pass.kept.address.as_str(), pass.identity().key.as_str()),
                (pass.address(), "placeholder")
            );
            let certificate = pki::der_of_pem(&pass.identity().certificate).unwrap();
            assert!(pki::is_signed_by(&certificate, &pass.authorities().unwrap()[0]));
        }
    }
}
