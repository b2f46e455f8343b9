//! `litek8s kubeconfig revoke`. The certificates are revoked first, for good: a later user of the same name does not
//! bring them back. Nothing that the user has created is deleted.

use std::time::Duration;

use anyhow::{Context, bail};
use kube::Client;
use litek8s_cluster::certificates::{CERTIFICATES, Change, Holder, Report};
use litek8s_cluster::protocol::SERVERS_PATH;
use litek8s_daemon::outln;
use tokio::time::{Instant, sleep};

use crate::users::Cluster;
use crate::users::bindings::Bindings;
use crate::users::record::{Record, Role, Scope};

const POLL: Duration = Duration::from_secs(1);

/// The flags of `litek8s kubeconfig revoke`.
#[derive(Debug, clap::Args)]
pub struct Revoke {
    /// The person's user name, as `litek8s kubeconfig list` shows it
    #[arg(value_name = "NAME", value_parser = crate::users::name)]
    user: String,
    /// How long to wait until all servers have applied the change; it takes effect after a timeout too
    #[arg(long, value_name = "SECONDS", default_value_t = 60, value_parser = litek8s_daemon::duration::seconds::<u32>)]
    timeout: u32,
    #[command(flatten)]
    cluster: Cluster,
}

impl Revoke {
    pub(crate) async fn run(self) -> anyhow::Result<()> {
        let (user, (client, _)) = (&self.user, self.cluster.connect().await?);
        let record = Record::read(&client, user).await?;
        // A misspelt name must not look like a success.
        if record.is_none() && !ask(&client, None).await?.revoked.contains(user) {
            bail!(
                "{user} has no kubeconfig from `litek8s kubeconfig create`: see `litek8s kubeconfig list`. For \
                 a certificate that was signed by hand, run `litek8s certificate revoke {user}`"
            );
        }
        crate::users::refuse_self(&client, user).await?;
        let mut report = ask(&client, Some(&Change::Revoke { user: user.clone() })).await?;
        let bindings = Bindings::list(&client).await?;
        bindings.set(&client, user, Role::View, &Scope::default()).await?;
        if let Some(record) = &record {
            record.delete(&client, user).await?;
        }
        outln!("revoked all kubeconfigs of {user}, and removed the permissions that came with them");
        let has_written = record.map(|record| record.has_written).unwrap_or_default();
        for line in what_remains(user, &has_written, &bindings) {
            outln!("{line}");
        }
        let deadline = Instant::now() + Duration::from_secs(self.timeout.into());
        while let Some(pending) = report.pending(&[Holder::Server]) {
            if Instant::now() >= deadline {
                bail!(
                    "the revocation is saved, but {pending} has not confirmed it. A server that is down applies \
                     it when it returns: follow that with `litek8s certificate check`"
                );
            }
            sleep(POLL).await;
            report = ask(&client, None).await.unwrap_or(report);
        }
        outln!("all servers now reject these kubeconfigs");
        Ok(())
    }
}

/// The ways in which access can outlast the certificates.
fn what_remains(user: &str, has_written: &Scope, bindings: &Bindings) -> Vec<String> {
    let mut lines = Vec::new();
    let others = bindings.of_others(user);
    if !others.is_empty() {
        let others = others.join(", ");
        lines.push(format!("these bindings stay, and would apply to a new user named {user}: {others}"));
    }
    if has_written.is_empty() {
        return lines;
    }
    lines.push(format!(
        "{user} could run pods and read Secrets in {}: delete what should not keep running, and replace the Secrets",
        has_written.describe()
    ));
    let accounts = Vec::from_iter(bindings.service_accounts(&has_written.namespaces)).join(", ");
    if has_written.all_namespaces {
        lines.push(format!(
            "{user} could also copy the keys of the servers and nodes; if you suspect that, rebuild the cluster"
        ));
    } else if !accounts.is_empty() {
        lines.push(format!(
            "{user} may have tokens of these ServiceAccounts, which stay valid until you delete the account: {accounts}"
        ));
    }
    lines
}

/// Makes a change to the cluster's certificates, or only reads their state.
pub(crate) async fn ask(client: &Client, change: Option<&Change>) -> anyhow::Result<Report> {
    let path = format!("{SERVERS_PATH}/{CERTIFICATES}");
    let request = match change {
        Some(change) => http::Request::post(path)
            .header("content-type", "application/json")
            .body(serde_json::to_vec(change)?),
        None => http::Request::get(path).body(Vec::new()),
    };
    match client.request_text(request?).await {
        Err(kube::Error::Api(status)) if status.code == 404 => {
            bail!("this cluster cannot revoke certificates: the command needs litek8s servers")
        }
        answer => serde_json::from_str(&answer.context("failed to ask the servers about certificates")?)
            .context("the server's response is not a list of certificates"),
    }
}
