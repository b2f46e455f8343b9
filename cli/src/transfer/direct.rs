//! The copy from node to node. The command fetches a ticket from the source, and tells the target how far to go.

use std::time::{Duration, Instant};

use anyhow::{Context, Result, anyhow};
use k8s_openapi::api::core::v1::Node;
use kube::Client;
use kube::client::Body;
use litek8s_daemon::message::readable;
use litek8s_protocol::local_path::transfer::{Location, PULL_PATH, Pull, PullStatus, STOP_PATH, Step};
use litek8s_protocol::peer::{GRANT_PATH, Grant, Purpose, Ticket};
use serde::Serialize;
use serde::de::DeserializeOwned;
use tokio::time::{sleep, timeout};

use super::copy_meter::CopyMeter;
use super::pods;
use super::volume::Volume;
use crate::agent::{self, Unsupported};
use crate::bind::{self, Claim};

const REQUEST_TIMEOUT: Duration = Duration::from_secs(30);
const STOP_TIMEOUT: Duration = Duration::from_secs(3);
/// How long a copy is tried again while the application runs, and while it is stopped or nothing has begun.
const AHEAD_TIMEOUT: Duration = Duration::from_secs(600);
const SHORT_TIMEOUT: Duration = Duration::from_secs(10);
/// An attempt that has lasted this long starts that time again.
const STABLE: Duration = Duration::from_secs(120);
/// At first. It grows with the time of the failure.
const RETRY_INTERVAL: Duration = Duration::from_secs(1);
/// How far apart the source is asked whether its pods have ended.
const WAIT_INTERVAL: Duration = Duration::from_millis(100);

/// The error of a copy that another attempt would not mend.
#[derive(Debug, thiserror::Error)]
#[error("{0}")]
pub(super) struct Failed(String);

/// The error of the connection between the nodes.
#[derive(Debug, thiserror::Error)]
#[error("{0}")]
struct Interrupted(String);

pub(super) struct Direct<'a> {
    client: &'a Client,
    claim: &'a Claim,
    source: String,
    target: String,
    grant: Grant,
    request: Pull,
    /// What the last answer has counted.
    received_bytes: u64,
}

impl<'a> Direct<'a> {
    /// The inner error says why these nodes cannot copy between them.
    pub(super) async fn connect(
        client: &'a Client,
        claim: &'a Claim,
        volume: &Volume,
        target: Location<'_>,
    ) -> Result<Result<Self, String>> {
        let (source, mut request) = (volume.location(), Pull::default());
        (request.volume, request.path) = (volume.name.clone(), target.path.to_owned());
        request.source = source.to_string();
        let purpose = Purpose::ReadVolume { path: source.path.to_owned(), claim: claim.to_string() };
        let (grant, source, target) =
            (Grant::new(target.node, purpose), source.node.to_owned(), target.node.to_owned());
        let mut direct = Self { client, claim, source, target, grant, request, received_bytes: 0 };
        Ok(direct.obstacle(volume.ahead().is_some()).await?.map_or(Ok(direct), Err))
    }

    /// A copy that `has_begun` is not given up for a line that is down.
    async fn obstacle(&mut self, has_begun: bool) -> Result<Option<String>> {
        if kubelet_port(&bind::node(self.client, &self.source).await?).is_none() {
            return Ok(Some(format!("the kubelet port of {} is not open", self.source)));
        }
        match self.reach(Step::Connect).await {
            Ok(()) => Ok(None),
            Err(error) if has_begun => Err(anyhow!("{error:#}\nRun this again later, or pass --cancel")),
            Err(error) if error.is::<Interrupted>() => {
                Ok(Some(format!("{} {}", self.target, error.root_cause())))
            }
            Err(error) => Err(error),
        }
    }

    /// Returns when the target has done a step.
    pub(super) async fn reach(&mut self, step: Step) -> Result<()> {
        let limit = if matches!(step, Step::Ahead(_)) { AHEAD_TIMEOUT } else { SHORT_TIMEOUT };
        let is_paused = matches!(step, Step::Last(_) | Step::Publish(_));
        self.request.step = step;
        let (mut meter, mut failing_since) = (CopyMeter::new(), None::<Instant>);
        loop {
            let began = Instant::now();
            let Err(error) = self.attempt(&mut meter).await else { return Ok(()) };
            let since = failing_since.filter(|_| began.elapsed() < STABLE).unwrap_or_else(Instant::now);
            // After a new connection both nodes read all files, for which no application should wait.
            let is_final =
                error.is::<Failed>() || error.is::<Unsupported>() || (is_paused && error.is::<Interrupted>());
            if is_final || since.elapsed() >= limit {
                return Err(error
                    .context(format!("failed to move the volume from {} to {}", self.source, self.target)));
            }
            meter.note(format!("trying again: {error:#}"));
            if error.is::<Interrupted>() {
                (self.request.ticket, self.received_bytes) = (Ticket::default(), 0);
            }
            failing_since = Some(since);
            sleep(RETRY_INTERVAL + since.elapsed() / 16).await;
        }
    }

    async fn attempt(&mut self, meter: &mut CopyMeter) -> Result<()> {
        if self.request.ticket.token.is_empty() {
            self.request.ticket = call(self.client, &self.source, GRANT_PATH, &self.grant).await?;
        }
        loop {
            let status: PullStatus = call(self.client, &self.target, PULL_PATH, &self.request).await?;
            let before = std::mem::replace(&mut self.received_bytes, status.received_bytes);
            match (&status.progress.result, &status.waiting) {
                (Some(Err(cause)), _) if status.is_interrupted => {
                    return Err(Interrupted(readable(cause).into()).into());
                }
                (Some(Err(cause)), _) => return Err(Failed(readable(cause).into()).into()),
                (None, Some(writer)) => {
                    pods::check_ending(self.client, self.claim).await?;
                    meter.note(format!("waiting: {}", readable(writer)));
                    sleep(WAIT_INTERVAL).await;
                }
                (Some(Ok(())) | None, _) => {
                    meter.show_pull(
                        &self.request.step,
                        &status,
                        status.received_bytes.saturating_sub(before),
                    );
                }
            }
            if status.progress.result.is_some() {
                return Ok(());
            }
        }
    }
}

/// Ends a node's copy of a volume. One that does not hear of it ends its copy by itself.
pub(super) async fn stop(client: &Client, node: &str, volume: &str) {
    let query = [("volume", volume)];
    drop(timeout(STOP_TIMEOUT, agent::post(client, node, STOP_PATH, &query, Body::empty())).await);
}

fn kubelet_port(node: &Node) -> Option<i32> {
    let endpoint = node.status.as_ref()?.daemon_endpoints.as_ref()?.kubelet_endpoint.as_ref()?;
    Some(endpoint.port).filter(|port| *port != 0)
}

async fn call<T: DeserializeOwned>(
    client: &Client,
    node: &str,
    path: &str,
    body: &impl Serialize,
) -> Result<T> {
    let body = Body::from(serde_json::to_vec(body)?);
    let exchange = async {
        let answer = agent::post(client, node, path, &[], body).await?;
        Ok(serde_json::from_slice(&answer.collect_bytes().await?)?)
    };
    timeout(REQUEST_TIMEOUT, exchange).await.with_context(|| format!("{node} does not answer"))?
}
