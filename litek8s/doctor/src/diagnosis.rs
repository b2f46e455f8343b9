//! One reading of a cluster, for a view that asks many questions of it.

use futures::future::BoxFuture;
use kube::Client;

use crate::{Finding, Mode, Report, Snapshot, chain, examine};

/// A cluster's objects with everything that was found about them.
#[derive(Debug)]
pub struct Diagnosis {
    ungrouped: Report,
    cluster: Option<Snapshot>,
}

impl Diagnosis {
    /// Reads and checks the cluster as [`diagnose`](crate::diagnose) does.
    pub fn read(client: Client, mode: Mode) -> BoxFuture<'static, Self> {
        Box::pin(async move {
            let (ungrouped, cluster) = examine(client, mode, None, None).await;
            Self { ungrouped, cluster }
        })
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
