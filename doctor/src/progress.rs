//! Shows what a slow diagnosis has found so far, and what it is waiting for. The report itself follows at the end.

use std::collections::BTreeSet;
use std::pin::pin;
use std::sync::{Mutex, PoisonError};
use std::time::Duration;

use crate::inspect::printable;
use litek8s_daemon::errln;
use tokio::time::{Instant, timeout_at};

use crate::{Finding, Report, Severity, Snapshot, chain, claims, dns, nodes, runtime, services, workloads};

/// A diagnosis that ends within this time prints only its report.
const QUIET_TIME: Duration = Duration::from_secs(1);
/// A step that ends within this time is not announced.
const STEP_TIME: Duration = Duration::from_millis(250);
/// The most findings that are shown before the report.
const MAX_SHOWN: usize = 20;

/// Writes to standard error. The default one writes nothing.
#[derive(Default)]
pub(crate) struct Progress {
    quiet_until: Option<Instant>,
    /// The namespace and the target, if only they are checked.
    subject: Option<(String, Option<String>)>,
    /// The object and the reason of each finding that was shown.
    shown: Mutex<BTreeSet<(String, String)>>,
}

impl Progress {
    pub(crate) fn start(subject: Option<(String, Option<String>)>) -> Self {
        Self { quiet_until: Some(Instant::now() + QUIET_TIME), subject, shown: Mutex::default() }
    }

    /// Runs a step. If it is slow, shows what the objects of `cluster` already prove, and what the step waits for.
    pub(crate) async fn during<T>(
        &self,
        awaited: &str,
        cluster: Option<&Snapshot>,
        step: impl Future<Output = T>,
    ) -> T {
        let Some(quiet_until) = self.quiet_until else { return step.await };
        let mut step = pin!(step);
        if let Ok(result) = timeout_at(quiet_until.max(Instant::now() + STEP_TIME), &mut step).await {
            return result;
        }
        self.show(cluster.map(|cluster| self.found_in(cluster)).unwrap_or_default());
        errln!("waiting for {awaited}");
        step.await
    }

    /// Shows each finding once. Its fix is left to the report, because a later step may find a better one.
    pub(crate) fn show(&self, findings: Vec<Finding>) {
        let mut shown = self.shown.lock().unwrap_or_else(PoisonError::into_inner);
        for Finding { severity, object, reason, message, .. } in findings {
            if self.quiet_until.is_some()
                && severity != Severity::Unchecked
                && shown.len() < MAX_SHOWN
                && shown.insert((object.clone(), reason.clone()))
            {
                errln!("found so far: {}", printable(&format!("{object}: {reason}: {message}")));
            }
        }
    }

    /// The mesh and the VIPs are left out, because a node that has just failed makes them look broken.
    fn found_in(&self, cluster: &Snapshot) -> Vec<Finding> {
        let mut report = Report::default();
        report.findings.extend(cluster.members.iter().flatten().flat_map(|members| members.findings()));
        for check in
            [nodes::check, runtime::check, workloads::check, claims::check, services::check, dns::check]
        {
            check(cluster, &mut report);
        }
        match &self.subject {
            Some((namespace, target)) => {
                chain::follow(report, cluster, namespace, target.as_deref()).unwrap_or_default().findings
            }
            None => report.finish().findings,
        }
    }
}
