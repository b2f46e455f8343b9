//! Observes and probes a cluster, and names the cause and the cure of what is wrong. It never writes.
//!
//! ```text
//! api (lists, health, the nodes' probes) ─► one pure check per area ─► Report
//! ```
//!
//! What cannot be read is a finding of its own, so a report never claims more than was seen. The mesh and the VIPs are
//! judged by the controllers' own code, in [`litek8s_controllers::inspect`].

mod api;
mod cluster;
mod command;
mod dns;
mod local;
mod network;
mod nodes;
mod probes;
mod report;
mod runtime;
mod servers;
mod services;
mod storage;
mod stranded;

use std::time::Duration;

use futures::future::BoxFuture;
use kube::Client;

use cluster::{Cluster, Nodes};
pub use command::{Options, run};
pub use litek8s_controllers::inspect::{Area, Finding, Severity};
pub use report::{AreaSummary, Report};

/// The time in which the Leases show whether a node that its peers have just lost is silent too.
const SETTLE_TIME: Duration = Duration::from_secs(5);

/// How far a diagnosis goes.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
#[non_exhaustive]
pub enum Mode {
    /// Reads objects and the servers' health, and causes no probe.
    ReadOnly,
    /// Also has the servers check their certificates, and each node probe Services, DNS and its VIPs.
    Probe,
    /// Also connects from this machine to the TCP ports of all VIPs.
    Connect,
}

/// Diagnoses the cluster. It takes a bounded time, and an API that does not answer is a finding.
pub fn diagnose(client: Client, mode: Mode) -> BoxFuture<'static, Report> {
    Box::pin(examine(client, mode, None))
}

/// Reads the objects and has the nodes probe. A node that has just failed looks like a closed port or a broken agent,
/// so after such signs the objects are read again.
async fn observe(client: &Client, mode: Mode) -> (Cluster, Vec<probes::Answer>) {
    let cluster = Cluster::read(client).await;
    let settled = tokio::time::Instant::now() + SETTLE_TIME;
    let answers = if mode >= Mode::Probe { probes::ask_all(client, &cluster).await } else { Vec::new() };
    if cluster.mesh.unreachable.is_empty() && !answers.iter().any(probes::is_unanswered) {
        return (cluster, answers);
    }
    tokio::time::sleep_until(settled).await;
    (Cluster::read(client).await, answers)
}

async fn examine(client: Client, mode: Mode, agent_namespace: Option<String>) -> Report {
    let mut report = Report::default();
    let version = match servers::version(&client).await {
        Ok(version) => version,
        Err(finding) => {
            report.add(*finding);
            return report.finish();
        }
    };
    let (servers, storage, (cluster, answers)) = tokio::join!(
        servers::observe(&client, version, mode),
        storage::observe(&client),
        observe(&client, mode)
    );
    let vips = network::observe_vips(client.clone(), agent_namespace).await;
    servers::check(&servers, &mut report);
    nodes::check(&cluster, &mut report);
    runtime::check(&cluster, &mut report);
    storage::check(&storage, &cluster, &mut report);
    network::check_mesh(&cluster, &mut report);
    services::check(&cluster, &mut report);
    dns::check(&cluster, &mut report);
    network::check_vips(vips, &cluster, servers.is_litek8s(), &mut report);
    probes::run(&client, &cluster, answers, mode, &mut report).await;
    report.finish()
}

#[cfg(test)]
mod fixture {
    use std::sync::Arc;

    use k8s_openapi::api::core::v1::Node;
    use litek8s_controllers::inspect::{MeshDiagnosis, NodeStates};
    use serde::de::DeserializeOwned;
    use serde_json::{Value, json};

    use super::*;
    use crate::api::Listed;

    pub(crate) fn all<K: DeserializeOwned>(objects: Value) -> Listed<K> {
        Ok(serde_json::from_value(objects).unwrap())
    }

    /// A cluster with only these nodes, each with these conditions as type, status and reason.
    pub(crate) fn cluster(nodes: &[(&str, &[[&str; 3]])]) -> Cluster {
        let node = |(name, conditions): &(&str, &[[&str; 3]])| {
            let condition = |[kind, status, reason]: &[&str; 3]| json!({"type": kind, "status": status, "reason": reason});
            let conditions: Vec<Value> = conditions.iter().map(condition).collect();
            let node = json!({"metadata": {"name": name}, "status": {"conditions": conditions}});
            Arc::new(serde_json::from_value::<Node>(node).unwrap())
        };
        let nodes: Vec<Arc<Node>> = nodes.iter().map(node).collect();
        Cluster {
            states: NodeStates::without_leases(&nodes),
            mesh: MeshDiagnosis::default(),
            nodes: Ok(nodes),
            volumes: Ok(Vec::new()),
            pods: Ok(Vec::new()),
            services: Ok(Vec::new()),
            slices: Ok(Vec::new()),
            leases: Ok(Vec::new()),
            now: "2026-01-01T01:00:00Z".parse().unwrap(),
        }
    }

    /// Severity, object and reason of what a check finds.
    pub(crate) fn found(check: impl FnOnce(&mut Report)) -> Vec<String> {
        let mut report = Report::default();
        check(&mut report);
        report.findings.iter().map(|one| format!("{} {}: {}", one.severity, one.object, one.reason)).collect()
    }
}
