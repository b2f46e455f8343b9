//! Read-only diagnosis of a cluster. `litek8s doctor` observes and probes the cluster, and names the cause and the fix
//! of what is wrong. [`problems`] gives the same findings lasting keys, for notifications. [`inspect`] has the snapshot
//! that all diagnosis reads, and the commands that explain it: `litek8s tree`, `vip` and `policy explain`.
//!
//! ```text
//! Snapshot, evidence, the servers' health, the nodes' probes ─► one pure check per area ─► Report
//! ```
//!
//! What cannot be read is a finding of its own, so a report never claims more than was seen. The mesh and the VIPs are
//! judged by the controllers' own code, in [`crate::inspect`].

mod backups;
mod calls;
mod chain;
mod claims;
mod command;
mod conditions;
mod deletions;
mod diagnosis;
mod dns;
mod events;
mod evidence;
mod fences;
mod helm_hooks;
mod ineffective;
mod ingresses;
pub mod inspect;
mod inspections;
mod kernel;
mod latent;
mod local;
mod local_volumes;
mod log_references;
mod moved_servers;
mod network;
mod node_addresses;
mod nodes;
mod notifications;
mod outdated;
mod podless_services;
mod policies;
mod probes;
pub mod problems;
mod progress;
mod quorum;
mod recovery;
mod repeated_events;
mod report;
mod restore;
mod runtime;
mod schedules;
mod servers;
mod services;
mod shared_namespaces;
mod standbys;
mod storage;
mod stranded;
mod surge;
mod unattended;
mod webhooks;
mod workloads;

use std::time::Duration;

use futures::future::BoxFuture;
use kube::Client;

pub use crate::inspect::{Area, Finding, Severity};
use crate::inspect::{PublicPorts, Snapshot, VipDiagnosis};
pub use command::{Options, run};
pub use diagnosis::Diagnosis;
use diagnosis::Source;
use evidence::Evidence;
use progress::Progress;
pub use report::{AreaSummary, Report};
pub use storage::longhorn_lacks_root;

/// The time in which the Leases show whether a node that its peers have just lost is silent too.
const SETTLE_TIME: Duration = Duration::from_secs(5);

/// How far a diagnosis goes.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Mode {
    /// Reads objects, the servers' health and certificates, and the ends of failing programs' logs. No node probes.
    ReadOnly,
    /// Also has each node probe Services, DNS and its VIPs.
    Probe,
    /// Also connects from this machine to the TCP ports of all VIPs.
    Connect,
}

/// Diagnoses the cluster. It takes a bounded time, and an API that does not answer is a finding.
pub fn diagnose(client: Client, mode: Mode) -> BoxFuture<'static, Report> {
    Box::pin(async move {
        examine(client, mode, Source::default(), None, &mut None, &Progress::default()).await.0.finish()
    })
}

/// Reads the objects and has the nodes probe. A node that has just failed looks like a closed port or a broken agent,
/// so after such signs the objects are read again.
async fn observe(
    client: &Client,
    mode: Mode,
    source: &Source,
    earlier: Option<Vec<probes::Answer>>,
    progress: &Progress,
) -> (Snapshot, Vec<probes::Answer>) {
    let read = || source.read(client);
    let cluster = progress.during("the cluster's objects", None, read()).await;
    let settled = tokio::time::Instant::now() + SETTLE_TIME;
    let answers = match earlier {
        None if mode >= Mode::Probe => {
            progress.during("the nodes' probes", Some(&cluster), probes::ask_all(client, &cluster)).await
        }
        earlier => earlier.unwrap_or_default(),
    };
    if cluster.mesh.unreachable.is_empty() && !answers.iter().any(probes::is_unanswered) {
        return (cluster, answers);
    }
    progress.during("a node that may have failed", Some(&cluster), tokio::time::sleep_until(settled)).await;
    (read().await, answers)
}

/// The findings before they are grouped, and the snapshot if the API answers. What may not be listed everywhere is
/// listed in `namespace`. The nodes probe only if `probed` is `None`, and it gets their answers.
async fn examine(
    client: Client,
    mode: Mode,
    source: Source,
    namespace: Option<&str>,
    probed: &mut Option<Vec<probes::Answer>>,
    progress: &Progress,
) -> (Report, Option<Snapshot>) {
    let mut report = Report::default();
    let version = match progress.during("the API server", None, servers::version(&client)).await {
        Ok(version) => version,
        Err(finding) => {
            report.add(*finding);
            return (report, None);
        }
    };
    let observations = async {
        tokio::join!(
            servers::observe(&client, version.clone()),
            observe(&client, mode, &source, probed.take(), progress),
            evidence::Kinds::read(&client, namespace)
        )
    };
    let (servers, (mut cluster, answers), kinds) = tokio::select! {
        observations = observations => observations,
        report = quorum::lost(&client, &version, progress) => return (report, None),
    };
    *probed = Some(answers.clone());
    let inquiry = Inquiry { namespace, answers, ..Inquiry::new(&cluster, mode) };
    if let Some(namespace) = namespace {
        cluster.relist_in(&client, namespace).await;
    }
    let judged = Box::pin(async {
        let (config_maps, gap) = evidence::config_maps(&client, &cluster, namespace).await;
        let mut report = judge(&client, &cluster, &Evidence { servers, kinds, config_maps }, inquiry).await;
        report.findings.extend(gap.into_iter().chain(std::mem::take(&mut report.missing_evidence)));
        report
    });
    let mut report = progress.during("logs and details about pods", Some(&cluster), judged).await;
    report.public = namespace.is_none().then(|| PublicPorts::of(&cluster));
    (report, Some(cluster))
}

/// What one diagnosis asks for.
struct Inquiry<'a> {
    mode: Mode,
    namespace: Option<&'a str>,
    /// The results of the nodes' probes.
    answers: Vec<probes::Answer>,
    /// Whether the Services and EndpointSlices of all namespaces are known.
    knows_services: bool,
    quotes_logs: bool,
}

impl Inquiry<'_> {
    fn new(cluster: &Snapshot, mode: Mode) -> Self {
        let knows_services = cluster.services.complete().is_ok() && cluster.slices.complete().is_ok();
        Self { mode, namespace: None, answers: Vec::new(), knows_services, quotes_logs: true }
    }
}

/// Runs all checks, and reads the logs and drops that they need.
async fn judge(client: &Client, cluster: &Snapshot, evidence: &Evidence, inquiry: Inquiry<'_>) -> Report {
    let Inquiry { mode, namespace, answers, knows_services, quotes_logs } = inquiry;
    let Evidence { servers, kinds, config_maps } = evidence;
    let probed = Vec::from_iter(answers.iter().flat_map(|(_, answer)| answer.iter().flatten()));
    let mut report = Report::default();
    let (inspections, networks) = tokio::join!(
        evidence::facts::read(client, cluster, namespace, &probed),
        evidence::networks::read(client, cluster, &answers, mode)
    );
    report.inspections = inspections;
    servers::check(servers, cluster, &mut report);
    nodes::check(cluster, &mut report);
    node_addresses::check(cluster, &mut report);
    moved_servers::check(cluster, &mut report);
    runtime::check(cluster, &mut report);
    workloads::check(cluster, &mut report);
    helm_hooks::check(cluster, &mut report);
    surge::check(cluster, &mut report);
    schedules::check(cluster, &mut report);
    let failing = report.failing();
    let quote_logs = async {
        if quotes_logs {
            evidence::logs::quote(client, &mut report).await;
        }
    };
    let (drops, (errors, unread_logs), ()) = tokio::join!(
        evidence::drops(client, cluster),
        evidence::errors::read(client, cluster, namespace, &failing),
        quote_logs
    );
    errors.into_iter().for_each(|problem| report.add_problem(problem));
    report.chain_only.extend(unread_logs);
    let drops = drops.unwrap_or_else(|failure| {
        report.chain_only.push(evidence::gap(
            &failure,
            Area::Services,
            "the packets that policies have dropped",
        ));
        Default::default()
    });
    let bindings = match log_references::needs_bindings(cluster, &report) {
        true => evidence::bindings::read(client).await,
        false => None,
    };
    log_references::check(cluster, bindings.as_deref(), &mut report);
    claims::check(cluster, &mut report);
    local_volumes::check(cluster, &mut report);
    claims::size::check(cluster, &mut report);
    standbys::check(cluster, &mut report);
    storage::check(cluster, &mut report);
    network::check_mesh(cluster, &networks, &mut report);
    services::check(cluster, &mut report);
    podless_services::check(cluster, &mut report);
    policies::check(cluster, &mut report);
    dns::check(cluster, &mut report);
    network::check_vips(VipDiagnosis::new(cluster), cluster, &mut report);
    probes::run(cluster, answers, &networks, mode, &mut report).await;
    kernel::check(cluster, &mut report);
    calls::check(cluster, config_maps, &drops, knows_services, &mut report);
    ingresses::check(cluster, &mut report);
    fences::check(cluster, &mut report);
    let (role_bindings, gap) = evidence::bindings::role_bindings(client).await;
    shared_namespaces::check(cluster, &role_bindings, &mut report);
    report.missing_evidence.extend(gap);
    backups::check(cluster, &mut report);
    recovery::check(cluster, &mut report);
    notifications::check(cluster, &mut report);
    if knows_services {
        webhooks::check(cluster, kinds, &mut report);
    }
    conditions::check(kinds, cluster.now, &mut report);
    deletions::check(cluster, kinds, &mut report);
    repeated_events::check(cluster, kinds, &mut report);
    ineffective::check(cluster, &mut report);
    unattended::check(cluster, kinds, &mut report);
    outdated::check(cluster, namespace, &mut report);
    latent::check(cluster, kinds, &mut report);
    report
}

#[cfg(test)]
mod fixture {
    use crate::inspect::{Listed, NodeStates};
    use serde::de::DeserializeOwned;
    use serde_json::{Value, json};

    use super::*;

    pub(crate) fn all<K: Clone + DeserializeOwned + kube::Resource>(objects: Value) -> Listed<K> {
        serde_json::from_value::<Vec<K>>(objects).unwrap().into()
    }

    /// A cluster with only these nodes, each with these conditions as type, status and reason.
    pub(crate) fn cluster(nodes: &[(&str, &[[&str; 3]])]) -> Snapshot {
        let node = |(name, conditions): &(&str, &[[&str; 3]])| {
            let condition = |[kind, status, reason]: &[&str; 3]| json!({"type": kind, "status": status, "reason": reason});
            let conditions: Vec<Value> = conditions.iter().map(condition).collect();
            json!({"metadata": {"name": name}, "status": {"conditions": conditions}})
        };
        let mut cluster = Snapshot::default();
        cluster.nodes = all(nodes.iter().map(node).collect());
        cluster.states = NodeStates::without_leases(&cluster.nodes[..]);
        cluster.now = "2026-01-01T01:00:00Z".parse().unwrap();
        cluster
    }

    /// Severity, object and reason of what a check finds.
    pub(crate) fn found(check: impl FnOnce(&mut Report)) -> Vec<String> {
        let mut report = Report::default();
        check(&mut report);
        report.findings.iter().map(|one| format!("{} {}: {}", one.severity, one.object, one.reason)).collect()
    }
}
