//! The joining side of a new server. It fetches the CA and verifies it against the hash in its join token, receives a
//! node id and the files that all servers share, opens its Raft port, and asks for membership. It creates its own keys.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::time::Duration;

use anyhow::{Context, ensure};
use kube::Config;
use litek8s_client::transport::{auth_info, http1_client};
use litek8s_daemon::files;
use litek8s_daemon::join_token::JoinToken;
use litek8s_daemon::pki::{self, Identity};
use litek8s_daemon::servers::{self, ServersFile, Told};
use litek8s_raft::{Replica, Start};
use serde::{Deserialize, Serialize};

use crate::protocol::{Admission, CA_PATH, Candidate, SERVER_TOKEN_USER, SERVERS_PATH, Settings};
use crate::shared::SHARED;
use crate::{cluster_key, retry};

/// The timeout of a request to another server.
const PATIENCE: Duration = Duration::from_secs(20);
/// How long it may take to become a voter, which may include receiving the whole state.
const TAKEN_IN: Duration = Duration::from_secs(600);
/// The file that records a join until it is complete.
const NOTE: &str = "joining.json";

/// A join that has begun: the server that accepted it, and the ids of the cluster and of this server.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct Joining {
    server: String,
    cluster: String,
    id: String,
    /// The cluster's settings at the time.
    #[serde(default)]
    pub settings: Settings,
}

/// The server that joins.
pub struct Application<'a> {
    /// Its data directory.
    pub data_dir: &'a Path,
    /// Its name.
    pub name: &'a str,
    /// The address at which the other servers reach it.
    pub address: &'a str,
}

impl Application<'_> {
    fn note(&self) -> PathBuf {
        self.data_dir.join(NOTE)
    }

    /// The join that was begun and is not complete, if there is one.
    pub fn begun(&self) -> anyhow::Result<Option<Joining>> {
        let path = self.note();
        let text = files::read_if_exists(&path).with_context(|| format!("read {}", path.display()))?;
        text.map(|text| serde_json::from_str(&text).with_context(|| format!("read {}", path.display())))
            .transpose()
    }

    /// Fetches a node id and the shared files from `server`.
    pub async fn begin(&self, server: &str, token: &JoinToken) -> anyhow::Result<Joining> {
        self.begin_if(server, token, |_, _| Ok(())).await
    }

    /// Like [`begin`](Self::begin), but nothing is written unless `fits` accepts the cluster and its settings.
    pub async fn begin_if(
        &self,
        server: &str,
        token: &JoinToken,
        fits: impl Fn(&Told, &Settings) -> anyhow::Result<()>,
    ) -> anyhow::Result<Joining> {
        ensure!(
            token.user() == SERVER_TOKEN_USER,
            "the token is for a {}, but servers must join with the token in DIR/server-token",
            token.user()
        );
        let ca = fetch_ca(server, token).await?;
        let held = files::read_if_exists(&self.data_dir.join("pki/ca.crt"))?;
        let is_same_cluster = match held {
            // Nothing has verified the server, so its word on earlier CAs does not count.
            Some(held) if token.is_short() => pki::ders_of_pem(&held)?.contains(&pki::der_of_pem(&ca)?),
            Some(held) => has_had(server, &ca, &held).await?,
            None => true,
        };
        ensure!(
            is_same_cluster,
            "{0} belongs to another cluster: to leave that cluster, run `litek8s server reset \
             --data-dir {0}`, which keeps the volumes",
            self.data_dir.display()
        );
        let told = told(server, &ca, None).await?;
        fits(&told, &Settings::new())?;
        let answer = ask(http::Method::POST, server, &ca, &Proof::Token(token), &self.candidate()).await?;
        let Admission { cluster, id, files, settings, .. } = serde_json::from_str(&answer)
            .context("the server sent an invalid response to the join request")?;
        fits(&told, &settings)?;
        self.keep(&files)?;
        // If `server` is down later, the join can continue with another one.
        ServersFile::of(self.data_dir).save(&told.servers, &told.former)?;
        let joining = Joining { server: server.to_owned(), cluster, id, settings };
        files::write_private(&self.note(), serde_json::to_string(&joining)?.as_bytes())?;
        tracing::info!(server, "got what all servers of the cluster share");
        Ok(joining)
    }

    /// Writes the shared files, each with mode 0600.
    fn keep(&self, shared: &BTreeMap<String, String>) -> anyhow::Result<()> {
        files::private_directory(&self.data_dir.join("pki"))?;
        let held = files::read_if_exists(&self.data_dir.join(cluster_key::SOURCE))?;
        let state = self.data_dir.join("pki/state.json");
        // It would bring back the keys that the cluster has replaced since this server was a member.
        if held.as_ref() != shared.get(cluster_key::SOURCE) && state.exists() {
            std::fs::remove_file(&state).with_context(|| format!("remove {}", state.display()))?;
        }
        for name in SHARED {
            let text = shared.get(name).with_context(|| format!("the server did not send {name}"))?;
            let path = self.data_dir.join(name);
            files::write_private(&path, text.as_bytes())
                .with_context(|| format!("write {}", path.display()))?;
        }
        Ok(())
    }

    /// Asks for membership and waits until this server is a voter, which completes the join.
    pub async fn finish(&self, joining: &Joining, replica: &Replica) -> anyhow::Result<()> {
        let read = |name: &str| {
            let path = self.data_dir.join(name);
            std::fs::read_to_string(&path).with_context(|| format!("read {}", path.display()))
        };
        let (ca, token) = (read("pki/ca.crt")?, read("server-token")?.parse()?);
        let id: u64 = joining.id.parse().context("the server sent an invalid member ID")?;
        let is_voter = || replica.voters().contains(&id);
        if !is_voter() {
            self.enter(joining, &ca, &token).await?;
        }
        let mut applied = replica.applied();
        let taken_in = async {
            while !is_voter() {
                // Becoming a voter changes no object, so the status is also checked on a timer.
                let _ = tokio::time::timeout(Duration::from_millis(200), applied.changed()).await;
            }
        };
        tokio::time::timeout(TAKEN_IN, taken_in).await.with_context(|| {
            format!(
                "this server was not added to the cluster within {} s: check that the other servers \
                 can reach {}",
                TAKEN_IN.as_secs(),
                self.address
            )
        })?;
        let note = self.note();
        std::fs::remove_file(&note)
            .and_then(|()| note.parent().map_or(Ok(()), |parent| std::fs::File::open(parent)?.sync_all()))
            .with_context(|| format!("remove {}", note.display()))?;
        tracing::info!("this server is a member of the cluster");
        Ok(())
    }

    /// Asks for membership at the server that accepted the join, or at others if it is down.
    async fn enter(&self, joining: &Joining, ca: &str, token: &JoinToken) -> anyhow::Result<()> {
        let candidate = Candidate { id: Some(joining.id.clone()), ..self.candidate() };
        let others = ServersFile::of(self.data_dir).load();
        let others = others.iter().map(ToString::to_string).filter(|other| *other != joining.server);
        let mut asked = Ok(());
        for server in std::iter::once(joining.server.clone()).chain(others) {
            asked = ask(http::Method::PUT, &server, ca, &Proof::Token(token), &candidate).await.map(drop);
            // Another server is asked only if this one did not answer: all would give the same answer.
            if !asked.as_ref().is_err_and(|error| error.is::<kube::Error>()) {
                break;
            }
        }
        asked
    }

    fn candidate(&self) -> Candidate {
        Candidate::new(self.name, self.address)
    }
}

/// The credentials of a request to join.
pub(crate) enum Proof<'a> {
    /// The token that servers join with.
    Token(&'a JoinToken),
    /// A certificate that the cluster's CA signed earlier.
    Certificate(&'a Identity),
}

/// Sends a request to join and repeats it until the answer is final. `POST` asks for admission to the cluster, `PUT`
/// for membership.
pub(crate) async fn ask(
    method: http::Method,
    server: &str,
    ca: &str,
    proof: &Proof<'_>,
    candidate: &Candidate,
) -> anyhow::Result<String> {
    let path = match method {
        http::Method::PUT => format!("{SERVERS_PATH}/{}", candidate.name),
        _ => SERVERS_PATH.to_owned(),
    };
    let mut config = config(server)?;
    config.root_cert = Some(vec![pki::der_of_pem(ca)?]);
    let mut bearer = None;
    match proof {
        Proof::Token(token) => bearer = Some(format!("Bearer {}", token.reveal())),
        Proof::Certificate(identity) => config.auth_info = auth_info(identity),
    }
    let mut request = http::Request::builder()
        .method(method)
        .uri(path)
        .header(http::header::CONTENT_TYPE, "application/json");
    if let Some(bearer) = bearer {
        request = request.header(http::header::AUTHORIZATION, bearer);
    }
    let (client, request) = (http1_client(config)?, request.body(serde_json::to_vec(candidate)?)?);
    let report = |why: &str| tracing::info!(server, why, "waiting to join");
    match retry::until_final(|| client.request_text(request.clone()), report).await {
        Ok(answer) => Ok(answer),
        Err(kube::Error::Api(status)) => anyhow::bail!("{server} refuses: {}", status.message),
        Err(error) => Err(error).with_context(|| unanswered(server)),
    }
}

impl Joining {
    /// The URL of the server that accepted the join.
    pub fn server(&self) -> &str {
        &self.server
    }

    /// How the replica starts.
    pub fn start(&self) -> anyhow::Result<Start> {
        let cluster =
            u128::from_str_radix(&self.cluster, 16).context("the server sent an invalid cluster ID")?;
        let node = self.id.parse().context("the server sent an invalid member ID")?;
        Ok(Start::Join { cluster, node })
    }
}

/// Fetches what a server tells about its cluster. Its certificate has to be signed by `ca`. It tells its Raft address
/// only to a client with an `identity`.
pub async fn told(server: &str, ca: &str, identity: Option<&Identity>) -> anyhow::Result<Told> {
    servers::parse(document(server, ca, identity).await?.as_bytes())
        .with_context(|| format!("invalid response from {server}"))
}

/// The [`member_id`](crate::succession::member_id) of the server at a URL; `None` if none with a
/// certificate of `ca` tells one.
pub async fn member_at(server: &str, ca: &str) -> Option<String> {
    #[derive(Deserialize)]
    struct Document {
        member: String,
    }
    serde_json::from_str(&document(server, ca, None).await.ok()?).ok().map(|Document { member }| member)
}

async fn document(server: &str, ca: &str, identity: Option<&Identity>) -> anyhow::Result<String> {
    let mut config = config(server)?;
    config.root_cert = Some(vec![pki::der_of_pem(ca)?]);
    config.auth_info = identity.map(auth_info).unwrap_or_default();
    let request = http::Request::get(SERVERS_PATH).body(Vec::new())?;
    http1_client(config)?.request_text(request).await.with_context(|| unanswered(server))
}

/// Whether `other` is a present or an earlier CA of the cluster of `server`, whose certificate leads to `ca`.
async fn has_had(server: &str, ca: &str, other: &str) -> anyhow::Result<bool> {
    let (ca, Ok(other)) = (pki::der_of_pem(ca)?, pki::der_of_pem(other)) else { return Ok(false) };
    if ca == other {
        return Ok(true);
    }
    let mut config = config(server)?;
    config.root_cert = Some(vec![ca]);
    let request = http::Request::get(CA_PATH).body(Vec::new())?;
    let all = http1_client(config)?.request_text(request).await.with_context(|| unanswered(server))?;
    Ok(pki::ders_of_pem(&all)?.contains(&other))
}

/// What to say before the reason why a request got no answer.
pub fn unanswered(server: impl std::fmt::Display) -> String {
    format!(
        "no answer from {server} (check that a server runs there, and that its --listen address and \
         firewall accept connections from this machine)"
    )
}

/// Fetches the CA of a server. The connection is not authenticated; instead the token decides which CA is accepted.
pub async fn fetch_ca(server: &str, token: &JoinToken) -> anyhow::Result<String> {
    let mut config = config(server)?;
    config.accept_invalid_certs = true;
    // Otherwise kube loads the system's CAs, and fails on a machine that has none.
    config.root_cert = Some(Vec::new());
    let request = http::Request::get(token.ca_path()).body(Vec::new())?;
    let ca = http1_client(config)?.request_text(request).await;
    let ca = ca.with_context(|| unanswered(server))?;
    token.choose_ca(&ca).with_context(|| {
        format!(
            "the CA of {server} is not the one in the token: copy the token from a server of that cluster"
        )
    })
}

/// The client configuration for requests to a server.
pub fn config(server: &str) -> anyhow::Result<Config> {
    let mut config = Config::new(server.parse().with_context(|| format!("{server} is not a valid URL"))?);
    // The CA is public: only TLS proves that whoever shows it may be given the token.
    ensure!(
        config.cluster_url.scheme_str() == Some("https"),
        "{server} is not a server URL: expected https://HOST:PORT"
    );
    config.connect_timeout = Some(PATIENCE);
    config.read_timeout = Some(PATIENCE);
    // The library would repeat every 429, 503 and 504 for minutes without showing the reason.
    config.default_retry = false;
    Ok(config)
}

#[cfg(test)]
mod tests {
    use super::config;

    #[test]
    fn no_server_is_asked_without_tls() {
        assert!(config("https://192.0.2.10:6443").is_ok_and(|config| !config.default_retry));
        for server in ["http://192.0.2.10:6443", "192.0.2.10:6443"] {
            assert!(config(server).is_err_and(|error| error.to_string().contains("https://")), "{server}");
        }
    }
}
