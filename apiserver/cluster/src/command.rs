//! `litek8s server list` and `litek8s server remove`: requests to any server, authenticated by a kubeconfig or by the
//! token with which servers join.

use std::path::PathBuf;
use std::time::Duration;

use anyhow::{Context, bail};
use clap::Args;
use futures::future::BoxFuture;
use http::Method;
use kube::Client;
use litek8s_client::transport::http1_client;
use litek8s_command::output::Format;
pub use litek8s_command::output::columns;
use litek8s_command::{NEW_KUBECONFIG, TlsFailure};
use litek8s_daemon::join_token::TokenSource;
use litek8s_daemon::pki;
use litek8s_daemon::servers::with_tls;
use litek8s_daemon::{print, println};
use serde_json::Value;
use tokio::time::Instant;

use crate::api_vip::Summary;
use crate::joining::{config, fetch_ca, unanswered};
use crate::protocol::{MEMBERS, SERVERS_PATH};

/// How long a request is repeated that had no effect, as during an election, and the pause in between.
const REFUSED: (Duration, Duration) = (Duration::from_secs(30), Duration::from_secs(1));

/// Whom to ask, and as whom.
#[derive(Debug, Clone, Args)]
#[command(group(clap::ArgGroup::new("proof").args(TokenSource::FLAGS).requires("server")))]
pub struct Asking {
    /// The kubeconfig to use.
    #[arg(long, value_name = "FILE", conflicts_with = "proof", help = litek8s_command::KUBECONFIG_HELP)]
    pub kubeconfig: Option<PathBuf>,
    /// Connect to this server, with the token from a server's DIR/server-token if one is given, and
    /// otherwise with the kubeconfig's credentials.
    #[arg(long, value_name = "URL")]
    pub server: Option<String>,
    /// The token for `server`.
    #[command(flatten)]
    pub token: TokenSource,
}

/// Flags of `litek8s server list`.
#[derive(Debug, Clone, Args)]
pub struct List {
    /// Whom to ask.
    #[command(flatten)]
    pub asking: Asking,
}

/// Flags of `litek8s server remove`.
#[derive(Debug, Clone, Args)]
pub struct Remove {
    /// The server's name.
    pub name: String,
    /// Whom to ask.
    #[command(flatten)]
    pub asking: Asking,
}

/// Prints all servers with their role, whether they are live, and their addresses.
pub fn list(list: List) -> BoxFuture<'static, anyhow::Result<()>> {
    list_as(list, Format::Text)
}

/// Like [`list`], in the given format.
pub fn list_as(list: List, format: Format) -> BoxFuture<'static, anyhow::Result<()>> {
    Box::pin(async move {
        let members = list.asking.ask(Method::GET, &format!("{SERVERS_PATH}/{MEMBERS}")).await?;
        format.print(table(&members) + &api_vips(&members), &members)?;
        let warning = members["warning"]["message"].as_str().zip(members["warning"]["fix"].as_str());
        if let (Format::Text, Some((message, fix))) = (format, warning) {
            litek8s_daemon::errln!("Warning: {message}; {fix}");
        }
        Ok(())
    })
}

/// Removes a server from the cluster. Removing one that is not a member is an error.
pub fn remove(remove: Remove) -> BoxFuture<'static, anyhow::Result<()>> {
    Box::pin(async move {
        if remove.name.is_empty() || remove.name.contains(['/', ':', '?', '#', '%', ' ']) {
            bail!("{:?} is not a valid server name: see `litek8s server list`", remove.name);
        }
        let answer = remove.asking.ask(Method::DELETE, &format!("{SERVERS_PATH}/{}", remove.name)).await?;
        println!("server {} is marked for removal from the cluster", remove.name);
        print!("{}", revocation(&remove.name, &answer));
        Ok(())
    })
}

/// What the `answer` to a removal shows to be revoked, and what is left to do.
fn revocation(name: &str, answer: &Value) -> String {
    let state = match serde_json::from_value::<Vec<String>>(answer["unconfirmed"].clone()).as_deref() {
        Ok([]) => "all members refuse its certificate".to_owned(),
        Ok(names) => format!(
            "its certificate may still be accepted by {}: each member rejects it once that member \
             runs this version and reaches the leader",
            names.join(", ")
        ),
        Err(_) => "its certificate is still accepted: upgrade the servers".to_owned(),
    };
    if answer["witness"] == true {
        return format!("{state}\n");
    }
    format!(
        "{state}\nthe removed server's admin.kubeconfig, node key, and copies of the cluster's \
         tokens and keys still work. Run `kubectl delete node {name}`. Unless you erase its disk, \
         also run `litek8s revoke-machine --all-keys`\n"
    )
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
    /// Sends a request without a body, and returns the answer.
    pub async fn ask(&self, method: Method, path: &str) -> anyhow::Result<Value> {
        self.ask_with(method, path, None).await
    }

    /// Sends a request, and returns the answer. An error says what to do.
    pub async fn ask_with(&self, method: Method, path: &str, body: Option<&Value>) -> anyhow::Result<Value> {
        let mut request = http::Request::builder().method(method).uri(path);
        let named = self.server.as_deref().map(with_tls);
        let uses_token = named.is_some() && self.kubeconfig.is_none() && self.token.is_given();
        let mut config = match &named {
            Some(server) if uses_token => {
                let mut config = config(server)?;
                let token = self.token.read()?;
                config.root_cert = Some(vec![pki::der_of_pem(&fetch_ca(server, &token).await?)?]);
                request = request.header(http::header::AUTHORIZATION, format!("Bearer {}", token.reveal()));
                config
            }
            Some(server) => {
                let cluster_url = config(server)?.cluster_url;
                let found = litek8s_command::config(self.kubeconfig.as_deref()).await;
                let mut found =
                    found.context("without --token-file or --token, --server needs a kubeconfig")?;
                found.cluster_url = cluster_url;
                found
            }
            None => litek8s_command::config(self.kubeconfig.as_deref()).await?,
        };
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
                    405 => "; if it runs an older version, upgrade it",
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

/// A paragraph for each VIP of the API.
fn api_vips(members: &Value) -> String {
    let summaries: Vec<Summary> = serde_json::from_value(members["apiVips"].clone()).unwrap_or_default();
    summaries.iter().fold(String::new(), |text, summary| format!("{text}\n{summary}"))
}

/// One line per server, in columns.
fn table(members: &Value) -> String {
    let text = |row: &Value, field: &str| row[field].as_str().unwrap_or("-").to_owned();
    let rows = members["servers"].as_array().into_iter().flatten().map(|row| {
        let live = if row["live"] == true { "yes" } else { "no" };
        let loss = match row["critical"].as_bool().filter(|_| row["live"] == true) {
            Some(true) => "ends-quorum",
            Some(false) => "tolerated",
            None => "-",
        };
        [
            text(row, "name"),
            text(row, "role"),
            live.to_owned(),
            text(row, "raftAddress"),
            text(row, "url"),
            loss.to_owned(),
            paths(row),
        ]
    });
    columns(["NAME", "ROLE", "LIVE", "RAFT", "URL", "LOSS", "PATHS"], rows)
}

/// The paths of a server that are not direct.
fn paths(row: &Value) -> String {
    let Some(paths) = row["paths"].as_object() else { return "-".to_owned() };
    let indirect = paths.iter().filter_map(|(peer, path)| {
        Some(format!("{peer}: {}", path.as_str().filter(|path| *path != "direct")?))
    });
    let indirect: Vec<String> = indirect.collect();
    if indirect.is_empty() { "direct".to_owned() } else { indirect.join(", ") }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn only_a_confirmed_revocation_is_reported() {
        let text = |answer| revocation("c", &answer);
        assert_eq!(text(json!({"witness": true, "unconfirmed": []})), "all members refuse its certificate\n");
        assert!(text(json!({"unconfirmed": []})).contains("admin.kubeconfig"));
        assert!(text(json!({"unconfirmed": ["a", "b"]})).contains("may still be accepted by a, b:"));
        assert!(text(json!({"status": "removed"})).contains("is still accepted"));
    }

    #[test]
    fn servers_stand_in_columns() {
        let members = json!({"servers": [
            {"name": "a", "role": "leader", "live": true, "raftAddress": "192.0.2.1:6444", "url": "https://192.0.2.1:6443",
                "critical": true, "paths": {"b": "direct", "c": "via b"}},
            {"name": "long", "role": "joining", "live": false, "raftAddress": "192.0.2.22:6444", "url": null},
        ]});
        let expected = "\
NAME   ROLE      LIVE   RAFT              URL                      LOSS          PATHS
a      leader    yes    192.0.2.1:6444    https://192.0.2.1:6443   ends-quorum   c: via b
long   joining   no     192.0.2.22:6444   -                        -             -
";
        assert_eq!(table(&members), expected);
    }
}
