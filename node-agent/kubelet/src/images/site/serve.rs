//! Answers the neighbours' questions.
//!
//! Any node learns which repositories and layers this one has, as it does from the Node's status. It gets an image's content only
//! if a server confirms that it needs the image, and a layer only from that image's repository, which is the unit
//! by which registries grant access too.

use std::io;
use std::time::Duration;

use bytes::Bytes;
use futures::{StreamExt, stream};
use http::{Response, StatusCode, Uri};
use litek8s_daemon::connections::Slot;
use litek8s_image::{BlobStage, Digest, Lookup, Reference, Store, StoreError};
use serde::Serialize;
use tokio::sync::watch;
use tokio::time::{Instant, timeout};

use super::election::Stage;
use super::question::{Query, Question};
use super::{Site, lock};
use crate::images::blocking;
use crate::streams::{Body, ByteStream, Refusal, streamed};

/// For how long a server's consent is remembered.
const REVIEW_LIFE: Duration = Duration::from_secs(60);
/// It ends before the asking node gives up, so that the node learns the cause.
const REVIEW_TIMEOUT: Duration = Duration::from_secs(8);

impl Site {
    /// Answers a request whose client has shown `certificate`. An announced import signals `changed`.
    pub(in crate::images) async fn serve(
        &self,
        store: &Store,
        uri: &Uri,
        (certificate, slot): (&[u8], &Slot),
        changed: &watch::Sender<()>,
    ) -> Result<Response<Body>, Refusal> {
        let unknown =
            || Refusal::new(StatusCode::BAD_REQUEST, "the two agents need the same release of litek8s");
        let query = Query::from_uri(uri).ok_or_else(unknown)?;
        if !self.cluster.has_certificate(&query.node, certificate) {
            let reason = "the certificate is not that of the node";
            slot.report_refusal(reason);
            return Err(Refusal::new(StatusCode::UNAUTHORIZED, reason));
        }
        if !slot.authenticate(Some(&query.node)) {
            return Err(Refusal::new(StatusCode::TOO_MANY_REQUESTS, "the node has too many connections"));
        }
        let body = self.answer(store, &query).await?;
        if query.question == Question::Imported {
            changed.send_replace(());
        }
        Ok(streamed(body))
    }

    pub(super) async fn answer(&self, store: &Store, query: &Query) -> Result<ByteStream, Refusal> {
        let reference: Reference =
            query.image.parse().map_err(|error| Refusal::new(StatusCode::BAD_REQUEST, format!("{error}")))?;
        let pulls = self.pulls_of(&reference);
        let stored = async || {
            let reference = reference.clone();
            blocking(store, move |store| store.repository_blobs(&reference)).await.map_err(failed)
        };
        match &query.question {
            Question::Pulling => {
                pulls.iter().for_each(|pull| lock(&pull.election).meet(&query.node));
                json(&(!pulls.is_empty() || !stored().await?.is_empty()))
            }
            &Question::Wanting(digest) => {
                let stages = pulls.iter().map(|pull| lock(&pull.election).answer(&query.node, digest));
                let stage = stages.min().unwrap_or(Stage::Absent);
                let is_complete = (stage != Stage::Absent || stored().await?.contains(&digest))
                    && store.open_blob(digest, 0).await.is_some_and(|it| it.stage() == BlobStage::Complete);
                json(&if is_complete { Stage::Complete } else { stage })
            }
            &Question::Layer { digest, offset } => {
                let is_wanted = pulls.iter().any(|pull| lock(&pull.election).is_wanted(digest));
                // A pull that has ended must not stay visible while a server is asked.
                drop(pulls);
                if !is_wanted && !stored().await?.contains(&digest) {
                    return Err(no_layer(digest));
                }
                self.authorize(query).await?;
                self.upload(store, digest, offset).await
            }
            Question::Describe(fingerprints) => {
                drop(pulls);
                let (reference, fingerprints) = (reference.clone(), fingerprints.clone());
                let lookup = blocking(store, move |store| store.describe(&reference, &fingerprints)).await;
                let lookup = lookup.map_err(failed)?;
                if !matches!(lookup, Lookup::Absent) {
                    self.authorize(query).await?;
                }
                json(&lookup)
            }
            Question::Imported => {
                self.record_news(reference.clone());
                json(&())
            }
        }
    }

    async fn authorize(&self, query: &Query) -> Result<(), Refusal> {
        let key = (query.node.clone(), query.image.clone());
        if lock(&self.reviews).get(&key).is_some_and(|at| at.elapsed() < REVIEW_LIFE) {
            return Ok(());
        }
        let review = timeout(REVIEW_TIMEOUT, self.cluster.review(&query.node, &query.image)).await;
        // A server of 0.4.0 does not know the request.
        let is_needed = review.unwrap_or_else(|elapsed| Err(elapsed.into())).map_err(|error| {
            let message = format!("failed to ask a server whether the node needs the image: {error}");
            Refusal::new(StatusCode::SERVICE_UNAVAILABLE, message)
        })?;
        if !is_needed {
            return Err(Refusal::new(
                StatusCode::FORBIDDEN,
                format!("no pod of {} has this image", query.node),
            ));
        }
        let mut reviews = lock(&self.reviews);
        reviews.retain(|_, at| at.elapsed() < REVIEW_LIFE);
        reviews.insert(key, Instant::now());
        Ok(())
    }

    /// The stream follows a download that is under way.
    async fn upload(&self, store: &Store, digest: Digest, offset: u64) -> Result<ByteStream, Refusal> {
        let busy = |_| Refusal::new(StatusCode::TOO_MANY_REQUESTS, "the node already sends many layers");
        let turn = self.uploads.clone().try_acquire_owned().map_err(busy)?;
        let reader = store.open_blob(digest, offset).await.ok_or_else(|| no_layer(digest))?;
        let bytes = stream::try_unfold((reader, turn), |(mut reader, turn)| async move {
            let next = reader.next().await.map_err(io::Error::other)?;
            Ok(next.map(|bytes| (Bytes::from(bytes), (reader, turn))))
        });
        Ok(bytes.boxed())
    }
}

fn no_layer(digest: Digest) -> Refusal {
    Refusal::new(StatusCode::NOT_FOUND, format!("the node has no layer {digest} from this repository"))
}

fn failed(error: StoreError) -> Refusal {
    Refusal::new(StatusCode::INTERNAL_SERVER_ERROR, error.to_string())
}

fn json(answer: &impl Serialize) -> Result<ByteStream, Refusal> {
    Ok(stream::iter([serde_json::to_vec(answer).map(Bytes::from).map_err(io::Error::from)]).boxed())
}
