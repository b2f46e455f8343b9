//! What a policy's status says. It claims only what nodes have acknowledged. Pure.
//!
//! # Reasons: Network policies
//!
//! - `InForce`: Every node with a selected pod has loaded the policy.
//! - `NoPods`: The policy selects no pods.
//! - `Pending`: Some nodes have not loaded the policy yet.
//! - `Audit`: The policy is in audit mode, and drops nothing.
//! - `FailedOnNodes`: A node could not load its rules, and keeps the previous ones.
//! - `Disabled`: The servers run with `--disable-network-policy`.

use litek8s_policy_compiler::PolicyStatus;

use crate::runtime::{Verdict, few};

/// The longest message, in bytes. Problems quote what a user wrote, and an Event holds 1024.
const MAX_MESSAGE: usize = 1000;

/// The state of one policy.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct PolicyReport {
    /// The condition `Enforced`.
    pub(super) verdict: Verdict,
    /// `2/3`.
    pub(super) nodes: String,
    pub(super) pods: i64,
    /// The reason and message of each Warning.
    pub(super) warnings: Vec<(&'static str, String)>,
}

impl PolicyReport {
    /// `status` is `None` if the compiler is not given policies.
    pub(super) fn of(status: Option<&PolicyStatus>) -> Self {
        let Some(status) = status else {
            let verdict = Verdict::new(false, "Disabled", "the servers run with --disable-network-policy");
            return Self { verdict, nodes: "0/0".to_owned(), pods: 0, warnings: Vec::new() };
        };
        let nodes = format!("{}/{}", status.in_force, status.nodes);
        let mut warnings: Vec<(&'static str, String)> =
            status.problems.iter().map(|problem| (problem.reason, shortened(&problem.message))).collect();
        let errors: Vec<String> =
            status.errors.iter().map(|(node, error)| format!("{node}: {error}")).collect();
        if !errors.is_empty() {
            warnings
                .push(("FailedOnNodes", shortened(&format!("enforced on {nodes} nodes; {}", few(&errors)))));
        }
        let verdict = match warnings.first() {
            Some((reason, message)) => Verdict::new(false, reason, message.clone()),
            None if status.in_force < status.nodes => {
                let state = if status.audit { "audited" } else { "in force" };
                Verdict::new(false, "Pending", format!("{state} on {nodes} nodes"))
            }
            None if status.audit => Verdict::new(false, "Audit", format!("audited on {nodes} nodes")),
            None if status.nodes == 0 => Verdict::new(true, "NoPods", "the policy selects no pods"),
            None => Verdict::new(true, "InForce", format!("enforced on {nodes} nodes")),
        };
        Self { verdict, nodes, pods: i64::try_from(status.pods).unwrap_or(i64::MAX), warnings }
    }
}

fn shortened(message: &str) -> String {
    let end = (0..=MAX_MESSAGE.min(message.len())).rev().find(|end| message.is_char_boundary(*end));
    message[..end.unwrap_or(0)].to_owned()
}

#[cfg(test)]
mod tests {
    use litek8s_policy_compiler::Problem;

    use super::*;

    fn status(in_force: usize, nodes: usize) -> PolicyStatus {
        let (problems, errors) = Default::default();
        PolicyStatus { generation: 1, audit: false, pods: nodes, nodes, in_force, problems, errors }
    }

    #[test]
    fn a_policy_is_enforced_only_when_every_node_has_acknowledged_it() {
        let problem = Problem { reason: "Invalid", message: "é".repeat(MAX_MESSAGE) };
        let errors = [("node-2".to_owned(), "no nftables".to_owned())].into();
        for (status, enforced, reason, warnings) in [
            (status(2, 2), true, "InForce", 0),
            (status(0, 0), true, "NoPods", 0),
            (status(1, 2), false, "Pending", 0),
            (PolicyStatus { audit: true, ..status(2, 2) }, false, "Audit", 0),
            (PolicyStatus { problems: vec![problem], ..status(2, 2) }, false, "Invalid", 1),
            (PolicyStatus { errors, ..status(1, 2) }, false, "FailedOnNodes", 1),
        ] {
            let report = PolicyReport::of(Some(&status));
            assert_eq!((report.verdict.good, report.verdict.reason.as_str()), (enforced, reason));
            assert_eq!(report.warnings.len(), warnings, "{reason}");
            assert!(report.verdict.message.len() <= MAX_MESSAGE);
        }
    }
}
