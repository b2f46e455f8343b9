//! Gets one image for one pod as its pull policy says. Reasons and the wording of events are upstream's.

use std::sync::Arc;
use std::time::{Duration, Instant};

use k8s_openapi::api::core::v1::Secret;
use litek8s_client::EventType;
use litek8s_image::{Credential, Image, Progress, Reference};

use super::progress::Reporter;
use super::sources::{Obtained, Sources};
use super::{Images, blocking};

/// The keys of Secrets of the types `kubernetes.io/dockerconfigjson` and `kubernetes.io/dockercfg`.
const SECRET_KEYS: [&str; 2] = [".dockerconfigjson", ".dockercfg"];

/// Why a container waits for its image.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{reason}: {message}")]
pub struct ImageError {
    /// `InvalidImageName`, `ErrImageNeverPull` or `ErrImagePull`.
    pub reason: &'static str,
    /// For the container's status.
    pub message: String,
}

/// A pod's wish for an image.
pub(super) struct Request<'a> {
    pub(super) image: &'a str,
    pub(super) pull_policy: Option<&'a str>,
    pub(super) secrets: &'a [Arc<Secret>],
    /// Whether the node may get an image that it lacks.
    pub(super) may_add: bool,
    /// Records an event with a reason and a message.
    pub(super) record: &'a (dyn Fn(EventType, &str, String) + Sync),
    /// Shows in the pod's status how far a long pull is.
    pub(super) show: &'a (dyn Fn(String) + Sync),
}

impl Request<'_> {
    pub(super) async fn run(&self, images: &Images) -> Result<Image, ImageError> {
        let image = self.image;
        let reference: Reference = image.parse().map_err(|error| {
            let message = format!(
                "Failed to apply default image tag {image:?}: couldn't parse image name {image:?}: {error}"
            );
            (self.record)(EventType::Warning, "InspectFailed", message.clone());
            ImageError { reason: "InvalidImageName", message }
        })?;
        let credentials = self.credentials();
        let (wanted, offered) = (reference.clone(), credentials.clone());
        let present = blocking(&images.store, move |store| Ok(store.get_as(&wanted, &offered)));
        match (self.pull_policy, present.await.ok().flatten()) {
            (Some("Always"), present) => self.pull(images, &reference, &credentials, present.is_some()).await,
            (_, Some(present)) => {
                let message = format!(
                    "Container image {image:?} already present on machine and can be accessed by the pod"
                );
                (self.record)(EventType::Normal, "Pulled", message);
                Ok(present)
            }
            (_, None) if self.may_add => self.pull(images, &reference, &credentials, false).await,
            (_, None) => Err(self.never_pulled()),
        }
    }

    /// The same words whether the image is absent or another pod's: a pod is not to learn which.
    fn never_pulled(&self) -> ImageError {
        let message = format!("Container image {:?} is not present with pull policy of Never", self.image);
        (self.record)(EventType::Warning, "ErrImageNeverPull", message.clone());
        ImageError { reason: "ErrImageNeverPull", message }
    }

    async fn pull(
        &self,
        images: &Images,
        reference: &Reference,
        credentials: &[Credential],
        is_present: bool,
    ) -> Result<Image, ImageError> {
        let (image, start) = (self.image, Instant::now());
        let begin = || (self.record)(EventType::Normal, "Pulling", format!("Pulling image {image:?}"));
        let reporter = Reporter::new(image, self.show, self.record);
        let report = |progress: Progress| reporter.report(&progress, start.elapsed());
        let sources = Sources { images, image, reference, credentials, progress: &report };
        // Boxed, so that a pod whose image is there does not carry the state of a pull.
        let result = match self.pull_policy {
            Some("Never") => Box::pin(sources.imported(begin)).await.ok_or_else(|| self.never_pulled())?,
            Some("Always") => {
                begin();
                Box::pin(sources.registry(is_present)).await
            }
            _ => {
                begin();
                Box::pin(sources.any()).await
            }
        };
        match result {
            Ok(Obtained { image: pulled, origin }) => {
                let (time, size) = (
                    Duration::new(start.elapsed().as_secs(), start.elapsed().subsec_millis() * 1_000_000),
                    pulled.size,
                );
                let message = format!(
                    "Successfully pulled image {image:?} in {time:?} ({time:?} including waiting). Image size: {size} bytes. {origin}"
                );
                (self.record)(EventType::Normal, "Pulled", message);
                Ok(pulled)
            }
            Err(error) => {
                let hint =
                    ". The node has an image of this name, which imagePullPolicy: IfNotPresent would use";
                let message = format!("{error}{}", if is_present { hint } else { "" });
                (self.record)(
                    EventType::Warning,
                    "Failed",
                    format!("Failed to pull image {image:?}: {message}"),
                );
                Err(ImageError { reason: "ErrImagePull", message })
            }
        }
    }

    /// A Secret that cannot be used is reported and left out: the image may not need it.
    fn credentials(&self) -> Vec<Credential> {
        let mut credentials = Vec::new();
        for secret in self.secrets {
            let source = format!("Secret {}", secret.metadata.name.as_deref().unwrap_or_default());
            let parsed = match SECRET_KEYS.iter().find_map(|key| secret.data.as_ref()?.get(*key)) {
                Some(json) => {
                    Credential::parse_docker_config(&json.0, &source, secret.metadata.uid.as_deref())
                        .map_err(|error| error.to_string())
                }
                None => Err(
                    "it has no key .dockerconfigjson; make it with `kubectl create secret docker-registry`"
                        .into(),
                ),
            };
            match parsed {
                Ok(parsed) => credentials.extend(parsed),
                Err(problem) => {
                    let message = format!("Unable to use {source} for pulling images: {problem}");
                    (self.record)(EventType::Warning, "FailedToRetrieveImagePullSecret", message);
                }
            }
        }
        credentials
    }
}
