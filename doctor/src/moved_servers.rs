//! Nodes that fell silent when the servers' addresses changed. The fault is then not theirs. Pure.
//!
//! # Reasons: doctor: servers
//!
//! - `ServerAddressChanged`: A server has another address than before.

use crate::inspect::NodeState;
use jiff::{SignedDuration, Timestamp};
use k8s_openapi::api::coordination::v1::Lease;
use kube::ResourceExt;

use crate::{Area, Finding, Report, Severity, Snapshot};

const SERVER_LEASE_PREFIX: &str = "litek8s-apiserver-";
/// How far a node's last heartbeat may be from a server's last renewal at its previous address.
const SAME_TIME: SignedDuration = SignedDuration::from_secs(90);

/// The last change of a server's address.
struct Move<'a> {
    server: &'a str,
    from: &'a str,
    to: &'a str,
    at: Timestamp,
}

fn server_of(lease: &Lease) -> Option<&str> {
    let name = lease.metadata.name.as_deref()?.strip_prefix(SERVER_LEASE_PREFIX);
    name.filter(|_| lease.metadata.namespace.as_deref() == Some("kube-system"))
}

fn move_of(lease: &Lease) -> Option<Move<'_>> {
    let annotation = |name: &str| lease.annotations().get(name).map(String::as_str);
    Some(Move {
        server: server_of(lease)?,
        from: annotation("litek8s.dev/previous-api-address")?,
        to: annotation("litek8s.dev/api-address")?,
        at: annotation("litek8s.dev/previous-api-address-until")?.parse().ok()?,
    })
}

fn last_heartbeat(cluster: &Snapshot, node: &str) -> Option<Timestamp> {
    let mut leases = cluster.leases.iter().filter(|lease| lease.metadata.name.as_deref() == Some(node));
    let lease = leases.find(|lease| lease.metadata.namespace.as_deref() == Some("kube-node-lease"))?;
    Some(lease.spec.as_ref()?.renew_time.as_ref()?.0)
}

/// Makes the findings about such nodes, which `report` has already, effects of one about the servers.
pub(crate) fn check(cluster: &Snapshot, report: &mut Report) {
    let servers = cluster.leases.iter().filter(|lease| server_of(lease).is_some());
    // Agents would have switched to a server that has kept its address.
    let Some(moves) = servers.map(move_of).collect::<Option<Vec<_>>>() else { return };
    let Some(Move { server, from, to, at }) = moves.into_iter().max_by_key(|one| one.at) else { return };
    let is_silent = |state| !matches!(state, NodeState::Ready | NodeState::NotReady | NodeState::Dead);
    let fell_silent_then = |node: &&str| {
        last_heartbeat(cluster, node).is_some_and(|last| last.duration_since(at).abs() <= SAME_TIME)
    };
    let silent = cluster.states.iter().filter(|node| is_silent(node.state));
    let nodes: Vec<&str> = silent.map(|node| node.name.as_str()).filter(fell_silent_then).collect();
    if nodes.is_empty() {
        return;
    }
    let object = format!("the address of server {server}");
    for finding in &mut report.findings {
        let names = finding.object.strip_prefix("Node ").or_else(|| finding.object.strip_prefix("Nodes "));
        if names.is_some_and(|names| names.split(", ").all(|name| nodes.contains(&name))) {
            *finding = finding.clone().following([object.clone()]);
        }
    }
    let message = format!(
        "it has changed from {from} to {to}, and nothing has been heard from {} since",
        nodes.join(", ")
    );
    let cure = format!(
        "give the server its previous address back, and make that a static address or a DHCP reservation; or restart \
         the agents of those nodes with `--server https://{to}`. Also check that those machines are running"
    );
    report.add(
        Finding::new(Severity::Error, Area::Servers, object, "ServerAddressChanged", message).with_cure(cure),
    );
}

#[cfg(test)]
mod tests {
    use crate::inspect::NodeStates;
    use serde_json::{Value, json};

    use super::*;
    use crate::fixture::{all, cluster};

    /// The root causes in a cluster with these servers, whose node has been silent since `heard`.
    fn causes(servers: &[Value], heard: &str) -> Vec<String> {
        let mut cluster = cluster(&[("n", &[["Ready", "Unknown", "NodeStatusUnknown"]])]);
        let node =
            json!({"metadata": {"namespace": "kube-node-lease", "name": "n"}, "spec": {"renewTime": heard}});
        cluster.leases = all(servers.iter().cloned().chain([node]).collect());
        cluster.states = NodeStates::new(&cluster.nodes[..], &cluster.leases[..], cluster.now);
        let mut report = Report::default();
        crate::nodes::check(&cluster, &mut report);
        check(&cluster, &mut report);
        Finding::group(report.findings).into_iter().map(|finding| finding.object).collect()
    }

    #[test]
    fn a_node_is_not_blamed_if_it_fell_silent_when_all_servers_moved() {
        let moved = json!({"metadata": {"namespace": "kube-system", "name": "litek8s-apiserver-a", "annotations": {
            "litek8s.dev/api-address": "192.0.2.51:6443",
            "litek8s.dev/previous-api-address": "192.0.2.1:6443",
            "litek8s.dev/previous-api-address-until": "2026-01-01T00:30:00Z",
        }}});
        let stayed = json!({"metadata": {"namespace": "kube-system", "name": "litek8s-apiserver-b"}});
        let (then, only) = ("2026-01-01T00:29:50.000000Z", [moved.clone()]);
        assert_eq!(causes(&only, then), ["the address of server a"]);
        assert_eq!(causes(&only, "2026-01-01T00:10:00.000000Z"), ["Node n"]);
        assert_eq!(causes(&only, "2026-01-01T00:50:00.000000Z"), ["Node n"]);
        assert_eq!(causes(&[moved, stayed], then), ["Node n"]);
    }
}
