//! One reading of a cluster, for a view that asks many questions of it.

use std::time::Duration;

use futures::future::BoxFuture;
use kube::Client;
use tokio::time::Instant;

use crate::probes::Answer;
use crate::progress::Progress;
use crate::{Finding, Mode, Report, Snapshot, chain, examine};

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
        Box::pin(Self::read_with(client, mode, None))
    }

    /// Reads and checks the cluster again. The nodes probe again only if this diagnosis' probes are older than `max_age`.
    pub fn again(&self, client: Client, mode: Mode, max_age: Duration) -> BoxFuture<'static, Self> {
        Box::pin(Self::read_with(client, mode, self.probed.clone().filter(|(_, at)| at.elapsed() < max_age)))
    }

    async fn read_with(client: Client, mode: Mode, earlier: Option<(Vec<Answer>, Instant)>) -> Self {
        let (mut answers, at) = earlier.unzip();
        let (ungrouped, cluster) =
            examine(client, mode, None, None, &mut answers, &Progress::default()).await;
        Self { ungrouped, cluster, probed: answers.map(|answers| (answers, at.unwrap_or_else(Instant::now))) }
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
