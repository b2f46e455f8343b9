//! One attempt to copy a volume: the source's answer is the body of a request to the target, which reports the progress.

use std::io::IsTerminal;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, anyhow, bail, ensure};
use http_body_util::BodyExt;
use kube::Client;
use kube::client::Body;
use litek8s_daemon::message::readable;
use litek8s_daemon::output::describe_size;
use litek8s_podspec::local_path::transfer::{Progress, RECEIVE_PATH, SEND_PATH};

use super::volume::Volume;
use crate::agent;
use crate::bind::Claim;

/// Between two lines of progress, unless they go to a terminal.
const LOG_INTERVAL: Duration = Duration::from_secs(5);
const MAX_LINE: usize = 1 << 20;

/// Succeeds when the target has a synced and verified copy.
pub(super) async fn run(client: &Client, volume: &Volume, claim: &Claim) -> Result<()> {
    let (source, target) = (volume.location(), volume.target().context("the volume is not being moved")?);
    let claim = claim.to_string();
    let query = [source, target].map(|it| [("volume", &*volume.name), ("path", it.path), ("claim", &*claim)]);
    let archive = agent::post(client, source.node, SEND_PATH, &query[0], Body::empty()).await;
    let archive = archive.with_context(|| format!("failed to read the volume on {}", source.node))?;
    let failed = || format!("failed to move the volume from {} to {}", source.node, target.node);
    let lines =
        agent::post(client, target.node, RECEIVE_PATH, &query[1], archive).await.with_context(failed)?;
    follow(lines).await.with_context(failed)
}

async fn follow(mut lines: Body) -> Result<()> {
    let (mut meter, mut pending) = (Meter { started: Instant::now(), shown: None }, Vec::<u8>::new());
    while let Some(frame) = lines.frame().await {
        let frame = frame.map_err(|error| anyhow!("the connection to one of them broke ({error})"))?;
        pending.extend_from_slice(&frame.into_data().unwrap_or_default());
        ensure!(pending.len() < MAX_LINE, "the answer is too long");
        while let Some(end) = pending.iter().position(|byte| *byte == b'\n') {
            let progress: Progress = serde_json::from_slice(pending.drain(..=end).as_slice())?;
            if let Some(Err(cause)) = &progress.result {
                bail!("{}", readable(cause));
            }
            meter.show(&progress);
            if progress.result.is_some() {
                return Ok(());
            }
        }
    }
    bail!("the connection to one of them has ended")
}

/// Shows the progress on standard error: on a terminal in one line.
struct Meter {
    started: Instant,
    shown: Option<Instant>,
}

impl Meter {
    fn show(&mut self, progress: &Progress) {
        let text = describe(progress, self.started.elapsed());
        if std::io::stderr().is_terminal() {
            eprint!("\r{text}\x1b[K");
        } else if progress.result.is_some() || self.shown.is_none_or(|shown| shown.elapsed() >= LOG_INTERVAL)
        {
            eprintln!("{text}");
        } else {
            return;
        }
        self.shown = Some(Instant::now());
    }
}

impl Drop for Meter {
    fn drop(&mut self) {
        if self.shown.is_some() && std::io::stderr().is_terminal() {
            eprintln!();
        }
    }
}

fn describe(progress: &Progress, elapsed: Duration) -> String {
    let Progress { total_bytes, copied_bytes, verified_bytes, .. } = *progress;
    let share = |done: u64, all: u64| {
        let all = all.max(done).max(1);
        format!("{} of {} ({} %)", describe_size(done), describe_size(all), done.saturating_mul(100) / all)
    };
    if progress.result.is_some() {
        format!("copied and verified {} in {:.1} s", describe_size(copied_bytes), elapsed.as_secs_f64())
    } else if verified_bytes > 0 {
        format!("verifying and syncing {}", share(verified_bytes, copied_bytes))
    } else if total_bytes > 0 {
        let rate =
            u64::try_from(u128::from(copied_bytes) * 1000 / elapsed.as_millis().max(1)).unwrap_or(u64::MAX);
        format!("copying {}, {}/s", share(copied_bytes, total_bytes), describe_size(rate))
    } else {
        "measuring the volume".to_owned()
    }
}
