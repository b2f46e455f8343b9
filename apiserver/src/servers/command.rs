//! `litek8s server list` and `litek8s server remove`: requests to any server, authenticated by a kubeconfig or by the
//! token with which servers join.

use std::fmt::Write;
use std::path::PathBuf;

use anyhow::{Context, bail};
use clap::Args;
use futures::future::BoxFuture;
use http::Method;
use kube::config::{KubeConfigOptions, Kubeconfig};
use kube::{Client, Config};
use litek8s_daemon::join_token::TokenSource;
use litek8s_daemon::pki;
use serde_json::Value;

use super::SERVERS_PATH;
use super::admit::MEMBERS;
use super::joining::{config, fetch_ca};

/// Whom to ask, and as whom.
#[derive(Debug, Clone, Args)]
#[command(group(clap::ArgGroup::new("proof").args(TokenSource::FLAGS).requires("server")))]
pub struct Asking {
    /// The kubeconfig to use; KUBECONFIG or ~/.kube/config by default.
    #[arg(long, value_name = "FILE", conflicts_with = "server")]
    pub kubeconfig: Option<PathBuf>,
    /// A server to ask with the token from its DIR/server-token, instead of a kubeconfig.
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
    Box::pin(async move {
        let members = list.asking.ask(Method::GET, &format!("{SERVERS_PATH}/{MEMBERS}")).await?;
        print!("{}", table(&members));
        Ok(())
    })
}

/// Removes a server from the cluster. Removing one that is not a member is a success.
pub fn remove(remove: Remove) -> BoxFuture<'static, anyhow::Result<()>> {
    Box::pin(async move {
        if remove.name.is_empty() || remove.name.contains('/') {
            bail!("{:?} is no name of a server", remove.name);
        }
        remove.asking.ask(Method::DELETE, &format!("{SERVERS_PATH}/{}", remove.name)).await?;
        println!("server {} is no longer wanted in the cluster", remove.name);
        Ok(())
    })
}

impl Asking {
    pub(crate) async fn ask(&self, method: Method, path: &str) -> anyhow::Result<Value> {
        let mut request = http::Request::builder().method(method).uri(path);
        let config = match &self.server {
            Some(server) => {
                let token = self.token.read()?;
                let mut config = config(server)?;
                config.root_cert = Some(vec![pki::der_of_pem(&fetch_ca(server, &token).await?)?]);
                request = request.header(http::header::AUTHORIZATION, format!("Bearer {}", token.reveal()));
                config
            }
            None => self.kubeconfig().await?,
        };
        let server = config.cluster_url.clone();
        let answer = match Client::try_from(config)?.request_text(request.body(Vec::new())?).await {
            Ok(answer) => answer,
            Err(kube::Error::Api(status)) => bail!("{server} refuses: {}", status.message),
            Err(error) => return Err(error).with_context(|| format!("ask {server}")),
        };
        serde_json::from_str(&answer).with_context(|| format!("the answer of {server}"))
    }

    async fn kubeconfig(&self) -> anyhow::Result<Config> {
        let options = KubeConfigOptions::default();
        let config = match &self.kubeconfig {
            Some(path) => {
                let read = Kubeconfig::read_from(path).with_context(|| format!("read {}", path.display()))?;
                Config::from_custom_kubeconfig(read, &options).await
            }
            None => Config::from_kubeconfig(&options).await,
        };
        // The error lists what was tried.
        config.map_err(|error| {
            anyhow::anyhow!(
                "no usable kubeconfig: give --kubeconfig FILE, or --server URL and --token-file FILE ({error})"
            )
        })
    }
}

/// One line per server, in columns.
fn table(members: &Value) -> String {
    let text = |row: &Value, field: &str| row[field].as_str().unwrap_or("-").to_owned();
    let mut rows = vec![["NAME", "ROLE", "LIVE", "RAFT", "URL"].map(str::to_owned)];
    for row in members["servers"].as_array().into_iter().flatten() {
        let live = if row["live"] == true { "yes" } else { "no" };
        rows.push([
            text(row, "name"),
            text(row, "role"),
            live.to_owned(),
            text(row, "raftAddress"),
            text(row, "url"),
        ]);
    }
    let width = |column: usize| rows.iter().map(|row| row[column].len()).max().unwrap_or(0);
    let widths = [0, 1, 2, 3].map(width);
    rows.iter().fold(String::new(), |mut out, [name, role, live, raft, url]| {
        let [a, b, c, d] = widths;
        let written = writeln!(out, "{name:a$}   {role:b$}   {live:c$}   {raft:d$}   {url}");
        debug_assert!(written.is_ok(), "writing to a String cannot fail");
        out
    })
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn servers_stand_in_columns() {
        let members = json!({"servers": [
            {"name": "a", "role": "leader", "live": true, "raftAddress": "192.0.2.1:6444", "url": "https://192.0.2.1:6443"},
            {"name": "long", "role": "joining", "live": false, "raftAddress": "192.0.2.22:6444", "url": null},
        ]});
        let expected = "\
NAME   ROLE      LIVE   RAFT              URL
a      leader    yes    192.0.2.1:6444    https://192.0.2.1:6443
long   joining   no     192.0.2.22:6444   -
";
        assert_eq!(table(&members), expected);
    }
}
