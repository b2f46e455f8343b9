//! The advice that leads to `litek8s restore`, and the claims whose data is on a lost node or on none. Pure.
//!
//! # Reasons: doctor: volumes and backups
//!
//! - `VolumeOnLostNode`: The PVC's data is on a failed node.
//! - `DataMissing`: The node does not have the volume's directory.

use std::collections::BTreeSet;
use std::path::Path;
use std::time::Duration;

use crate::inspect::Failover;
use crate::inspect::objects::is_pod_ready;
use jiff::Timestamp;
use k8s_openapi::api::core::v1::{PersistentVolume, Pod};
use kube::ResourceExt;
use litek8s_command::output::describe_age;
use litek8s_protocol::backup::copies;
use litek8s_protocol::local_path::inventory::{Generation, Inventory, claim_of};
use litek8s_protocol::local_path::transfer::Location;
use litek8s_protocol::local_path::{CREATED, provisioned_for};

use crate::{Area, Finding, Severity, Snapshot, claims};

/// The most directories that a node announces.
const MAX_ANNOUNCED: usize = 200;
/// The most bytes that the names in a command may take.
const MAX_NAMES_LENGTH: usize = 120;
pub(crate) const MISSING_FIX: &str = "if the volume's disk is only unmounted, mount it. If the data is lost, as on a new \
     machine, run `litek8s restore claim --missing`. Do not delete the PVC, because a new one starts empty";

/// The standbys that a restore of these claims would use, and the claims that have none.
fn split(cluster: &Snapshot, claims: &[String]) -> (Vec<Failover>, Vec<String>) {
    let (mut failovers, mut others) = (Vec::new(), Vec::new());
    for claim in claims {
        match cluster.volume_of(claim).and_then(|it| cluster.failover(it)).filter(Failover::is_default) {
            Some(failover) if failovers.contains(&failover) => {}
            Some(failover) => failovers.push(failover),
            None => others.push(claim.clone()),
        }
    }
    (failovers, others)
}

/// As in `after 2026-03-01T18:00:00Z (5m ago)`.
fn after(cluster: &Snapshot, time: Timestamp) -> String {
    format!("after {time:.0} ({} ago)", describe_age(age(cluster, time)))
}

fn age(cluster: &Snapshot, time: Timestamp) -> Duration {
    cluster.now.duration_since(time).try_into().unwrap_or_default()
}

/// The arguments of `litek8s restore claim` for claims of `node`. A notification has no room for many names.
fn arguments(claims: &[&str], node: &str) -> String {
    let names = claims.join(" ");
    if names.len() <= MAX_NAMES_LENGTH { names } else { format!("--missing --from {node}") }
}

/// The command that starts from these standbys, which all have one source, and what it loses.
fn standby_fix(cluster: &Snapshot, failovers: &[Failover]) -> Option<String> {
    let oldest = failovers.iter().min_by_key(|it| (it.is_idle, it.moment))?;
    let claims = Vec::from_iter(failovers.iter().flat_map(Failover::claims));
    let targets = Vec::from_iter(BTreeSet::from_iter(failovers.iter().map(|it| it.target.as_str())));
    let bound = match oldest.loss {
        _ if oldest.is_idle => ", which was nothing at the standby's last report".to_owned(),
        Some(loss) => {
            // The bound reaches to the end of the node's lease, which may still be ahead.
            let loss = loss.min(age(cluster, oldest.moment));
            format!(": at most {} of writes, if the node has stopped", describe_age(loss))
        }
        None => String::new(),
    };
    Some(format!(
        "run `litek8s restore claim {}` to start from the standby on {}, which loses what was written {}{bound}",
        arguments(&claims, &oldest.source),
        targets.join(" and "),
        after(cluster, oldest.moment)
    ))
}

/// The command that restores those of the claims that have a backup, and what it loses.
fn backup_fix(
    cluster: &Snapshot,
    claims: &[String],
    arguments: impl Fn(&[&str]) -> String,
) -> Option<String> {
    let oldest = claims.iter().filter_map(|it| cluster.backup_time(it)).min()?;
    let backed_up = claims.iter().filter(|it| cluster.backup_time(it).is_some());
    Some(format!(
        "run `litek8s restore claim {} --node NODE` to restore the last backup, which loses what was written {}",
        arguments(&Vec::from_iter(backed_up.map(String::as_str))),
        after(cluster, oldest)
    ))
}

/// How claims without a standby get data again. Those of one pod must be restored together.
fn without_standby_fix(cluster: &Snapshot, claims: &[String]) -> Option<String> {
    let by_hand = claims.iter().filter(|it| cluster.backup_time(it).is_none()).map(|claim| {
        format!(
            "unpack an archive of your own on another node, because {claim} has no backup, and then run `litek8s volume \
             rebind {claim} --node NODE --directory DIR --evict`; to start without its data, run `litek8s restore \
             claim {claim} --node NODE --empty`"
        )
    });
    by_hand
        .chain(backup_fix(cluster, claims, |it| it.join(" ")))
        .reduce(|all, next| format!("{all}. Then {next}"))
}

/// How claims whose Node has been deleted get data again.
pub(crate) fn restore_fix(cluster: &Snapshot, claims: &[String]) -> String {
    let (failovers, others) = split(cluster, claims);
    Vec::from_iter(standby_fix(cluster, &failovers).into_iter().chain(without_standby_fix(cluster, &others)))
        .join(". Then ")
}

/// The same while the lost node is still in the cluster.
pub(crate) fn lost_node_fix(cluster: &Snapshot, node: &str, claims: &[String]) -> String {
    let (failovers, others) = split(cluster, claims);
    let from_standby = standby_fix(cluster, &failovers).map(|fix| format!(", or {fix}"));
    let otherwise = without_standby_fix(cluster, &others).map(|fix| {
        format!(". If it is gone permanently and stays off, run `kubectl delete node {node}`. Next, {fix}")
    });
    format!("bring {node} back online{}", String::from_iter(from_standby.into_iter().chain(otherwise)))
}

/// The same for all claims of the node, short enough for a notification. `None` if none has a standby or a backup.
pub(crate) fn node_fix(cluster: &Snapshot, node: &str) -> Option<String> {
    let has_data =
        |volume: &PersistentVolume| volume.annotations().get(CREATED).is_none_or(|it| it == "true");
    let claims = cluster.bound_on(node).filter(|(volume, _)| has_data(volume)).map(|(_, claim)| claim);
    let (failovers, others) = split(cluster, &Vec::from_iter(claims));
    let from_standby = standby_fix(cluster, &failovers).map(|fix| format!("to do without {node}, {fix}"));
    let from_backup = backup_fix(cluster, &others, |it| arguments(it, node)).map(|fix| {
        format!("if {node} is gone permanently, run `kubectl delete node {node}`, and then {fix}")
    });
    let fix = from_standby.into_iter().chain(from_backup).reduce(|all, next| format!("{all}; {next}"))?;
    Some(match others.iter().filter(|it| cluster.backup_time(it).is_none()).count() {
        0 => fix,
        1 => format!("{fix}; 1 other PVC on {node} has neither a usable standby nor a backup"),
        count => format!("{fix}; {count} other PVCs on {node} have neither a usable standby nor a backup"),
    })
}

/// The command that gives a claim a copy. A directory that was not made for the claim is not among its restore points.
pub(crate) fn switch_command(claim: &str, copy: Location<'_>) -> String {
    if claim_of(copy.path).as_deref() == Some(claim) {
        format!("`litek8s restore claim {claim} --point {}`", copies::id(copy))
    } else {
        format!("`litek8s volume rebind {claim} --node {} --directory {} --evict`", copy.node, copy.path)
    }
}

/// The finding about a bound claim that has had data at `stored`, if its node is lost or no longer has that directory.
pub(crate) fn without_data(
    cluster: &Snapshot,
    inventory: &Inventory,
    claim: &str,
    stored: &Generation,
) -> Option<Finding> {
    let (object, Generation { node, path, .. }) = (format!("PersistentVolumeClaim {claim}"), stored);
    let mut pods = cluster.pods.iter().filter(|pod: &&Pod| claims::of(pod).any(|it| it == object));
    if let Some(health) = cluster.states.failed(node) {
        // A pod's own finding names its claims.
        let is_unnamed = health.state.is_lost() && pods.next().is_none();
        let message = format!("{health}, and holds the data of this PVC");
        let finding =
            Finding::new(Severity::Warning, Area::Runtime, object.clone(), "VolumeOnLostNode", message);
        return is_unnamed.then(|| finding.with_cure(lost_node_fix(cluster, node, &[claim.to_owned()])));
    }
    // An agent that runs no pods has no port, and announces no directory.
    let status = cluster.nodes.iter().find(|it| it.name_any() == *node)?.status.as_ref()?;
    let announces = status.daemon_endpoints.as_ref()?.kubelet_endpoint.as_ref()?.port != 0;
    let is_missing = announces
        && inventory.entries.len() < MAX_ANNOUNCED
        && provisioned_for(Path::new(path)).is_some()
        && !inventory.entries.contains_key(path)
        && !pods.any(is_pod_ready);
    let message = format!("{node} does not have the volume's directory {path}");
    is_missing.then(|| {
        Finding::new(Severity::Error, Area::Runtime, object.clone(), "DataMissing", message)
            .with_cure(MISSING_FIX)
    })
}

#[cfg(test)]
mod tests {
    use litek8s_protocol::failover::CONDITION_REACHABLE;
    use serde_json::{from_value, json};

    use super::*;
    use crate::fixture::{all, cluster};
    use crate::standbys::fixture::{MOMENT, cluster_with};

    const PATH: &str = "/s/pvc-1_n_db";

    #[test]
    fn a_dead_node_has_the_one_command_and_the_age_of_the_data() {
        let standby = json!({"node": "b", "state": "Behind", "moment": MOMENT});
        let task = json!({"lastBackup": {"snapshot": "1", "time": "2025-12-31T20:00:00Z"}});
        let after_standby = "`litek8s restore claim n/db n/log` to start from the standby on b, which loses what was \
                             written after 2026-01-01T00:50:00Z (10m ago): at most 25s of writes";
        let after_backup = "`litek8s restore claim n/db --node NODE` to restore the last backup, which loses what was \
                            written after 2025-12-31T20:00:00Z (5h ago); 1 other PVC";
        for (standby, expected) in [(Some(standby), after_standby), (None, after_backup)] {
            let (needs_deletion, mut cluster) = (standby.is_none(), cluster_with(&["a"], standby));
            cluster.backup_configs = all(
                json!([{"metadata": {"name": "default"}, "spec": {}, "status": {"claims": {"n/db": task}}}]),
            );
            let mut report = crate::Report::default();
            crate::nodes::check(&cluster, &mut report);
            let cure = &report.findings[0].cure;
            assert!(cure.contains(expected), "{cure}");
            assert_eq!(cure.contains("delete node"), needs_deletion, "{cure}");
        }
    }

    #[test]
    fn a_claim_on_a_lost_or_an_empty_machine_leads_to_its_restore() {
        let mut cluster = cluster(&[("dead", &[[CONDITION_REACHABLE, "False", "Dead"]])]);
        let node = |name, port| json!({"metadata": {"name": name}, "status": {"daemonEndpoints": {"kubeletEndpoint": {"Port": port}}}});
        cluster.nodes = all(json!([node("new", 10250), node("old", 0)]));
        cluster.backup_configs = all(json!([{"metadata": {"name": "default"}, "spec": {},
            "status": {"claims": {"n/db": {"lastBackup": {"snapshot": "1", "time": "2026-01-01T00:00:00Z"}}}}}]));
        for (node, entries, expected) in [
            ("dead", json!({}), Some("`litek8s restore claim n/db --node NODE`")),
            ("new", json!({}), Some("`litek8s restore claim --missing`")),
            ("new", json!({PATH: "pvc-1"}), None),
            ("old", json!({}), None),
        ] {
            let (inventory, stored) =
                (from_value(json!({"entries": entries})).unwrap(), format!("0:{node}:{PATH}"));
            let found = without_data(&cluster, &inventory, "n/db", &Generation::parse(&stored).unwrap());
            let cure = found.map(|it| it.cure).unwrap_or_default();
            assert!(expected.map_or(cure.is_empty(), |it| cure.contains(it)), "{node}: {cure}");
        }
    }
}
