//! The calls that a policy denies, and the drops that no call explains. Pure.
//!
//! # Reasons: doctor: Services and DNS
//!
//! - `PacketsDropped`: A network policy has just dropped packets.

use std::collections::BTreeSet;

use crate::inspect::objects::{ports, title};
use kube::ResourceExt;
use litek8s_policy_compiler::model::{Connection, Model};
use litek8s_policy_compiler::pod_addresses;

use super::{Call, Fault, add, is_logged};
use crate::evidence::Dropped;
use crate::policies::{denying, sample};
use crate::services::{selected, target_port};
use crate::{Area, Finding, Report, Severity, Snapshot};

pub(super) fn check(cluster: &Snapshot, calls: &[Call<'_>], drops: &BTreeSet<Dropped>, report: &mut Report) {
    let mut unexplained = drops.clone();
    let can_deny =
        !(calls.is_empty() || (cluster.policies.is_empty() && cluster.cluster_policies.is_empty()));
    if let Some(Ok(input)) = can_deny.then(|| cluster.policy_input()) {
        let model = Model::new(&input);
        for call in calls {
            let Some(mut fault) = denial(cluster, &model, call) else { continue };
            let Fault::Denied { is_egress, ref mut has_dropped, .. } = fault else { continue };
            let callees = || call.service.map(|service| selected(service, &cluster.pods)).unwrap_or_default();
            let pods = if is_egress { call.pods.clone() } else { callees() };
            let pods = BTreeSet::from_iter(pods.into_iter().map(title));
            let confirms = |one: &Dropped| one.is_egress == is_egress && pods.contains(&one.pod);
            unexplained.retain(|one| !confirms(one));
            *has_dropped = drops.iter().any(confirms);
            let is_confirmed = *has_dropped || is_logged(call, report);
            add(call, fault, is_confirmed, report);
        }
    }
    let failing = report.failing();
    for Dropped { pod, policy, is_egress } in
        unexplained.into_iter().filter(|one| !failing.contains(&one.policy))
    {
        let direction = if is_egress { "from" } else { "to" };
        let message = format!("{policy} has dropped packets {direction} this pod within the last minute");
        let fix = "if this is not intentional, search the log of the node's agent for `dropped packet` to see \
             the addresses";
        let found =
            Finding::new(Severity::Warning, Area::Services, &pod, "PacketsDropped", message).with_cure(fix);
        // A policy is there to drop, so that matters to the cluster only if the sender fails.
        if is_egress && report.logs.contains_key(&pod) {
            report.add(found.following([pod]));
        } else {
            report.chain_only.push(found);
        }
    }
}

/// Without a port in the call, all ports of the Service must be denied.
fn denial<'a>(cluster: &'a Snapshot, model: &Model<'_>, call: &Call<'_>) -> Option<Fault<'a>> {
    let service = call.service?;
    let (callee, destination) = sample(cluster, service)?;
    let mut sources = call.pods.iter().flat_map(|pod| pod_addresses(pod));
    let source = sources.find(|own| own.is_ipv4() == destination.is_ipv4())?;
    // On the host's network, the source address depends on the route.
    model.pod_at(source)?;
    let mut first = None;
    for entry in ports(service).filter(|own| call.port.is_none_or(|port| own.port == i32::from(port))) {
        let port = target_port(entry, callee)?;
        let verdict = model.judge(&Connection { source, destination, port: Some(port) });
        let by_egress = denying(&verdict.egress.reason);
        let is_egress = by_egress.is_some();
        let policy = by_egress.or_else(|| denying(&verdict.ingress.reason))?;
        first.get_or_insert(Fault::Denied {
            unknown_label: unknown_label(cluster, &policy, is_egress),
            policy,
            callee,
            port: port.to_string(),
            is_egress,
            has_dropped: false,
        });
    }
    first
}

fn unknown_label(cluster: &Snapshot, policy: &str, is_egress: bool) -> Option<String> {
    cluster.namespaces.complete().ok()?;
    let spec = cluster.policies.iter().find(|one| title(*one) == policy)?.spec.as_ref()?;
    let to = spec.egress.iter().flatten().filter(|_| is_egress).map(|rule| &rule.to);
    let from = spec.ingress.iter().flatten().filter(|_| !is_egress).map(|rule| &rule.from);
    let peers = to.chain(from).flatten().flatten();
    let mut labels =
        peers.filter_map(|peer| peer.namespace_selector.as_ref()?.match_labels.as_ref()).flatten();
    let (label, value) = labels.find(|(label, value)| {
        cluster.namespaces.iter().all(|one| one.labels().get(*label) != Some(*value))
    })?;
    Some(format!("{label}={value}"))
}
