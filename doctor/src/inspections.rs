//! What the nodes have said about some of their pods, and what that shows about a port. Pure.

use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddr;
use std::sync::Arc;

use crate::inspect::objects::title;
use k8s_openapi::api::core::v1::{Container, Pod};
use litek8s_podspec::facts::PodFacts;

/// The facts about a pod, or why there are none.
pub(crate) type Inspection<'a> = Result<&'a PodFacts, &'a str>;

/// By the titles of the pods.
#[derive(Debug, Clone, Default)]
pub(crate) struct Inspections(Arc<BTreeMap<String, Result<PodFacts, String>>>);

impl Inspections {
    pub(crate) fn new(answers: BTreeMap<String, Result<PodFacts, String>>) -> Self {
        Self(Arc::new(answers))
    }

    pub(crate) fn get(&self, pod: &Pod) -> Option<Inspection<'_>> {
        self.0.get(&title(pod)).map(|answer| answer.as_ref().map_err(String::as_str))
    }

    pub(crate) fn of(&self, pod: &Pod) -> Inspection<'_> {
        self.get(pod).unwrap_or(Err("the node was not asked"))
    }
}

/// The TCP ports in the containers' specs.
pub(crate) fn declared_ports<'a>(containers: impl IntoIterator<Item = &'a Container>) -> BTreeSet<u16> {
    let ports = containers.into_iter().flat_map(|container| container.ports.iter().flatten());
    let tcp = ports.filter(|port| port.protocol.as_deref().is_none_or(|protocol| protocol == "TCP"));
    tcp.filter_map(|port| port.container_port.try_into().ok()).collect()
}

/// What a finding says about a cause, and the fix if that cause is certain.
#[derive(Debug, Default, PartialEq, Eq)]
pub(crate) struct Explanation {
    pub(crate) evidence: Option<String>,
    pub(crate) fix: Option<String>,
}

impl Explanation {
    pub(crate) fn new(evidence: impl Into<String>, fix: impl Into<String>) -> Self {
        Self { evidence: Some(evidence.into()), fix: Some(fix.into()) }
    }

    pub(crate) fn not_checked(why: &str) -> Self {
        Self { evidence: Some(format!("the cause was not checked: {why}")), fix: None }
    }

    /// Why a pod with these `listeners` refuses a port. `setting` is what names that port, such as "the probe's port".
    pub(crate) fn of_port(listeners: &[SocketAddr], port: u16, setting: &str) -> Self {
        let list = |all: &[&SocketAddr]| Vec::from_iter(all.iter().map(ToString::to_string)).join(", ");
        let (same, others): (Vec<&SocketAddr>, Vec<_>) = listeners.iter().partition(|at| at.port() == port);
        let open = Vec::from_iter(others.iter().copied().filter(|at| !at.ip().is_loopback()));
        if !same.is_empty() && same.iter().all(|at| at.ip().is_loopback()) {
            let fix = "make the program listen on all addresses (0.0.0.0), not only on localhost";
            Self::new(format!("the pod listens only on {}", list(&same)), fix)
        } else if !same.is_empty() {
            Self { evidence: Some(format!("the pod listens on {}", list(&same))), fix: None }
        } else if others.is_empty() {
            Self { evidence: Some("the pod listens on no TCP port".to_owned()), fix: None }
        } else {
            let fix = format!("correct {setting}, or make the program listen on port {port}");
            Self {
                evidence: Some(format!("the pod listens on {}, and not on port {port}", list(&others))),
                fix: (!open.is_empty()).then_some(fix),
            }
        }
    }

    /// The same by the `declared` ports, for a pod whose listeners are not known.
    pub(crate) fn of_declared(declared: &BTreeSet<u16>, port: u16, setting: &str) -> Self {
        if declared.is_empty() || declared.contains(&port) {
            return Self::default();
        }
        let declared = Vec::from_iter(declared.iter().map(u16::to_string)).join(" and ");
        Self::new(
            format!("the pod declares port {declared}, and not port {port}"),
            format!("correct {setting}, unless the program also listens on port {port}"),
        )
    }

    /// The message with the evidence added.
    pub(crate) fn after(&self, message: &str) -> String {
        self.evidence.as_ref().map_or_else(|| message.to_owned(), |evidence| format!("{message}; {evidence}"))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_closed_port_gets_a_fix_only_if_the_listeners_show_one() {
        for (listeners, evidence, fix) in [
            ("127.0.0.1:80 [::1]:80 0.0.0.0:81", "only on 127.0.0.1:80, [::1]:80", Some("all addresses")),
            ("0.0.0.0:81", "on 0.0.0.0:81, and not on port 80", Some("correct the port")),
            ("127.0.0.1:81", "on 127.0.0.1:81", None),
            ("127.0.0.1:80 [::]:80", "listens on 127.0.0.1:80, [::]:80", None),
            ("", "no TCP port", None),
        ] {
            let listeners = Vec::from_iter(listeners.split_whitespace().map(|at| at.parse().unwrap()));
            let found = Explanation::of_port(&listeners, 80, "the port");
            assert!(found.after("").contains(evidence) && found.fix.is_some() == fix.is_some(), "{found:?}");
            assert!(found.fix.unwrap_or_default().contains(fix.unwrap_or_default()));
        }
    }
}
