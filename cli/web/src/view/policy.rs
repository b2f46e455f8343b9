//! Who may talk to whom: the model behind `litek8s policy explain`, asked about every pair of workloads.
//!
//! One pod stands for each workload. A destination is checked on the ports that its pod declares, or else on those in
//! the ingress rules of its namespace, or else on 80/TCP.

mod endpoints;
#[cfg(test)]
mod tests;

use std::collections::BTreeMap;
use std::net::{IpAddr, Ipv4Addr};

use litek8s_crds::policy::{Port, Protocol};
use litek8s_doctor::inspect::{Access, Snapshot, policy_reason};
use litek8s_policy_compiler::Cluster;
use litek8s_policy_compiler::model::{Connection, Model, Side};
use serde::Serialize;

use super::{Notice, notices};
use crate::reply::{Cause, Failure};
use endpoints::{Endpoint, Selection};

/// Stands for the internet: it is in no private range (RFC 5737).
const OUTSIDE: IpAddr = IpAddr::V4(Ipv4Addr::new(198, 51, 100, 1));

/// What the user has chosen.
#[derive(Debug)]
pub(crate) struct Question {
    /// Only the workloads of this namespace; all if empty.
    namespace: String,
    /// Instead of each destination's own ports.
    port: Option<Port>,
    outside: IpAddr,
}

impl Question {
    /// An empty text is the default.
    pub(crate) fn parse(namespace: &str, port: &str, outside: &str) -> Result<Self, Failure> {
        let invalid = |message: &str| Failure::new(Cause::Invalid, message);
        let port = match port {
            "" => None,
            text => {
                Some(parse_port(text).ok_or_else(|| invalid("the port is not valid: write 80 or 53/udp"))?)
            }
        };
        let outside = match outside {
            "" => OUTSIDE,
            text => text
                .parse::<IpAddr>()
                .map_err(|_| invalid("the outside address is not an IP address"))?
                .to_canonical(),
        };
        Ok(Self { namespace: namespace.to_owned(), port, outside })
    }
}

fn parse_port(text: &str) -> Option<Port> {
    let (number, protocol) = text.split_once('/').unwrap_or((text, "tcp"));
    let number = number.parse::<u16>().ok().filter(|&number| number != 0)?;
    Some(Port { protocol: Protocol::from_name(&protocol.to_ascii_uppercase())?, number })
}

#[derive(Debug, Serialize)]
pub(crate) struct Matrix {
    /// Empty if the policies are not known, since every verdict could be wrong then.
    endpoints: Vec<Endpoint>,
    /// How many workloads exceed the limit.
    omitted: usize,
    /// By source and destination, one for each port; none without a common address family.
    verdicts: Vec<Vec<Vec<PortVerdict>>>,
    /// The texts that verdicts refer to by position.
    reasons: Vec<String>,
    namespaces: Vec<String>,
    policies: usize,
    notices: Vec<Notice>,
}

#[derive(Debug, Serialize)]
struct PortVerdict {
    port: String,
    egress: SideVerdict,
    ingress: SideVerdict,
}

#[derive(Debug, Serialize)]
struct SideVerdict {
    allowed: bool,
    /// Allowed only because a policy is in audit mode.
    audited: bool,
    reason: usize,
}

/// A copy of what the verdicts depend on, so that judging does not hold up the watches.
#[derive(Debug)]
pub(crate) struct Input {
    cluster: Cluster,
    selection: Selection,
    notices: Vec<Notice>,
}

impl Input {
    pub(crate) fn gather(objects: &Snapshot, question: &Question) -> Self {
        let known =
            matches!(objects.policies.access(), Access::Complete | Access::Namespace(_) | Access::Stale(_));
        let mut selection = if known { endpoints::select(objects, question) } else { Selection::default() };
        let cluster = objects.policy_input_for(std::mem::take(&mut selection.pods));
        let kinds = [
            ("NetworkPolicy", objects.policies.access()),
            ("ClusterNetworkPolicy", objects.cluster_policies.access()),
            ("Pod", objects.pods.access()),
            ("Namespace", objects.namespaces.access()),
            ("Node", objects.nodes.access()),
            ("Service", objects.services.access()),
        ];
        // A kind that the cluster does not have changes no verdict.
        let notices = notices(kinds.into_iter().filter(|(_, access)| *access != Access::Absent));
        Self { cluster, selection, notices }
    }

    pub(crate) fn judge(self) -> Matrix {
        let Selection { endpoints, omitted, namespaces, .. } = self.selection;
        let mut judge = Judge { model: Model::new(&self.cluster), reasons: BTreeMap::new() };
        let mut verdicts = Vec::new();
        for from in &endpoints {
            verdicts.push(endpoints.iter().map(|to| judge.pair(from, to)).collect());
        }
        let mut reasons: Vec<(String, usize)> = judge.reasons.into_iter().collect();
        reasons.sort_by_key(|(_, position)| *position);
        let reasons = reasons.into_iter().map(|(text, _)| text).collect();
        let policies = self.cluster.policies.len() + self.cluster.cluster_policies.len();
        Matrix { endpoints, omitted, verdicts, reasons, namespaces, policies, notices: self.notices }
    }
}

struct Judge<'a> {
    model: Model<'a>,
    reasons: BTreeMap<String, usize>,
}

impl Judge<'_> {
    fn pair(&mut self, from: &Endpoint, to: &Endpoint) -> Vec<PortVerdict> {
        let Some((source, destination)) = from.addresses_towards(to) else { return Vec::new() };
        let verdict = |&port: &Port| {
            // A workload's own pod stands for another replica, so the exemption of a pod that calls itself is not wanted.
            let verdict = self.model.judge_by_policies(&Connection { source, destination, port: Some(port) });
            let (egress, ingress) =
                (self.side(&verdict.egress, "egress"), self.side(&verdict.ingress, "ingress"));
            PortVerdict { port: port.to_string(), egress, ingress }
        };
        to.ports.iter().map(verdict).collect()
    }

    fn side(&mut self, side: &Side, direction: &str) -> SideVerdict {
        let next = self.reasons.len();
        let reason = *self.reasons.entry(policy_reason(side, direction)).or_insert(next);
        SideVerdict { allowed: side.allowed, audited: side.would_deny.is_some(), reason }
    }
}
