//! Copies a whole image from a neighbour, when no registry delivers it. The neighbour's record of credentials decides
//! whether the pod may have it.

use std::sync::Arc;
use std::time::Duration;

use futures::StreamExt;
use futures::future::BoxFuture;
use futures::stream::FuturesUnordered;
use litek8s_image::{
    Blob, Credential, Description, FailedOffer, Image, Lookup, Neighbours, Offer, Progress, PullError,
    Reference, Store,
};
use tokio::time::{Instant, timeout_at};

use super::Site;
use super::link::{Link, Pace, WINDOW};
use super::question::Question;

/// How long the other neighbours have after the first one has the image. One of them may have a newer one.
const GRACE: Duration = Duration::from_secs(1);

/// Which of the neighbours' images will do.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(in crate::images) enum Origins {
    Imported,
    Any,
}

/// An image that neighbours have.
#[derive(Debug)]
pub(in crate::images) struct Found {
    site: Arc<Site>,
    /// The name as the pod spells it.
    image: String,
    description: Description,
    pub(in crate::images) nodes: Vec<String>,
}

impl Site {
    /// What the neighbours have under this name for a pod with these credentials. If a tag has moved, the newest comes first.
    pub(in crate::images) async fn find(
        self: &Arc<Self>,
        (image, reference): (&str, &Reference),
        credentials: &[Credential],
        origins: Origins,
    ) -> Vec<Arc<Found>> {
        let ask = |link: Arc<Link>| async move {
            let described = describe(&link, (image, reference), credentials).await;
            let described = described.inspect_err(|error| {
                tracing::info!(link.node, image, %error, "a neighbour does not describe an image");
            });
            let description = described.ok()?.filter(|it| origins == Origins::Any || it.is_imported)?;
            Some((link.node.clone(), description))
        };
        let mut questions = FuturesUnordered::from_iter(self.neighbours().into_iter().map(ask));
        let (mut answers, mut deadline) = (Vec::new(), Instant::now() + WINDOW);
        while let Ok(Some(answer)) = timeout_at(deadline, questions.next()).await {
            if let Some(answer) = answer {
                answers.push(answer);
                deadline = deadline.min(Instant::now() + GRACE);
            }
        }
        answers.sort_by_key(|(_, description)| description.age);
        let mut found: Vec<Found> = Vec::new();
        for (node, description) in answers {
            match found.iter_mut().find(|other| other.description.has_contents_of(&description)) {
                Some(same) => same.nodes.push(node),
                None => found.push(Found {
                    site: self.clone(),
                    image: image.to_owned(),
                    description,
                    nodes: vec![node],
                }),
            }
        }
        found.into_iter().map(Arc::new).collect()
    }
}

/// Fingerprints are hashes of passwords, so only a node that has the image as a private one gets them.
async fn describe(
    link: &Link,
    (image, reference): (&str, &Reference),
    credentials: &[Credential],
) -> anyhow::Result<Option<Description>> {
    let mut lookup: Lookup = link.ask(image, Question::Describe(Vec::new())).await?;
    if matches!(lookup, Lookup::Private) && !credentials.is_empty() {
        lookup =
            link.ask(image, Question::Describe(Description::fingerprints(reference, credentials))).await?;
    }
    Ok(match lookup {
        Lookup::Found(description) => Some(*description),
        Lookup::Absent | Lookup::Private => None,
    })
}

impl Found {
    pub(in crate::images) fn is_imported(&self) -> bool {
        self.description.is_imported
    }

    /// Gets the layers from the nodes that have the image, and gives it its name here.
    pub(in crate::images) async fn copy(
        self: &Arc<Self>,
        store: &Store,
        (reference, credentials): (&Reference, &[Credential]),
        progress: &(dyn Fn(Progress) + Sync),
    ) -> Result<Image, PullError> {
        store.copy(reference, credentials, &self.description, self.clone(), progress).await
    }
}

impl Neighbours for Found {
    fn offer<'a>(
        &'a self,
        blob: Blob,
        offset: u64,
        failed: &'a [FailedOffer],
    ) -> BoxFuture<'a, Option<Offer>> {
        Box::pin(async move {
            for node in self.nodes.iter().filter(|node| failed.iter().all(|failure| failure.node != **node)) {
                let mut time = WINDOW;
                match self
                    .site
                    .link(node)
                    .open(&self.image, (blob.digest, offset), Pace::ANY, &mut time)
                    .await
                {
                    Ok(offer) => return Some(offer),
                    Err(error) => {
                        let image = &self.image;
                        tracing::warn!(node, image, %error, "failed to get a layer from a neighbour, skipping the node");
                    }
                }
            }
            None
        })
    }
}
