//! Requests to one neighbour. It bounds their number, the size of an answer, and how slowly a layer may come.

use std::sync::{Arc, Mutex};
use std::time::Duration;

use anyhow::{Context, ensure};
use futures::{StreamExt, TryStreamExt, stream};
use litek8s_command::output::describe_size;
use litek8s_image::{Digest, Offer};
use serde::de::DeserializeOwned;
use tokio::sync::Semaphore;
use tokio::time::{Instant, timeout};

use super::cluster::Cluster;
use super::lock;
use super::question::{Query, Question};
use crate::streams::ByteStream;

/// The time in which a neighbour must send each [`Pace`]. Only the time that this node waits for it counts.
pub(super) const WINDOW: Duration = Duration::from_secs(10);
/// Together they stay below the 16 connections that a kubelet's port allows one client.
const MAX_QUESTIONS: usize = 4;
const MAX_LAYERS: usize = 8;
/// Enough for an image's largest configuration, in JSON.
const MAX_ANSWER: usize = 10 << 20;
/// For how long no pull waits for the first answer of a neighbour that has missed one.
const SILENCE: Duration = Duration::from_secs(300);

/// The fewest bytes of a layer in each [`WINDOW`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Pace(usize);

impl Pace {
    /// For a layer that the neighbour has, and the registry could send instead.
    pub(super) const LAN: Self = Self(2560 << 10);
    /// For a layer that comes at the speed of the internet connection, or that has no other source.
    pub(super) const ANY: Self = Self(100 << 10);
}

pub(super) struct Link {
    pub(super) node: String,
    cluster: Arc<dyn Cluster>,
    questions: Semaphore,
    layers: Arc<Semaphore>,
    /// When the neighbour last missed an answer, unless it has answered since.
    silent_since: Mutex<Option<Instant>>,
}

impl Link {
    pub(super) fn new(cluster: Arc<dyn Cluster>, node: &str) -> Self {
        Self {
            node: node.to_owned(),
            cluster,
            questions: Semaphore::new(MAX_QUESTIONS),
            layers: Arc::new(Semaphore::new(MAX_LAYERS)),
            silent_since: Mutex::default(),
        }
    }

    pub(super) fn is_silent(&self) -> bool {
        lock(&self.silent_since).is_some_and(|at| at.elapsed() < SILENCE)
    }

    pub(super) fn record_silence(&self) {
        *lock(&self.silent_since) = Some(Instant::now());
    }

    /// Asks a question whose answer is JSON. The caller sets the time limit.
    pub(super) async fn ask<T: DeserializeOwned>(
        &self,
        image: &str,
        question: Question,
    ) -> anyhow::Result<T> {
        let _turn = self.questions.acquire().await?;
        let (mut body, mut json) = (self.send(image, question).await?, Vec::new());
        while let Some(bytes) = body.try_next().await? {
            ensure!(json.len() + bytes.len() <= MAX_ANSWER, "the answer is too long");
            json.extend_from_slice(&bytes);
        }
        *lock(&self.silent_since) = None;
        serde_json::from_slice(&json).context("the answer is invalid")
    }

    /// Asks for a layer from `offset` on. The wait for the answer is taken from `time`, and the first bytes get the rest.
    pub(super) async fn open(
        &self,
        image: &str,
        (digest, offset): (Digest, u64),
        pace: Pace,
        time: &mut Duration,
    ) -> anyhow::Result<Offer> {
        let turn = self.layers.clone().acquire_owned().await?;
        let body = within(time, self.send(image, Question::Layer { digest, offset })).await;
        let body = body.context("no answer in time")??;
        let bytes = stream::try_unfold(
            (body, *time, pace.0, turn),
            move |(mut body, mut time, owed, turn)| async move {
                let too_slow = || format!("it sent less than {} in {WINDOW:?}", describe_size(pace.0 as u64));
                let next = within(&mut time, body.try_next()).await.ok_or_else(too_slow)?;
                let Some(bytes) = next.map_err(|error| error.to_string())? else {
                    return Ok::<_, String>(None);
                };
                let (time, owed) =
                    if bytes.len() < owed { (time, owed - bytes.len()) } else { (WINDOW, pace.0) };
                Ok(Some((Vec::from(bytes), (body, time, owed, turn))))
            },
        );
        Ok(Offer { node: self.node.clone(), bytes: bytes.boxed() })
    }

    async fn send(&self, image: &str, question: Question) -> anyhow::Result<ByteStream> {
        let query = Query { node: self.cluster.own_name().to_owned(), image: image.to_owned(), question };
        self.cluster.send(&self.node, query.to_uri()?).await
    }
}

/// Runs `future` for at most `time`, and subtracts what it took.
async fn within<T>(time: &mut Duration, future: impl Future<Output = T>) -> Option<T> {
    let start = Instant::now();
    let result = timeout(*time, future).await;
    *time = time.saturating_sub(start.elapsed());
    result.ok()
}
