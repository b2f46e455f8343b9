//! `litek8s secrets-encrypt status` and `rotate`. The cluster does the work, and goes on with it if the command
//! is interrupted.

mod exposure;

use std::time::Duration;

use anyhow::{Context, bail};
use clap::{Args, Subcommand};
use futures::future::BoxFuture;
use http::Method;
use litek8s_cluster::encryption::{Member, ROUTE, Report, Survey};
use litek8s_cluster::protocol::SERVERS_PATH;
use litek8s_command::output::{Output, align};
use litek8s_daemon::outln;
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;

use crate::asking::Asking;

/// How often the members are asked for their progress.
const POLL: Duration = Duration::from_secs(1);

/// The subcommands of `litek8s secrets-encrypt`.
#[derive(Debug, Clone, Subcommand)]
pub enum Command {
    /// Show whether Secrets are encrypted, where each machine's key is, and what its disk would
    /// reveal if it were stolen
    Status {
        /// Whom to ask.
        #[command(flatten)]
        asking: Asking,
        /// How to print.
        #[command(flatten)]
        output: Output,
    },
    /// Give each server and witness a new encryption key, and remove all data encrypted with the
    /// old keys
    Rotate(Change),
}

/// Flags of `litek8s secrets-encrypt rotate`.
#[derive(Debug, Clone, Args)]
pub struct Change {
    /// How long to wait for all members, in seconds; the operation continues after a timeout.
    #[arg(long, value_name = "SECONDS", default_value_t = 300, value_parser = litek8s_daemon::duration::seconds::<u32>)]
    timeout: u32,
    #[command(flatten)]
    asking: Asking,
}

impl Command {
    /// Runs the subcommand.
    ///
    /// # Errors
    /// When the server refuses, or not all members have finished by the timeout or at `shutdown`.
    pub fn run(self, shutdown: CancellationToken) -> BoxFuture<'static, anyhow::Result<()>> {
        Box::pin(async move {
            let running = async {
                match self {
                    Self::Status { asking, output } => {
                        let survey = ask(&asking, Method::GET, "").await?;
                        Ok(output.format.print(status(&survey), &survey)?)
                    }
                    Self::Rotate(change) => change.run().await,
                }
            };
            let ended = shutdown.run_until_cancelled(running).await;
            ended.context("interrupted; run `litek8s secrets-encrypt status` to see the progress")?
        })
    }
}

impl Change {
    async fn run(&self) -> anyhow::Result<()> {
        let deadline = Instant::now() + Duration::from_secs(self.timeout.into());
        let mut survey = ask(&self.asking, Method::POST, "/rotate").await?;
        let mut shown = Vec::new();
        loop {
            let lines: Vec<String> = table(&survey).lines().map(str::to_owned).collect();
            lines.iter().filter(|line| !shown.contains(*line)).for_each(|line| outln!("{line}"));
            shown = lines;
            if survey.is_complete() {
                outln!("{}", summary(&survey));
                return Ok(());
            }
            if Instant::now() >= deadline {
                bail!(
                    "{}; the members continue in the background: see `litek8s secrets-encrypt status`",
                    summary(&survey)
                );
            }
            tokio::time::sleep(POLL).await;
            match ask(&self.asking, Method::GET, "").await {
                Ok(next) => survey = next,
                Err(error) => tracing::warn!(
                    error = format!("{error:#}"),
                    retry = true,
                    "failed to get the progress of the encryption, retrying"
                ),
            }
        }
    }
}

async fn ask(asking: &Asking, method: Method, action: &str) -> anyhow::Result<Survey> {
    let answer = asking.ask(method, &format!("{SERVERS_PATH}/{ROUTE}{action}")).await?;
    serde_json::from_value(answer).context("invalid response from the server")
}

fn status(survey: &Survey) -> String {
    let members = Vec::from_iter(survey.members.iter().map(|it| (it.name.as_str(), it.report.as_ref())));
    let silent = survey.nodes.iter().filter(|node| node.reason.is_empty()).map(|node| node.name.as_str());
    let mut summary = summary(survey);
    if let names @ [_, ..] = &Vec::from_iter(silent)[..] {
        summary += &format!("; not confirmed by the agents of {}", names.join(", "));
    }
    format!("{}\n{}\n{summary}\n", table(survey), exposure::table(&members, &survey.nodes))
}

fn table(survey: &Survey) -> String {
    align(survey.members.iter().map(|member| [member.name.clone(), state(member, survey.generation)]), 0)
}

fn state(member: &Member, wanted: u64) -> String {
    let Some(Report { generation, key, complete, error, set_aside, .. }) = &member.report else {
        return format!("unknown: {}", member.problem.as_deref().unwrap_or_default());
    };
    let mut text = match (*generation, *complete) {
        (0, _) => "not encrypted".to_owned(),
        (_, false) => format!("rewriting log and snapshot with key {key} (generation {generation})"),
        (_, true) => format!("encrypted with key {key} (generation {generation})"),
    };
    if *generation < wanted {
        text += &format!(", waiting for generation {wanted}");
    }
    if let Some(error) = error {
        text += &format!("; failed and will retry: {error}");
    }
    if !set_aside.is_empty() {
        text += &format!(
            "; not re-encrypted (the old keys are kept until you delete this data): {}",
            set_aside.join(", ")
        );
    }
    text
}

fn summary(survey: &Survey) -> String {
    let pending = survey.members.iter().filter(|member| !member.has_reached(survey.generation));
    let pending = pending.map(|member| member.name.as_str()).collect::<Vec<_>>().join(", ");
    if pending.is_empty() {
        "Secrets are encrypted on all members".to_owned()
    } else if survey.is_off() {
        "Secrets are not encrypted yet; that begins by itself when all members are upgraded and running"
            .to_owned()
    } else {
        format!("not confirmed by {pending}")
    }
}
