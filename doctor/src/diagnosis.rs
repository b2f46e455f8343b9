//! One reading of a cluster, for a view that asks many questions of it.

use std::time::Duration;

use futures::future::BoxFuture;
use kube::Client;
use tokio::time::Instant;

use crate::inspect::Scope;
use crate::probes::Answer;
use crate::progress::Progress;
use crate::{Finding, Mode, Report, Snapshot, chain, examine};

/// Where a diagnosis gets the objects.
#[derive(Default)]
pub(crate) struct Source {
    /// That of the agents' Leases.
    pub(crate) agent_namespace: Option<String>,
    /// Gives the present [`Snapshot::watched`] of a caller that watches the cluster.
    pub(crate) watched: Option<Box<dyn Fn() -> Snapshot + Send + Sync>>,
}

impl Source {
    pub(crate) fn read<'a>(&'a self, client: &'a Client) -> BoxFuture<'a, Snapshot> {
        let known = self.watched.as_ref().map(|watched| watched()).unwrap_or_default();
        known.read_rest(client, Scope::All, self.agent_namespace.as_deref(), true)
    }
}

/// A cluster's objects with everything that was found about them.
#[derive(Debug)]
pub struct Diagnosis {
    ungrouped: Report,
    cluster: Option<Snapshot>,
    /// The answers of the nodes' probes, and when they came.
    probed: Option<(Vec<Answer>, Instant)>,
}

impl Diagnosis {
    /// Reads and checks the cluster as [`diagnose`](crate::diagnose) does.
    pub fn read(client: Client, mode: Mode) -> BoxFuture<'static, Self> {
        Box::pin(Self::read_with(client, mode, Source::default(), None, None))
    }

    /// The same with probes, for which those of an `earlier` diagnosis serve if they are younger than `max_age`. What may
    /// not be listed everywhere is listed in `namespace`. The kinds that `watched` gives are not listed again.
    pub fn probe(
        client: Client,
        watched: impl Fn() -> Snapshot + Send + Sync + 'static,
        namespace: Option<String>,
        earlier: Option<&Self>,
        max_age: Duration,
    ) -> BoxFuture<'static, Self> {
        let probed = earlier.and_then(|it| it.probed.clone()).filter(|(_, at)| at.elapsed() < max_age);
        let source = Source { agent_namespace: None, watched: Some(Box::new(watched)) };
        Box::pin(Self::read_with(client, Mode::Probe, source, namespace, probed))
    }

    async fn read_with(
        client: Client,
        mode: Mode,
        source: Source,
        namespace: Option<String>,
        earlier: Option<(Vec<Answer>, Instant)>,
    ) -> Self {
        let (mut answers, at) = earlier.unzip();
        let (ungrouped, cluster) =
            examine(client, mode, source, namespace.as_deref(), &mut answers, &Progress::default()).await;
        Self { ungrouped, cluster, probed: answers.map(|answers| (answers, at.unwrap_or_else(Instant::now))) }
    }

    /// The log that may have the cause of an object's failure: its namespace, pod and container, and whether it is that
    /// of the previous run.
    pub fn log_of(&self, object: &str) -> Option<([&str; 3], bool)> {
        let log = self.ungrouped.logs.get(object)?;
        Some(([&log.namespace, &log.pod, &log.container].map(String::as_str), log.is_previous))
    }

    /// The objects, if the API has answered.
    pub fn cluster(&self) -> Option<&Snapshot> {
        self.cluster.as_ref()
    }

    /// Every finding, neither grouped nor limited in number.
    pub fn findings(&self) -> &[Finding] {
        &self.ungrouped.findings
    }

    /// The report of `litek8s doctor`.
    pub fn report(&self) -> Report {
        self.ungrouped.clone().finish()
    }

    /// The report of `litek8s doctor -n NAMESPACE TARGET`.
    ///
    /// # Errors
    ///
    /// If the target names no object.
    pub fn follow(&self, namespace: &str, target: &str) -> anyhow::Result<Report> {
        let Some(cluster) = &self.cluster else { return Ok(self.report()) };
        chain::follow(self.ungrouped.clone(), cluster, namespace, Some(target))
    }
}
