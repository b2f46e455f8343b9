//! Finds neighbours that send the layers of one pull from a registry.
//!
//! The pull announces itself to all neighbours while the registry sends the manifest. For each layer it then asks only the
//! nodes that have or pull something from the same repository, which are often none.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Mutex, OnceLock};
use std::time::Duration;

use futures::StreamExt;
use futures::future::BoxFuture;
use futures::stream::FuturesUnordered;
use litek8s_image::{Blob, Digest, FailedOffer, Neighbours, Offer, Reference};
use tokio::sync::watch;
use tokio::task::JoinSet;
use tokio::time::{Instant, timeout, timeout_at};

use super::election::{Election, Stage};
use super::link::{Pace, WINDOW};
use super::question::Question;
use super::{Site, lock};

/// How long the first layer waits for the neighbours' first answers. A later answer counts for later layers.
const SURVEY_TIMEOUT: Duration = Duration::from_secs(1);
/// The time limit for a question about one layer.
const STAGE_TIMEOUT: Duration = Duration::from_secs(2);
/// Further answers name the nodes to turn to if the first one is busy.
const GRACE: Duration = Duration::from_millis(100);
/// After this many neighbours have failed it, a pull uses only the registry. That bounds the time that they can waste.
const MAX_FAILURES: usize = 2;

/// One pull, as the neighbours see it.
#[derive(Debug)]
pub(in crate::images) struct SharedPull {
    site: Arc<Site>,
    /// The name as the pod spells it.
    image: String,
    pub(super) reference: Reference,
    pub(super) election: Arc<Mutex<Election>>,
    survey: OnceLock<Survey>,
}

/// The first question to each neighbour.
#[derive(Debug)]
struct Survey {
    /// The neighbours whose answers are worth waiting for.
    pending: watch::Sender<BTreeSet<String>>,
    deadline: Instant,
    _questions: JoinSet<()>,
}

impl Site {
    /// Registers a pull, so that the neighbours can follow its downloads for as long as the result is alive.
    pub(in crate::images) fn share(self: &Arc<Self>, image: &str, reference: &Reference) -> Arc<SharedPull> {
        let pull = Arc::new(SharedPull {
            site: self.clone(),
            image: image.to_owned(),
            reference: reference.clone(),
            election: Arc::default(),
            survey: OnceLock::new(),
        });
        let mut pulls = lock(&self.pulls);
        pulls.retain(|pull| pull.strong_count() > 0);
        pulls.push(Arc::downgrade(&pull));
        pull
    }
}

impl SharedPull {
    /// Asks the neighbours now, instead of when the first layer is wanted.
    pub(in crate::images) fn prepare(&self) {
        self.survey();
    }

    fn survey(&self) -> &Survey {
        self.survey.get_or_init(|| {
            let links = self.site.neighbours();
            let awaited = links.iter().filter(|link| !link.is_silent()).map(|link| link.node.clone());
            let (pending, mut questions) = (watch::Sender::new(BTreeSet::from_iter(awaited)), JoinSet::new());
            for link in links {
                let (image, election, pending) = (self.image.clone(), self.election.clone(), pending.clone());
                questions.spawn(async move {
                    match timeout(WINDOW, link.ask(&image, Question::Pulling)).await {
                        Ok(Ok(true)) => lock(&election).meet(&link.node),
                        Ok(Ok(false)) | Err(_) => {}
                        Ok(Err(error)) => {
                            tracing::debug!(link.node, %error, "failed to ask a neighbour, skipping it")
                        }
                    }
                    pending.send_if_modified(|pending| pending.remove(&link.node));
                });
            }
            Survey { pending, deadline: Instant::now() + SURVEY_TIMEOUT, _questions: questions }
        })
    }

    async fn await_survey(&self) {
        let Survey { pending, deadline, .. } = self.survey();
        if timeout_at(*deadline, pending.subscribe().wait_for(BTreeSet::is_empty)).await.is_err() {
            for node in pending.send_replace(BTreeSet::new()) {
                self.site.link(&node).record_silence();
            }
        }
    }

    /// The answers that came in time. Once one node has the whole layer, the others have only a [`GRACE`].
    async fn stages(&self, contacts: Vec<String>, digest: Digest) -> BTreeMap<String, Stage> {
        let ask = |node: String| async move {
            let link = self.site.link(&node);
            (node, timeout(STAGE_TIMEOUT, link.ask::<Stage>(&self.image, Question::Wanting(digest))).await)
        };
        let (mut questions, mut answers) =
            (FuturesUnordered::from_iter(contacts.into_iter().map(ask)), BTreeMap::new());
        // Each question has its own limit, which comes first.
        let mut deadline = Instant::now() + 2 * STAGE_TIMEOUT;
        while let Ok(Some((node, answer))) = timeout_at(deadline, questions.next()).await {
            match answer {
                Ok(Ok(stage)) => {
                    answers.insert(node, stage);
                    if stage == Stage::Complete {
                        deadline = deadline.min(Instant::now() + GRACE);
                    }
                }
                Ok(Err(error)) => tracing::debug!(node, %error, "failed to ask a neighbour, skipping it"),
                Err(_) => self.give_up_on(&node, "no answer in time"),
            }
        }
        answers
    }

    async fn find(&self, digest: Digest, offset: u64) -> Option<Offer> {
        self.await_survey().await;
        let contacts = lock(&self.election).want(digest);
        let answers = self.stages(contacts, digest).await;
        let sources = lock(&self.election).decide(self.site.cluster.own_name(), digest, answers);
        // A quick refusal, as from a node that already sends many layers, costs little and is not held against it.
        let mut time = WINDOW;
        for (node, stage) in sources {
            let pace = if stage == Stage::Complete { Pace::LAN } else { Pace::ANY };
            match self.site.link(&node).open(&self.image, (digest, offset), pace, &mut time).await {
                Ok(offer) => return Some(offer),
                Err(error) if time.is_zero() => {
                    self.give_up_on(&node, &error.to_string());
                    break;
                }
                Err(error) => {
                    tracing::info!(node, image = self.image, %error, "a neighbour does not send a layer")
                }
            }
        }
        None
    }

    fn give_up_on(&self, node: &str, cause: &str) {
        if lock(&self.election).exclude(node) {
            let image = &self.image;
            tracing::warn!(
                node,
                image,
                cause,
                "failed to get a layer from a neighbour, using another source"
            );
        }
    }
}

impl Neighbours for SharedPull {
    fn offer<'a>(
        &'a self,
        blob: Blob,
        offset: u64,
        failed: &'a [FailedOffer],
    ) -> BoxFuture<'a, Option<Offer>> {
        Box::pin(async move {
            for FailedOffer { node, cause } in failed {
                self.give_up_on(node, cause);
            }
            let may_ask = lock(&self.election).failures() < MAX_FAILURES;
            let offer = if may_ask { self.find(blob.digest, offset).await } else { None };
            if offer.is_none() {
                lock(&self.election).download(blob.digest);
            }
            offer
        })
    }
}
