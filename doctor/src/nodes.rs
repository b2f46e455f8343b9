//! The nodes: their states, pressure and clocks. Pure.
//!
//! # Reasons: doctor: nodes
//!
//! - `NoNodes`: The cluster has no nodes.
//! - `MemoryPressure`, `DiskPressure`: The node is evicting pods for lack of memory or disk space.
//! - `OutOfService`: The node is ready again, but its out-of-service taint keeps pods off it.
//! - `ClockSkew`: The node's clock is ahead of yours.

use std::collections::BTreeMap;

use crate::inspect::NodeState;
use crate::inspect::objects::node_condition;
use jiff::SignedDuration;
use k8s_openapi::api::core::v1::{Node, NodeCondition};
use kube::ResourceExt;
use litek8s_protocol::local_path::inventory::VOLUME_PRESSURE;

use crate::{Area, Finding, Report, Severity, Snapshot};

/// The conditions of a node that is short of something, each with its cure.
const PRESSURES: [(&str, &str); 4] = [
    (
        "MemoryPressure",
        "the node is evicting pods; give them memory limits, or move some to other nodes (`kubectl top \
         pods -A` shows their usage)",
    ),
    ("DiskPressure", "the node is evicting pods; free space on the disk that holds its images and logs"),
    (
        VOLUME_PRESSURE,
        "move a volume to another node with `litek8s volume move`, enlarge the disk, or delete files \
         that you do not need",
    ),
    ("PIDPressure", "the node is evicting pods; find the pod that starts too many processes"),
];
const OUT_OF_SERVICE: &str = "node.kubernetes.io/out-of-service";
/// How far a node's clock may be ahead of this machine's.
const MAX_SKEW: SignedDuration = SignedDuration::from_secs(30);

pub(crate) fn is_out_of_service(node: &Node) -> bool {
    node.spec.iter().flat_map(|spec| spec.taints.iter().flatten()).any(|taint| taint.key == OUT_OF_SERVICE)
}

/// The condition of a node whose disk is read-only, returns errors or hangs.
pub(crate) fn disk_failure(node: &Node) -> Option<&NodeCondition> {
    node_condition(node, "litek8s.dev/DiskFailure").filter(|found| found.status == "True")
}

/// A repair may destroy what can still be read, so the copy comes first.
fn disk_fix(failure: &NodeCondition) -> &'static str {
    if failure.reason.as_deref() == Some("DiskHung") {
        "if a backup or snapshot has frozen the file system, wait; otherwise read `dmesg` on the node, \
         and check the disk's cable and power. The node accepts pods again when the disk responds"
    } else {
        "read `dmesg` on the node, and first copy whatever is still readable from its volumes to another \
         machine. Then check the disk's cable and power, and run fsck while the disk is unmounted, or \
         replace it. The node accepts pods again when it can write"
    }
}

/// A finding with the reason and the message of a node's condition.
pub(crate) fn of_condition(
    severity: Severity,
    area: Area,
    node: &Node,
    condition: &NodeCondition,
) -> Finding {
    let reason = condition.reason.as_deref().unwrap_or(&condition.type_);
    let message = condition.message.as_deref().unwrap_or_default();
    Finding::new(severity, area, format!("Node {}", node.name_any()), reason, message)
}

pub(crate) fn check(cluster: &Snapshot, report: &mut Report) {
    let Some(nodes) = report.need(&cluster.nodes, Area::Nodes, "nodes") else { return };
    let mut counts: BTreeMap<NodeState, usize> = BTreeMap::new();
    cluster.states.iter().for_each(|node| *counts.entry(node.state).or_default() += 1);
    let ready = counts.remove(&NodeState::Ready).unwrap_or(0);
    report.summarize(Area::Nodes, format!("{ready} of {} ready", nodes.len()));
    counts.iter().for_each(|(state, count)| report.summarize(Area::Nodes, format!("{count} {state}")));
    let cordoned =
        nodes.iter().filter(|node| node.spec.as_ref().is_some_and(|spec| spec.unschedulable == Some(true)));
    if let count @ 1.. = cordoned.count() {
        report.summarize(Area::Nodes, format!("{count} cordoned"));
    }
    if nodes.is_empty() {
        let finding =
            Finding::new(Severity::Warning, Area::Nodes, "the cluster", "NoNodes", "no node has joined");
        report.add(
            finding.with_cure("start an agent; if one is already running, its log says why it cannot join"),
        );
    }
    for node in cluster.ready_nodes() {
        if let Some(failure) = disk_failure(node) {
            report
                .add(of_condition(Severity::Error, Area::Nodes, node, failure).with_cure(disk_fix(failure)));
        }
        if is_out_of_service(node) {
            let (name, message) = (
                node.name_any(),
                "the node is ready again, but its out-of-service taint still keeps pods off it",
            );
            let finding =
                Finding::new(Severity::Warning, Area::Nodes, format!("Node {name}"), "OutOfService", message);
            report.add(
                finding.with_cure(format!(
                    "remove the taint with `kubectl taint node {name} {OUT_OF_SERVICE}-`"
                )),
            );
        }
        for (kind, cure) in PRESSURES {
            if let Some(pressure) = node_condition(node, kind).filter(|found| found.status == "True") {
                report.add(of_condition(Severity::Error, Area::Nodes, node, pressure).with_cure(cure));
            }
        }
    }
    report.findings.extend(cluster.states.findings_with(|node| crate::restore::node_fix(cluster, node)));
    check_clocks(cluster, report);
}

/// A Lease that was renewed in the future shows a clock that is ahead. One that is behind looks like a silent node.
fn check_clocks(cluster: &Snapshot, report: &mut Report) {
    let Some(leases) = report.need(&cluster.leases, Area::Nodes, "the nodes' clocks") else { return };
    for lease in leases.iter().filter(|lease| lease.metadata.namespace.as_deref() == Some("kube-node-lease"))
    {
        let renewed = lease.spec.as_ref().and_then(|spec| spec.renew_time.as_ref());
        if let Some(ahead) =
            renewed.map(|time| time.0.duration_since(cluster.now)).filter(|ahead| *ahead > MAX_SKEW)
        {
            let message =
                format!("the node's clock is at least {} s ahead of this machine's", ahead.as_secs());
            let object = format!("Node {}", lease.name_any());
            let finding = Finding::new(Severity::Warning, Area::Nodes, object, "ClockSkew", message);
            report.add(finding.with_cure(
                "synchronize both clocks with NTP (see `timedatectl`), because certificates and \
                     tokens depend on the time",
            ));
        }
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;
    use crate::fixture::{all, cluster, found};

    #[test]
    fn nodes_that_are_not_ready_short_of_something_or_ahead_are_found() {
        let (ready, full) =
            (["Ready", "True", "AgentReady"], ["DiskPressure", "True", "KubeletHasDiskPressure"]);
        let mut cluster = cluster(&[
            ("a", &[ready]),
            ("b", &[ready, full]),
            ("c", &[["Ready", "Unknown", "R"], full]),
            ("d", &[]),
        ]);
        let lease = |name, time| json!({"metadata": {"namespace": "kube-node-lease", "name": name}, "spec": {"renewTime": time}});
        cluster.leases = all(json!([
            lease("a", "2026-01-01T01:05:00.000000Z"),
            lease("b", "2026-01-01T01:00:01.000000Z")
        ]));
        let expected = [
            "error Node b: KubeletHasDiskPressure",
            "error Node c: NotReady",
            "error Node d: NotReady",
            "warning Node a: ClockSkew",
        ];
        assert_eq!(found(|report| check(&cluster, report)), expected);
    }
}
