//! One pass over the server's folder: applies the files that are due, and reports those that fail.

use std::path::Path;
use std::time::Duration;

use anyhow::anyhow;
use kube::Config;
use kube::config::{KubeConfigOptions, Kubeconfig};
use litek8s_client::transport::http1_client;
use litek8s_daemon::message::readable;

use super::event::FileEvent;
use super::{MAX_DEPTH, Manifests};
use crate::apply::Applier;
use crate::objects;

const FIELD_MANAGER: &str = "litek8s-manifests";
const REQUEST_TIMEOUT: Duration = Duration::from_secs(60);

/// Why a file is not applied.
pub(crate) struct Refusal {
    pub(crate) error: anyhow::Error,
    /// For its Event, which more people may read than the file. It quotes neither a document nor a Secret.
    pub(crate) summary: String,
}

impl Refusal {
    fn whole(error: anyhow::Error) -> Self {
        Self { summary: readable(&format!("{error:#}")).into_owned(), error }
    }

    fn without_cause(error: anyhow::Error, subject: &str) -> Self {
        Self { summary: format!("{subject}: see the server's log"), error }
    }
}

/// It connects when it first has something to send.
pub(crate) struct Pass<'a> {
    manifests: &'a Manifests,
    applier: Option<Applier>,
}

impl<'a> Pass<'a> {
    pub(crate) fn new(manifests: &'a Manifests) -> Self {
        Self { manifests, applier: None }
    }

    /// Returns the number of objects. A file that cannot be read applies none; a refused object stops no other.
    pub(crate) async fn apply(&mut self, path: &Path) -> Result<usize, Refusal> {
        if path.is_dir() {
            return Err(Refusal::whole(anyhow!(
                "only {MAX_DEPTH} levels of subdirectories are read: move the files of this directory further up"
            )));
        }
        let path = path.to_owned();
        let read = tokio::task::spawn_blocking(move || objects::read(&path)).await;
        let objects = read.unwrap_or_else(|error| Err(error.into())).map_err(|error| {
            let outermost = error.to_string();
            Refusal::without_cause(error, &outermost)
        })?;
        let applier = self.applier().await.map_err(Refusal::whole)?;
        let mut failures = Vec::new();
        for object in &objects {
            failures.extend(applier.apply(object).await.err().map(|error| (object, error)));
        }
        let count = failures.len();
        let Some((object, error)) = failures.into_iter().next() else { return Ok(objects.len()) };
        let subject =
            format!("{count} of {} objects failed: {} {}", objects.len(), object.kind.kind, object.name);
        let error = error.context(subject.clone());
        Err(if object.kind.kind == "Secret" {
            Refusal::without_cause(error, &subject)
        } else {
            Refusal::whole(error)
        })
    }

    /// Records why a file has failed and how often, or else removes that Event.
    pub(crate) async fn report(&mut self, path: &Path, failure: Option<(&str, u32)>) {
        let Ok(client) = self.applier().await.map(Applier::client) else { return };
        let event = FileEvent::new(client, &self.manifests.url, path);
        let written = match failure {
            Some((summary, count)) => event.record(FIELD_MANAGER, summary, count).await,
            None => event.delete().await,
        };
        if let Err(error) = written {
            tracing::debug!(file = %path.display(), %error, "failed to write the manifest's event, skipping it");
        }
    }

    async fn applier(&mut self) -> anyhow::Result<&Applier> {
        let applier = match self.applier.take() {
            Some(applier) => applier,
            None => {
                let file = Kubeconfig::read_from(&self.manifests.kubeconfig)?;
                let mut config = Config::from_custom_kubeconfig(file, &KubeConfigOptions::default()).await?;
                config.cluster_url = self.manifests.url.parse()?;
                (config.proxy_url, config.read_timeout) = (None, Some(REQUEST_TIMEOUT));
                Applier::new(http1_client(config)?, FIELD_MANAGER)
            }
        };
        Ok(self.applier.insert(applier))
    }
}
