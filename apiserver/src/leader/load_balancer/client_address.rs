//! Whether the pods of a Service see their clients' addresses, from the reports of the nodes. Pure.
//!
//! # Reasons: Services
//!
//! - `TunnelsReady`: All ready nodes preserve the client's address.
//! - `TunnelMissing`: Some nodes have no Service proxy, or have not reported their tunnel yet.
//! - `TunnelFailed`: Some nodes could not set up the tunnel that preserves clients' addresses.
//! - `InvalidAnnotation`: The value of `litek8s.dev/preserve-client-address` is neither `true` nor `false`.

use std::collections::BTreeMap;
use std::sync::Arc;

use jiff::Timestamp;
use k8s_openapi::api::core::v1::{Node, Service};
use litek8s_crds::client_address::{ANNOTATION_PRESERVE, CONDITION_PRESERVED, TunnelReport};

use super::decide::{Decision, Verdict, abridge, has_condition};

const CONSEQUENCE: &str =
    "Pods see a node's IP instead of the client's source IP when traffic is forwarded from or to these nodes";

/// The ready nodes without the tunnel, each with the problem that it reports.
#[derive(Debug, Default)]
pub(super) struct MissingTunnels(BTreeMap<Arc<str>, Option<String>>);

/// Whether the Service has the condition, or should.
pub(super) fn is_concerned(service: &Service) -> bool {
    annotation(service).is_some() || has_condition(service, CONDITION_PRESERVED)
}

fn annotation(service: &Service) -> Option<&str> {
    service.metadata.annotations.as_ref()?.get(ANNOTATION_PRESERVE).map(String::as_str)
}

fn is_ready(node: &Node) -> bool {
    let mut conditions = node.status.iter().flat_map(|status| status.conditions.iter().flatten());
    conditions.any(|condition| condition.type_ == "Ready" && condition.status == "True")
}

impl MissingTunnels {
    /// Returns whether anything has changed.
    pub(super) fn set_node(&mut self, name: &Arc<str>, node: Option<&Node>) -> bool {
        let missing = node.filter(|node| is_ready(node)).and_then(|node| match TunnelReport::of(node) {
            Some(report) => report.problem.map(Some),
            None => Some(None),
        });
        let changed = self.0.remove(name) != missing;
        self.0.extend(missing.map(|problem| (name.clone(), problem)));
        changed
    }

    /// Adds the condition to the decision about the ports; `None` if the Service has the status that it should.
    pub(super) fn decide(
        &self,
        service: &Service,
        ports: Option<Decision>,
        now: Timestamp,
    ) -> Option<Decision> {
        if !is_concerned(service) {
            return ports;
        }
        let before = service.status.clone().unwrap_or_default();
        let mut decision = ports.unwrap_or_else(|| Decision { status: before.clone(), warnings: Vec::new() });
        let verdict = match annotation(service) {
            None | Some("false") => None,
            Some("true") => Some(self.verdict()),
            Some(_) => {
                Some((false, "InvalidAnnotation", format!("set {ANNOTATION_PRESERVE} to true or false")))
            }
        };
        decision.set(CONDITION_PRESERVED, verdict, now);
        (decision.status != before).then_some(decision)
    }

    fn verdict(&self) -> Verdict {
        let failed =
            self.0.iter().filter_map(|(node, problem)| Some(format!("{node}: {}", problem.as_ref()?)));
        let failed: Vec<String> = failed.collect();
        if !failed.is_empty() {
            return (false, "TunnelFailed", format!("{}. {CONSEQUENCE}", abridge(&failed, "; ")));
        }
        if self.0.is_empty() {
            return (true, "TunnelsReady", "all ready nodes preserve the client's source IP".to_owned());
        }
        let nodes = abridge(&self.0.keys().map(ToString::to_string).collect::<Vec<_>>(), ", ");
        let fix = "upgrade the agent on these nodes, and run it with the Service proxy enabled";
        (false, "TunnelMissing", format!("no tunnel is reported by {nodes}; {fix}. {CONSEQUENCE}"))
    }
}
