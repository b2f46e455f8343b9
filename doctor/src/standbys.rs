//! The standby copies that protect less than their owner has asked for. Pure.
//!
//! # Reasons: doctor: volumes and backups
//!
//! - `StandbyInvalid`: An annotation about the PVC's standby is invalid, or has no effect.
//! - `StandbyPending`: No node can keep the PVC's standby.
//! - `StandbyBehind`, `StandbyUnknown`: The standby is falling behind its volume, or its node does not answer.
//! - `StandbyUnusable`: The standby could not take over, for example because its node cannot run the pod.
//! - `StandbyNotFenced`: The PVC allows an automatic failover, but its pod is not fenced.
//! - `NoAutomaticFailover`: The volume's node is lost, and the standby has not taken over by itself.

use std::time::Duration;

use jiff::SignedDuration;
use k8s_openapi::api::core::v1::{PersistentVolume, PersistentVolumeClaim, Pod};
use kube::ResourceExt;
use litek8s_command::output::describe_age;
use litek8s_protocol::fence::{self, ANNOTATION_FENCE};
use litek8s_protocol::local_path::standby::{ANNOTATION, CONDITION, MAX_LOSS, State, Status};
use litek8s_protocol::local_path::{CREATED, NODE};

use crate::inspect::current_status;
use crate::inspect::objects::{key, title};
use crate::restore::lost_node_fix;
use crate::{Area, Finding, Report, Severity, Snapshot, claims};

/// The reason of the claim's condition while the server cannot use one of its annotations.
const INVALID: &str = "InvalidAnnotation";
/// How long after a node's last renewal its standbys have taken over, if they are going to.
const FAILOVER_TIME: SignedDuration = SignedDuration::from_secs(45);
const PAGE: &str = "docs/workloads/standby-copies.md";

pub(crate) fn check(cluster: &Snapshot, report: &mut Report) {
    // Other checks report that these cannot be read.
    if cluster.nodes.complete().is_err() || cluster.volumes.complete().is_err() {
        return;
    }
    for claim in cluster.claims.iter() {
        let volume =
            claim.spec.as_ref().and_then(|spec| cluster.volumes.named("", spec.volume_name.as_ref()?));
        let status = volume.and_then(current_status);
        let invalid = invalid(claim);
        let is_valid = invalid.is_none();
        report.findings.extend(invalid);
        let Some((volume, status)) = volume.zip(status) else { continue };
        let Some(source) = volume.annotations().get(NODE) else { continue };
        let standby = Subject { cluster, claim, volume, source, status };
        // Without its source, every standby falls behind.
        let found = match cluster.states.of(source).is_lost() {
            true => [standby.not_taken_over(), None],
            false if is_valid => [standby.not_following(), standby.unfenced().or_else(|| standby.unusable())],
            false => [standby.not_following().filter(|_| standby.status.state != State::Pending), None],
        };
        report.findings.extend(found.into_iter().flatten());
    }
}

fn warning(claim: &PersistentVolumeClaim, reason: &str, message: impl Into<String>) -> Finding {
    Finding::new(Severity::Warning, Area::Runtime, title(claim), reason, message)
}

fn annotate(claim: &PersistentVolumeClaim, value: &str) -> String {
    let (namespace, name) = (claim.namespace().unwrap_or_default(), claim.name_any());
    format!("`kubectl annotate pvc -n {namespace} {name} --overwrite {ANNOTATION}={value}`")
}

/// Continues a message with the server's explanation, if it has one.
fn as_cause(explanation: &str) -> String {
    if explanation.is_empty() { String::new() } else { format!(": {explanation}") }
}

fn invalid(claim: &PersistentVolumeClaim) -> Option<Finding> {
    let mut conditions = claim.status.iter().flat_map(|status| status.conditions.iter().flatten());
    let condition = conditions.find(|it| it.type_ == CONDITION && it.reason.as_deref() == Some(INVALID))?;
    let message = condition.message.as_deref().unwrap_or_default();
    let fix = format!(
        "set {ANNOTATION} to true, false or a node's name, and {MAX_LOSS}, if you want it, to a duration of at \
         least 30s; see {PAGE}"
    );
    Some(warning(claim, "StandbyInvalid", message).with_cure(fix))
}

/// A claim that has a standby, or is to get one.
struct Subject<'a> {
    cluster: &'a Snapshot,
    claim: &'a PersistentVolumeClaim,
    volume: &'a PersistentVolume,
    source: &'a str,
    status: Status,
}

impl Subject<'_> {
    fn not_following(&self) -> Option<Finding> {
        let Self { cluster, claim, source, status: status @ Status { node, .. }, .. } = self;
        let has = match status.moment.zip(status.age(cluster.now)) {
            Some((moment, age)) => {
                format!("may lack what was written after {moment:.0} ({} ago)", describe_age(age))
            }
            None => "has no complete copy yet".to_owned(),
        };
        let cause = as_cause(&status.message);
        let is_unused = self.volume.annotations().get(CREATED).is_some_and(|it| it == "false");
        Some(match status.state {
            State::Copying | State::Idle | State::Following | State::Switching => return None,
            State::Pending if is_unused => return None,
            State::Pending => warning(claim, "StandbyPending", format!("the PVC has no standby yet{cause}"))
                .with_cure(format!(
                    "a standby needs another node that can run the PVC's pod and has room for its data. If you want \
                     none, run {}",
                    annotate(claim, "false")
                )),
            State::Behind => warning(claim, "StandbyBehind", format!("the standby on {node} {has}{cause}"))
                .with_cure(format!(
                    "check the free space on {node}, and its connection to {source}. To keep the standby on another \
                     node, run {}",
annotate(claim, "NODE")
                ))
                .caused_by(if cluster.states.failed(node).is_some() { node } else { source }),
            State::Unknown => {
                warning(claim, "StandbyUnknown", format!("{node} does not report on the standby, which {has}"))
                    .with_cure(format!("bring {node} back online, or run {}", annotate(claim, "NODE")))
                    .caused_by(node)
            }
        })
    }

    fn unusable(&self) -> Option<Finding> {
        let Status { node, obstacle, state, .. } = &self.status;
        // A standby that has no node, or whose node is down, has a finding about that.
        if obstacle.is_empty() || [State::Pending, State::Unknown].contains(state) {
            return None;
        }
        let message = format!("the standby on {node} could not take over: {obstacle}");
        let fix = format!("correct that cause, or choose another node with {}", annotate(self.claim, "NODE"));
        Some(warning(self.claim, "StandbyUnusable", message).with_cure(fix).caused_by(self.source))
    }

    /// A pod that asks for a fence and gets none has a finding of its own.
    fn unfenced(&self) -> Option<Finding> {
        self.status.max_loss_seconds?;
        let pod = self.pods().find(|pod| !fence::is_requested(pod))?.name_any();
        let message = format!(
            "the PVC has the annotation {MAX_LOSS}, but its pod {pod} is not fenced, so it would not fail over by itself"
        );
        let fix =
            format!("add the annotation {ANNOTATION_FENCE}: \"true\" to the pod's template; see {PAGE}");
        Some(warning(self.claim, "StandbyNotFenced", message).with_cure(fix))
    }

    fn not_taken_over(&self) -> Option<Finding> {
        let Self { cluster, claim, source, status, .. } = self;
        let limit = describe_age(Duration::from_secs(status.max_loss_seconds?));
        let silence = cluster.now.duration_since(cluster.last_renewal(source)?);
        if status.state == State::Switching || silence < FAILOVER_TIME {
            return None;
        }
        let is_unfenced = |pod: &&Pod| !claims::is_unscheduled(pod) && !fence::is_in_force(pod);
        let cause = match self.pods().find(is_unfenced) {
            Some(pod) => format!(": the pod {} is not fenced", pod.name_any()),
            None => {
                let causes = [&status.obstacle, &status.failure, &status.message];
                causes
                    .into_iter()
                    .find(|it| !it.is_empty())
                    .map(|it| as_cause(it.trim_start_matches("no automatic failover: ")))
                    .unwrap_or_default()
            }
        };
        let message = format!(
            "{source} is {}, and the standby, which may lose up to {limit}, has not taken over by itself{cause}",
            cluster.states.of(source)
        );
        Some(warning(claim, "NoAutomaticFailover", message).with_cure(lost_node_fix(
            cluster,
            source,
            &[key(*claim)],
        )))
    }

    fn pods(&self) -> impl Iterator<Item = &Pod> {
        let own = title(self.claim);
        self.cluster.active_pods().filter(move |pod| claims::of(pod).any(|it| it == own))
    }
}

#[cfg(test)]
pub(crate) mod fixture {
    use litek8s_protocol::failover::CONDITION_REACHABLE;
    use litek8s_protocol::local_path::standby::STATUS;
    use serde_json::{Value, json};

    use super::*;
    use crate::fixture::{all, cluster};
    use crate::inspect::NodeStates;

    /// Ten minutes before the time of the cluster.
    pub(crate) const MOMENT: &str = "2026-01-01T00:50:00Z";

    /// The volume of the claim `n/NAME`, on the node `a`.
    pub(crate) fn volume(name: &str, standby: Option<Value>) -> Value {
        let mut annotations = json!({NODE: "a", CREATED: "true"});
        if let Some(status) = standby {
            annotations[STATUS] = status.to_string().into();
        }
        json!({"metadata": {"name": format!("pvc-{name}"), "annotations": annotations}, "status": {"phase": "Bound"},
            "spec": {"local": {"path": format!("/s/pvc-{name}_n_{name}")}, "claimRef": {"namespace": "n", "name": name}}})
    }

    /// The node `a` has the claims `n/db` and `n/log` of one pod, and last reported 5 s after [`MOMENT`]. The node `b` is
    /// to keep their standbys.
    pub(crate) fn cluster_with(dead: &[&str], standby: Option<Value>) -> Snapshot {
        let node = |name: &str| {
            let condition = match dead.contains(&name) {
                true => json!({"type": CONDITION_REACHABLE, "status": "False", "reason": "Dead"}),
                false => json!({"type": "Ready", "status": "True"}),
            };
            json!({"metadata": {"name": name}, "status": {"conditions": [condition]}})
        };
        let mut cluster = cluster(&[]);
        cluster.nodes = all(json!([node("a"), node("b")]));
        cluster.states = NodeStates::without_leases(&cluster.nodes[..]);
        cluster.leases = all(json!([{"metadata": {"namespace": fence::LEASE_NAMESPACE, "name": "a"},
            "spec": {"renewTime": "2026-01-01T00:50:05.000000Z"}}]));
        cluster.volumes = all(json!([volume("db", standby.clone()), volume("log", standby)]));
        cluster.claims =
            all(json!([{"metadata": {"namespace": "n", "name": "db"}, "spec": {"volumeName": "pvc-db"}}]));
        cluster.pods = all(json!([{"metadata": {"namespace": "n", "name": "p"}, "spec": {"nodeName": "a",
            "containers": [], "volumes": [{"name": "v", "persistentVolumeClaim": {"claimName": "db"}}]}}]));
        cluster
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::fixture::{MOMENT, cluster_with};
    use super::*;
    use crate::fixture::all;

    fn findings(cluster: &Snapshot) -> Vec<Finding> {
        let mut report = Report::default();
        check(cluster, &mut report);
        report.findings
    }

    #[test]
    fn only_a_standby_that_protects_less_than_was_asked_is_found() {
        for (dead, state, max_loss, expected) in [
            (&[][..], "Idle", None, ""),
            (&[], "Following", None, ""),
            (&[], "Copying", None, ""),
            (&[], "Pending", None, "StandbyPending"),
            (&[], "Behind", None, "StandbyBehind"),
            (&["b"], "Unknown", None, "StandbyUnknown"),
            (&[], "Following", Some(60), "StandbyNotFenced"),
            (&["a"], "Behind", None, ""),
            (&["a"], "Behind", Some(60), "NoAutomaticFailover"),
            (&["a"], "Switching", Some(60), ""),
        ] {
            let status = json!({"node": "b", "state": state, "moment": MOMENT, "maxLossSeconds": max_loss});
            let found = findings(&cluster_with(dead, Some(status)));
            assert_eq!(
                Vec::from_iter(found.iter().map(|it| &*it.reason)).join(" "),
                expected,
                "{dead:?} {state}"
            );
        }
    }

    #[test]
    fn a_standby_that_keeps_up_is_found_if_it_could_not_take_over() {
        let status =
            json!({"node": "b", "state": "Idle", "moment": MOMENT, "obstacle": "the pod does not fit"});
        let found = findings(&cluster_with(&[], Some(status)));
        assert_eq!(Vec::from_iter(found.iter().map(|it| &*it.reason)), ["StandbyUnusable"]);
    }

    #[test]
    fn a_failover_that_did_not_happen_has_its_cause_and_the_command() {
        let status = json!({"node": "b", "state": "Behind", "moment": MOMENT, "maxLossSeconds": 10, "obstacle": "too old"});
        let mut cluster = cluster_with(&["a"], Some(status));
        assert!(findings(&cluster)[0].message.ends_with(": the pod p is not fenced"));
        cluster.pods = all(json!([]));
        let Finding { message, cure, .. } = &findings(&cluster)[0];
        assert!(message.ends_with(": too old"), "{message}");
        assert!(cure.contains("`litek8s restore claim n/db n/log`"), "{cure}");
    }

    #[test]
    fn an_annotation_that_the_server_cannot_use_is_found() {
        let condition =
            json!({"type": CONDITION, "status": "False", "reason": INVALID, "message": "no node c"});
        for (conditions, expected) in [(json!([]), None), (json!([condition]), Some("c"))] {
            let mut cluster = cluster_with(&[], None);
            cluster.claims = all(json!([{"metadata": {"namespace": "n", "name": "db"},
                "spec": {"volumeName": "pvc-db"}, "status": {"conditions": conditions}}]));
            assert_eq!(findings(&cluster).first().and_then(|it| it.message.rsplit(' ').next()), expected);
        }
    }
}
