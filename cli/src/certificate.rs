//! `litek8s certificate check`, `rotate`, `revoke`, `rotate-ca` and `renew-expired-ca`. Each change is one write, which
//! the cluster carries out by itself; the command only watches, so it can be interrupted.

use std::path::PathBuf;
use std::time::{Duration, SystemTime};

use anyhow::{Context, bail, ensure};
use clap::{Args, Subcommand};
use futures::future::BoxFuture;
use http::Method;
use litek8s_cluster::certificates::{CERTIFICATES, Change, Holder, Report, Row, confirmation};
use litek8s_cluster::protocol::SERVERS_PATH;
use litek8s_command::output::{Format, Output, columns};
use litek8s_daemon::println;
use serde_json::{Value, json};
use tokio::time::Instant;

use crate::asking::Asking;

const POLL: Duration = Duration::from_secs(1);

/// The subcommands of `litek8s certificate`.
#[derive(Debug, Clone, Subcommand)]
pub enum Command {
    /// Show when the certificates of CAs, servers and nodes expire. Fails if any has expired or
    /// expires within 30 days
    Check {
        /// Whom to ask.
        #[command(flatten)]
        asking: Asking,
        /// How to print.
        #[command(flatten)]
        output: Output,
    },
    /// Issue new keys, certificates and an admin.kubeconfig on every server. The old certificates
    /// stay valid
    Rotate {
        /// Whom to ask, and how long to wait.
        #[command(flatten)]
        waiting: Waiting,
    },
    /// Revoke all certificates issued to a user so far, on all servers
    Revoke {
        /// The user name, as `kubectl auth whoami` shows it. Use system:admin to revoke every copy
        /// of admin.kubeconfig
        user: String,
        /// Whom to ask, and how long to wait.
        #[command(flatten)]
        waiting: Waiting,
    },
    /// Replace the cluster's CA. The old one stays trusted until this is run again with --finish
    RotateCa {
        /// Stop trusting the old CA, which invalidates every kubeconfig with a certificate from it
        #[arg(long)]
        finish: bool,
        /// Finish even if some nodes have no certificate from the new CA yet
        #[arg(long, requires = "finish")]
        force: bool,
        /// Whom to ask, and how long to wait.
        #[command(flatten)]
        waiting: Waiting,
    },
    /// Confirm that this server's clock is right although the CA has expired, so that the cluster
    /// replaces the CA. Run it on every server
    RenewExpiredCa {
        /// The server's data directory
        #[arg(long, value_name = "DIR", default_value = "/var/lib/litek8s")]
        data_dir: PathBuf,
    },
}

/// Whom to ask for a change, and how long to watch it.
#[derive(Debug, Clone, Args)]
pub struct Waiting {
    /// How long to wait until the change is applied everywhere; the operation continues after a timeout
    #[arg(long, value_name = "SECONDS", default_value_t = 120, value_parser = litek8s_daemon::duration::seconds::<u32>)]
    timeout: u32,
    #[command(flatten)]
    asking: Asking,
}

impl Command {
    /// Carries the command out, and prints its progress.
    pub fn run(self) -> BoxFuture<'static, anyhow::Result<()>> {
        Box::pin(async move {
            match self {
                Self::Check { asking, output } => return check(&ask(&asking, None).await?, output.format),
                Self::Rotate { waiting } => {
                    waiting.apply(&Change::Rotate, &[Holder::Server]).await?;
                    println!("all servers have new certificates");
                }
                Self::Revoke { user, waiting } => {
                    let rows = ask(&waiting.asking, None).await?.rows;
                    let is_member = |row: &Row| matches!(row.holder, Holder::Server | Holder::Witness);
                    waiting.apply(&Change::Revoke { user: user.clone() }, &[Holder::Server]).await?;
                    ensure!(
                        !rows.iter().any(|row| row.name == user && is_member(row)),
                        "the server or witness {user} keeps its certificate, because this command only revokes \
                         the certificates of a user with that name. To remove the member, run `litek8s server \
                         remove {user}`"
                    );
                    println!("all servers now reject the certificates issued to {user} so far");
                    println!("every server has a new admin.kubeconfig");
                }
                Self::RotateCa { finish: false, waiting, .. } => {
                    waiting
                        .apply(&Change::BeginCaRotation, &[Holder::Server, Holder::Witness, Holder::Node])
                        .await?;
                    println!(
                        "all servers and nodes now have certificates from the new CA; the old CA is still trusted"
                    );
                    println!(
                        "next: copy admin.kubeconfig from a server again, renew the certificates of other users,"
                    );
                    println!("and run `litek8s certificate rotate-ca --finish`");
                }
                Self::RotateCa { finish: true, force, waiting } => {
                    waiting.apply(&Change::FinishCaRotation { force }, &[Holder::Server]).await?;
                    println!("all servers now trust only the newest CA; take a new backup");
                }
                Self::RenewExpiredCa { data_dir } => {
                    let now = SystemTime::now();
                    confirmation::confirm(&data_dir, now)?;
                    println!("confirmed that today is {}", litek8s_daemon::pki::date(now));
                    println!(
                        "the cluster replaces its CA as soon as a majority of its servers is confirmed and running"
                    );
                    println!(
                        "next: run this command on the other servers, and then copy admin.kubeconfig again"
                    );
                }
            }
            Ok(())
        })
    }
}

impl Waiting {
    /// Makes a change, and waits until all of these holders have applied it.
    async fn apply(&self, change: &Change, holders: &[Holder]) -> anyhow::Result<()> {
        let deadline = Instant::now() + Duration::from_secs(self.timeout.into());
        let watcher = self.asking.watcher().await;
        let (mut report, mut shown) = (Ok(ask(&self.asking, Some(change)).await?), String::new());
        loop {
            let progress = match report.map(|report| report.pending(holders)) {
                Ok(None) => return Ok(()),
                Ok(Some(pending)) => format!("waiting for {pending}"),
                Err(error) => format!("failed to read the progress: {error:#}"),
            };
            if Instant::now() >= deadline {
                bail!(
                    "{progress}; the change is saved and continues in the background: follow it with `litek8s \
                     certificate check`"
                );
            }
            if progress != shown {
                litek8s_daemon::outln!("{progress}");
                shown = progress;
            }
            tokio::time::sleep(POLL).await;
            report = watcher.read(Method::GET, &path(), None).await.and_then(parse);
        }
    }
}

async fn ask(asking: &Asking, change: Option<&Change>) -> anyhow::Result<Report> {
    let method = if change.is_some() { Method::POST } else { Method::GET };
    let body = change.map(serde_json::to_value).transpose()?;
    parse(asking.ask_with(method, &path(), body.as_ref()).await?)
}

fn path() -> String {
    format!("{SERVERS_PATH}/{CERTIFICATES}")
}

fn parse(answer: Value) -> anyhow::Result<Report> {
    serde_json::from_value(answer).context("the server's response is not a list of certificates")
}

fn check(report: &Report, format: Format) -> anyhow::Result<()> {
    format.print(table(report), &as_json(report))?;
    problem(report).map_or(Ok(()), |problem| bail!(problem))
}

/// What is wrong with the certificate that ends first, and what to do about it.
fn problem(report: &Report) -> Option<String> {
    let row = report.rows.iter().filter(|row| row.expires_soon).min_by_key(|row| &row.expires)?;
    let advice = match row.holder {
        Holder::Ca => "the leader should have replaced it automatically, and its log says why it has not",
        Holder::Server | Holder::Witness | Holder::Node => {
            "it is renewed automatically when that machine runs and reaches a server. If it does, check its log \
             and its clock"
        }
    };
    let (verb, date) = (if row.expired { "expired" } else { "expires" }, row.expires.as_deref()?);
    Some(format!("the certificate of {} {} {verb} on {date}: {advice}", row.holder.name(), row.name))
}

fn as_json(report: &Report) -> Value {
    let item = |row: &Row| {
        json!({
            "kind": row.holder, "name": row.name, "expires": row.expires, "expiresSoon": row.expires_soon,
            "expired": row.expired, "current": row.current,
        })
    };
    let certificates: Vec<Value> = report.rows.iter().map(item).collect();
    json!({"certificates": certificates, "revokedUsers": report.revoked, "rotatingCa": report.rotating})
}

fn table(report: &Report) -> String {
    let line = |row: &Row| {
        let status = match row {
            Row { expires: None, .. } => "not seen",
            Row { expired: true, .. } => "expired",
            Row { expires_soon: true, .. } => "expires soon",
            Row { current: false, .. } => "to be replaced",
            Row { .. } => "ok",
        };
        [row.holder.name(), &row.name, row.expires.as_deref().unwrap_or("-"), status].map(str::to_owned)
    };
    let mut text = columns(["KIND", "NAME", "EXPIRES", "STATUS"], report.rows.iter().map(line));
    if !report.revoked.is_empty() {
        text += &format!("users whose earlier certificates are revoked: {}\n", report.revoked.join(", "));
    }
    if report.revoking {
        text += "a lost machine's keys are being replaced: `litek8s revoke-machine` shows the progress\n";
    } else if report.renewing {
        text += "the CA has been renewed automatically, and the old one stays trusted until it expires\n";
    } else if report.rotating {
        text += "the CA is being rotated: finish with `litek8s certificate rotate-ca --finish`\n";
    }
    text
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_past_date_is_called_expired() {
        const DAY: Duration = Duration::from_secs(24 * 60 * 60);
        let now = SystemTime::UNIX_EPOCH + 100 * DAY;
        let row = |name: &str, end| Row::new(Holder::Witness, name.to_owned(), Some((0, end)), 0, now);
        let rows = vec![row("good", now + 31 * DAY), row("soon", now + DAY), row("past", now - DAY)];
        let mut report = Report { rows, ..Report::default() };
        let table = table(&report);
        for (line, status) in table.lines().skip(1).zip([" ok", " expires soon", " expired"]) {
            assert!(line.trim_end().ends_with(status), "{table}");
        }
        for expected in ["witness past expired on 1970-04-10", "witness soon expires on 1970-04-12"] {
            assert!(problem(&report).unwrap().contains(expected), "{:?}", problem(&report));
            report.rows.pop();
        }
        assert_eq!(problem(&report), None);
    }
}
