//! The findings of `litek8s doctor` as lasting problems, for a caller that asks again and again: the leader, which
//! sends notifications about them.
//!
//! ```text
//! Watcher ─► doctor's checks ─► causes across areas ─► one Problem per key
//! ```

mod causes;
mod keys;

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use crate::inspect::Members;
use crate::inspect::objects::is_pod_ready;
use anyhow::anyhow;
use futures::future::BoxFuture;
use kube::Client;
use tokio::time::Instant;

use crate::events::set_relayed_words_apart;
use crate::evidence::{self, Evidence, Kinds};
use crate::report::namespace_of;
use crate::{Area, Finding, Inquiry, Mode, Report, Severity, Snapshot, judge, servers};
use causes::Causes;
use keys::Keys;

/// How long the evidence beside the snapshot is used: certificates, custom resources and ConfigMaps. While a problem is
/// younger than this, the evidence is read every time, so that outdated evidence cannot make a problem last.
const EVIDENCE_AGE: Duration = Duration::from_secs(300);

/// One root cause. Its strings may hold any text that users or nodes wrote.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Problem {
    /// Identifies the problem on every server for as long as it lasts, such as `nodes/Node a`,
    /// `runtime/Deployment shop/web` or `servers/Server a/SnapshotFailed`. It has no pod names, counts or times, and it
    /// stays the same when a node's or a workload's `reason` changes.
    pub key: String,
    /// [`Severity::Error`] or [`Severity::Warning`]. A failing workload is only a warning.
    pub severity: Severity,
    /// The part of the cluster.
    pub area: Area,
    /// One CamelCase word, such as `NodeDead` or `CrashLoopBackOff`.
    pub reason: String,
    /// What it is about, such as `Node a`. For a pod this is its workload, such as `Deployment shop/web`.
    pub object: String,
    /// The namespace of `object`, if it has one.
    pub namespace: Option<String>,
    /// What was observed. It has nothing that a container has printed.
    pub message: String,
    /// Continues the message with what a container has printed, which can have the values of Secrets.
    pub output: String,
    /// What to do; empty if the message says it.
    pub fix: String,
    /// What follows from it: first for the servers, then by severity. Some have a `cure` of their own.
    pub consequences: Vec<Finding>,
}

/// The result of one evaluation.
#[derive(Debug, Clone, Default)]
pub struct Problems {
    /// The root causes, ordered by key. No two have the same key.
    pub found: Vec<Problem>,
    /// The checks that could not run.
    pub unchecked: Vec<Finding>,
    /// The keys of the consequences.
    explained: BTreeSet<String>,
    /// The objects whose state is not known yet or any more, such as a dead node or a workload that is starting.
    unsettled: BTreeSet<String>,
    /// If some kinds of objects could not be listed: the objects of the others.
    listed: Option<BTreeSet<String>>,
}

impl Problems {
    /// Whether the problem with this key, which any earlier evaluation on any server has found, was seen to be over.
    ///
    /// A key can be missing from [`Self::found`] without having ended: its check could not run, it has become the
    /// consequence of another problem, its node is down, or its workload's new pods are still starting.
    pub fn has_ended(&self, key: &str) -> bool {
        let is_blind = |check: &Finding| {
            ["Forbidden", "RequestFailed"].contains(&check.reason.as_str()) && keys::is_in(key, check.area)
        };
        let is_unlisted = |listed: &BTreeSet<String>| {
            keys::of_other_kind(key).is_some_and(|object| !listed.contains(object))
        };
        !(self.found.iter().any(|problem| problem.key == key)
            || self.explained.contains(key)
            || self.unchecked.iter().any(is_blind)
            || self.unsettled.iter().any(|object| keys::is_about(key, object))
            || self.listed.as_ref().is_some_and(is_unlisted))
    }

    /// Whether the cluster was restored, and its owner has not confirmed that it is the live one.
    pub fn is_restore_unconfirmed(&self) -> bool {
        self.found.iter().any(|problem| problem.reason == "RestoreUnconfirmed")
    }

    fn of(cluster: &Snapshot, kinds: &Kinds, mut report: Report) -> Self {
        // A report shows this only in its table of backups.
        report.need(&cluster.backup_configs, Area::Runtime, "the backups");
        let (causes, keys) = (Causes::new(cluster), Keys::new(cluster, kinds));
        let findings = Vec::from_iter(
            report.findings.into_iter().map(|found| set_relayed_words_apart(causes.link(found))),
        );
        let mut problems = Self {
            unsettled: unsettled(cluster),
            listed: (!kinds.unread.is_empty())
                .then(|| kinds.objects.iter().map(|one| one.title.clone()).collect()),
            ..Self::default()
        };
        let mut roots = Finding::group(findings);
        roots.sort_by_key(|root| root.severity);
        let mut by_key = BTreeMap::<String, Problem>::new();
        for mut root in roots {
            if root.severity == Severity::Unchecked {
                problems.unchecked.push(root);
                continue;
            }
            let (key, effects) = (keys.key(&root), std::mem::take(&mut root.effects));
            problems.explained.extend(effects.iter().map(|effect| keys.key(effect)));
            if causes.is_starting(&root) {
                problems.explained.insert(key);
            } else if let Some(problem) = by_key.get_mut(&key) {
                problem.consequences.extend([root].into_iter().chain(effects));
            } else {
                by_key.insert(key.clone(), Problem::new(key, keys.object(&root), root, effects));
            }
        }
        problems.found = by_key.into_values().collect();
        for problem in &mut problems.found {
            problem.consequences.sort_by_key(|effect| (effect.area != Area::Servers, effect.severity));
        }
        problems
    }
}

impl Problem {
    fn new(key: String, object: String, root: Finding, consequences: Vec<Finding>) -> Self {
        let message =
            if object == root.object { root.message } else { format!("{}: {}", root.object, root.message) };
        let namespace =
            namespace_of(&object).filter(|name| litek8s_command::is_name(name)).map(str::to_owned);
        let (severity, area, reason, fix) = (root.severity, root.area, root.reason, root.cure);
        Self {
            key,
            severity,
            area,
            reason,
            object,
            namespace,
            message,
            output: root.output,
            fix,
            consequences,
        }
    }
}

fn unsettled(cluster: &Snapshot) -> BTreeSet<String> {
    let nodes = cluster.states.iter().filter(|node| cluster.states.failed(&node.name).is_some());
    let servers = cluster.members.iter().flatten().flat_map(Members::unreported);
    let pods =
        cluster.active_pods().filter(|pod| !is_pod_ready(pod) && pod.metadata.deletion_timestamp.is_none());
    nodes
        .map(|node| format!("Node {}", node.name))
        .chain(servers.map(|name| format!("Server {name}")))
        .chain(pods.map(|pod| keys::workload(cluster, pod)))
        .collect()
}

/// Evaluates the checks of `litek8s doctor --no-probes`. It only reads, and does nothing between two calls. The add-on's
/// CustomResourceDefinitions are not compared, because the leader installs them itself.
pub struct Watcher {
    client: Client,
    quotes_logs: bool,
    /// With the time at which it was read.
    evidence: Option<(Instant, Evidence)>,
    /// When each present problem was first found.
    since: BTreeMap<String, Instant>,
}

impl Watcher {
    /// The client must be allowed to list all kinds but Secrets, to get ConfigMaps and Secrets (only their existence is
    /// asked for), and to get `/version`, `/readyz` and `/v1-litek8s/servers/:members` and `:certificates`.
    pub fn new(client: Client) -> Self {
        Self { client, quotes_logs: false, evidence: None, since: BTreeMap::new() }
    }

    /// Sets whether the last lines of failing containers' logs are read, for [`Problem::output`]. By default they are not.
    pub fn quote_logs(&mut self, quotes_logs: bool) {
        self.quotes_logs = quotes_logs;
    }

    /// The problems that the cluster has now. It takes a bounded time.
    ///
    /// # Errors
    /// When the API does not answer, or the nodes or pods cannot be listed. Nothing is known then.
    pub async fn problems(&mut self) -> anyhow::Result<Problems> {
        self.evaluate().await
    }

    /// Boxed, so that it is compiled here and not in the caller's crate.
    fn evaluate(&mut self) -> BoxFuture<'_, anyhow::Result<Problems>> {
        Box::pin(async move {
            let cluster = Snapshot::read_objects(&self.client).await;
            let gap = cluster.nodes.complete().err().or_else(|| cluster.pods.complete().err());
            if let Some(failure) = gap.or_else(|| cluster.leases.complete().err()) {
                return Err(anyhow!("failed to list the cluster's objects: {failure}"));
            }
            let problems = match self.with_earlier_evidence(&cluster).await {
                Some(problems) => problems,
                None => {
                    let evidence = self.read_evidence(&cluster).await?;
                    let problems = self.judge(&cluster, &evidence).await;
                    self.evidence = Some((Instant::now(), evidence));
                    problems
                }
            };
            let since = |key: &String| self.since.get(key).copied().unwrap_or_else(Instant::now);
            self.since = problems.found.iter().map(|it| (it.key.clone(), since(&it.key))).collect();
            Ok(problems)
        })
    }

    /// `None` if the evidence has to be read again. A new problem is never reported on earlier evidence.
    async fn with_earlier_evidence(&mut self, cluster: &Snapshot) -> Option<Problems> {
        let is_young = |since: &Instant| since.elapsed() < EVIDENCE_AGE;
        let (read, mut evidence) =
            self.evidence.take().filter(|(read, _)| is_young(read) && !self.since.values().any(is_young))?;
        evidence.servers.read_health(&self.client).await;
        let problems = self.judge(cluster, &evidence).await;
        self.evidence = Some((read, evidence));
        problems.found.iter().all(|problem| self.since.contains_key(&problem.key)).then_some(problems)
    }

    async fn read_evidence(&self, cluster: &Snapshot) -> anyhow::Result<Evidence> {
        let client = &self.client;
        let version = servers::version(client).await.map_err(|finding| anyhow!(finding.message))?;
        let (servers, kinds, (config_maps, _)) = tokio::join!(
            servers::observe(client, version),
            Kinds::read(client, None),
            evidence::config_maps(client, cluster, None)
        );
        Ok(Evidence { servers, kinds, config_maps })
    }

    async fn judge(&self, cluster: &Snapshot, evidence: &Evidence) -> Problems {
        let inquiry = Inquiry { quotes_logs: self.quotes_logs, ..Inquiry::new(cluster, Mode::ReadOnly) };
        let report = judge(&self.client, cluster, evidence, inquiry).await;
        let mut problems = Problems::of(cluster, &evidence.kinds, report);
        problems.unsettled.extend(evidence.servers.unseen_certificates());
        problems
    }
}

#[cfg(test)]
mod tests;
