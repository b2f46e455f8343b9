//! `litek8s revoke-machine`. It shows the plan, starts it with one write, and then only watches.

mod text;

use std::time::Duration;

use anyhow::{Context, bail};
use clap::Args;
use futures::future::BoxFuture;
use http::Method;
use litek8s_cluster::revocation::{PATH, Report, Request, Stage};
use litek8s_daemon::duration::seconds;
use litek8s_daemon::outln;
use serde_json::{Value, json};
use tokio::time::Instant;

use crate::asking::{Asking, Watcher};

const POLL_INTERVAL: Duration = Duration::from_millis(500);
/// How long failed requests are not reported. On a server, the command's own credentials are replaced within that time.
const QUIET_PERIOD: Duration = Duration::from_secs(5);

/// Flags of `litek8s revoke-machine`.
#[derive(Debug, Clone, Args)]
pub struct Command {
    /// The servers, witnesses and nodes that were lost or stolen. Without a name, the command shows
    /// the last revocation
    #[arg(value_name = "NAME")]
    names: Vec<String>,
    /// Carry out the plan and show its progress. Without this flag, the plan is only shown
    #[arg(long)]
    yes: bool,
    /// Replace the servers' keys even if only nodes are named. Use it without a name after losing a
    /// backup, or a machine that was already removed
    #[arg(long)]
    all_keys: bool,
    /// How long the old ServiceAccount tokens stay valid after all pods have new ones; 90 by
    /// default
    #[arg(long, value_name = "SECONDS", value_parser = seconds::<u32>)]
    grace: Option<u32>,
    /// Do not wait for these nodes and their pods, separated by commas; nodes that are not Ready are never waited for
    #[arg(long, value_name = "NODE", value_delimiter = ',')]
    skip: Vec<String>,
    /// How long to wait for the revocation to finish; it continues after a timeout
    #[arg(long, value_name = "SECONDS", default_value_t = 600, value_parser = seconds::<u32>)]
    timeout: u32,
    #[command(flatten)]
    asking: Asking,
}

impl Command {
    /// Carries the command out, and prints its progress.
    pub fn run(self) -> BoxFuture<'static, anyhow::Result<()>> {
        Box::pin(async move {
            let request = Request {
                names: self.names.iter().cloned().collect(),
                all_keys: self.all_keys,
                grace_seconds: self.grace,
                skipped: self.skip.iter().cloned().collect(),
                dry_run: true,
            };
            let mut report = self.ask(&request).await?;
            print(&text::plan(&report));
            if self.yes && report.revocation.stage != Stage::Done {
                let watcher = self.asking.watcher().await;
                report =
                    self.follow(self.ask(&Request { dry_run: false, ..request }).await?, &watcher).await?;
            }
            print(&text::outcome(&report));
            Ok(())
        })
    }

    async fn follow(&self, report: Report, watcher: &Watcher<'_>) -> anyhow::Result<Report> {
        let deadline = Instant::now() + Duration::from_secs(self.timeout.into());
        let (mut answer, mut answered, mut shown) = (anyhow::Ok(report), Instant::now(), String::new());
        // Shown when the progress can no longer be read, as on another computer than a server.
        let mut tasks = Vec::new();
        loop {
            let line = match answer {
                Ok(report) if report.revocation.stage == Stage::Done => return Ok(report),
                Ok(report) => {
                    (answered, tasks) = (Instant::now(), text::afterwards(&report));
                    text::progress(&report)
                }
                Err(_) if answered.elapsed() < QUIET_PERIOD => shown.clone(),
                Err(error) => {
                    print(&std::mem::take(&mut tasks));
                    format!(
                        "failed to read the progress: {error:#}. If you use a copy of admin.kubeconfig or \
                         server-token, copy it from a server again"
                    )
                }
            };
            if Instant::now() >= deadline {
                bail!(
                    "{line}; the revocation continues in the background: follow it with `litek8s \
                     revoke-machine --yes`"
                );
            }
            if line != shown {
                outln!("{line}");
                shown = line;
            }
            tokio::time::sleep(POLL_INTERVAL).await;
            let request = json!(Request { dry_run: true, ..Request::default() });
            answer = watcher.read(Method::POST, PATH, Some(&request)).await.and_then(parse);
        }
    }

    async fn ask(&self, request: &Request) -> anyhow::Result<Report> {
        parse(self.asking.ask_with(Method::POST, PATH, Some(&json!(request))).await?)
    }
}

fn parse(answer: Value) -> anyhow::Result<Report> {
    serde_json::from_value(answer).context("the server's response is not a revocation report")
}

fn print(lines: &[String]) {
    for line in lines {
        outln!("{line}");
    }
}
