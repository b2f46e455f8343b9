//! The nodes whose pod network forwards past nftables, or may do so, as their agents report it. Pure.

use std::collections::BTreeMap;

use litek8s_crds::{Finding, names};

use super::liveness::LeaseFact;
use super::{Verdict, few};

/// The findings, by node.
#[derive(Debug, Clone, Default)]
pub(crate) struct Bypasses(BTreeMap<String, Finding>);

impl Bypasses {
    pub(crate) fn of(leases: &[LeaseFact]) -> Self {
        let reasons = [names::REASON_NETFILTER_BYPASSED, names::REASON_NETFILTER_UNCONFIRMED];
        let found = leases.iter().filter_map(|lease| {
            let finding = lease.findings.iter().find(|one| reasons.contains(&one.reason.as_str()))?;
            Some((lease.node.clone(), finding.clone()))
        });
        Self(found.collect())
    }

    /// The false condition of a feature that needs nftables on the nodes that `is_used` selects.
    pub(crate) fn verdict(&self, is_used: impl Fn(&str) -> bool) -> Option<Verdict> {
        let used = || self.0.iter().filter(|(node, _)| is_used(node));
        let (_, worst) = used().min_by_key(|(_, one)| one.reason != names::REASON_NETFILTER_BYPASSED)?;
        let nodes = Vec::from_iter(
            used().filter(|(_, one)| one.reason == worst.reason).map(|(node, _)| node.clone()),
        );
        Some(Verdict::new(false, &worst.reason, format!("{}: {}", few(&nodes), worst.message)))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_nodes_in_use_count_and_a_seen_bypass_comes_first() {
        let leases = [("a", "Undone"), ("b", "NetfilterUnconfirmed"), ("c", "NetfilterBypassed")].map(
            |(node, reason)| {
                let findings = vec![Finding { reason: reason.into(), message: "why".into() }];
                LeaseFact { node: node.into(), findings, ..LeaseFact::default() }
            },
        );
        let verdict = |nodes: &str| Bypasses::of(&leases).verdict(|node| nodes.contains(node));
        assert_eq!(verdict("a"), None);
        assert_eq!(verdict("ab"), Some(Verdict::new(false, "NetfilterUnconfirmed", "b: why")));
        assert_eq!(verdict("abc"), Some(Verdict::new(false, "NetfilterBypassed", "c: why")));
    }
}
