//! The kernel features that nodes lack, as their agents have probed them. Pure.

use std::collections::BTreeMap;

use crate::inspect::objects::{node_condition, title};
use kube::ResourceExt;
use litek8s_crds::names::CONDITION_KERNEL_FEATURE_MISSING;

use crate::nodes::of_condition;
use crate::{Area, Report, Severity, Snapshot};

pub(crate) const REASON: &str = "KernelFeatureMissing";
pub(crate) const FIX: &str = "if modprobe does not find a module, install the kernel's extra modules \
     (linux-modules-extra on Ubuntu). The node accepts pods again once its kernel has the feature";
/// The findings about a node that a missing feature explains. Their own fixes blame a firewall.
const EFFECTS: [&str; 5] =
    ["ClusterIPFails", "ClusterDNSFails", "ForwardedDNSFails", "NoWireGuard", "RuntimeUnavailable"];

/// Runs after the checks of the runtime, the mesh and the probes, whose findings it explains.
pub(crate) fn check(cluster: &Snapshot, report: &mut Report) {
    let mut optional = BTreeMap::<&str, Vec<String>>::new();
    for node in cluster.ready_nodes() {
        let Some(condition) = node_condition(node, CONDITION_KERNEL_FEATURE_MISSING) else { continue };
        if condition.status == "True" {
            let object = title(node);
            for found in &mut report.findings {
                // Such a node does not take up a LoadBalancer Service, so nothing seems to be responsible for it.
                let is_unserved = found.reason == "NotAsked";
                if is_unserved || found.object == object && EFFECTS.contains(&found.reason.as_str()) {
                    *found = found.clone().following([object.clone()]);
                }
            }
            // The first finding about an object stands for it.
            report
                .findings
                .insert(0, of_condition(Severity::Error, Area::Nodes, node, condition).with_cure(FIX));
        } else if condition.reason.as_deref() == Some("OptionalFeatureMissing") {
            optional
                .entry(condition.message.as_deref().unwrap_or_default())
                .or_default()
                .push(node.name_any());
        }
    }
    // These are no findings, because the cluster may never use the functions that need them.
    for (message, nodes) in optional {
        let place = if let [node] = &nodes[..] { node.clone() } else { format!("{} nodes", nodes.len()) };
        report.summarize(Area::Nodes, format!("on {place}, {message}"));
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::Finding;
    use crate::fixture::cluster;

    #[test]
    fn a_missing_feature_explains_failed_probes_and_an_optional_one_is_no_finding() {
        let ready = ["Ready", "True", "AgentReady"];
        let cluster = cluster(&[
            ("a", &[ready, [CONDITION_KERNEL_FEATURE_MISSING, "True", REASON]]),
            ("b", &[ready, [CONDITION_KERNEL_FEATURE_MISSING, "False", "OptionalFeatureMissing"]]),
            ("c", &[ready, [CONDITION_KERNEL_FEATURE_MISSING, "Unknown", "ProbeFailed"]]),
        ]);
        let mut report = Report::default();
        for (object, reason) in [
            ("Node a", "ClusterIPFails"),
            ("Node a", "ClockSkew"),
            ("Node b", "ClusterIPFails"),
            ("Service n/web", "NotAsked"),
        ] {
            report.add(Finding::new(Severity::Error, Area::Services, object, reason, ""));
        }
        check(&cluster, &mut report);
        assert!(report.areas[0].summary.starts_with("on b, "));
        let grouped = Finding::group(report.findings);
        let causes =
            Vec::from_iter(grouped.iter().map(|found| format!("{}: {}", found.object, found.reason)));
        assert_eq!(causes, ["Node a: KernelFeatureMissing", "Node a: ClockSkew", "Node b: ClusterIPFails"]);
    }
}
