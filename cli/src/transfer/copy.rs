//! One attempt to copy a volume through this command, for nodes that cannot do it between them: the source's answer is the
//! body of a request to the target, which reports the progress.

use anyhow::{Context, Result, anyhow, bail, ensure};
use http_body_util::BodyExt;
use kube::Client;
use kube::client::Body;
use litek8s_daemon::message::readable;
use litek8s_protocol::local_path::transfer::{Progress, RECEIVE_PATH, SEND_PATH};

use super::copy_meter::CopyMeter;
use super::volume::Volume;
use crate::agent;
use crate::bind::Claim;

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
    let (mut meter, mut pending) = (CopyMeter::new(), Vec::<u8>::new());
    while let Some(frame) = lines.frame().await {
        let frame = frame.map_err(|error| anyhow!("the connection to one of the nodes broke ({error})"))?;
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
    bail!("the connection to one of the nodes was closed")
}
