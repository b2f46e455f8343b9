//! The advice that leads to `litek8s restore`, and the claims whose data is on a lost node or on none. Pure.
//!
//! # Reasons: doctor: volumes and backups
//!
//! - `VolumeOnLostNode`: The PVC's data is on a failed node.
//! - `DataMissing`: The node does not have the volume's directory.

use std::path::Path;

use crate::inspect::objects::is_pod_ready;
use k8s_openapi::api::core::v1::Pod;
use kube::ResourceExt;
use litek8s_protocol::backup::copies;
use litek8s_protocol::local_path::inventory::{Generation, Inventory, claim_of};
use litek8s_protocol::local_path::provisioned_for;
use litek8s_protocol::local_path::transfer::Location;

use crate::{Area, Finding, Severity, Snapshot, claims};

/// The most directories that a node announces.
const MAX_ANNOUNCED: usize = 200;
pub(crate) const MISSING_FIX: &str = "if the volume's disk is only unmounted, mount it. If the data is lost, as on a new \
     machine, run `litek8s restore claim --missing`. Do not delete the PVC, because a new one starts empty";

/// How claims whose node is lost get data again. Those of one pod must be restored together.
pub(crate) fn restore_fix(cluster: &Snapshot, claims: &[String]) -> String {
    let last_backup =
        |claim: &String| Some(cluster.backup_config()?.claim(claim)?.last_backup.as_ref()?.time.0);
    let backed_up = Vec::from_iter(claims.iter().filter(|it| last_backup(it).is_some()).map(String::as_str));
    let from_backup = claims.iter().filter_map(last_backup).min().map(|time| {
        let names = backed_up.join(" ");
        format!(
            "run `litek8s restore claim {names} --node NODE`, which loses what was written after {time:.0}"
        )
    });
    let by_hand = claims.iter().filter(|it| last_backup(it).is_none()).map(|claim| {
        format!(
            "unpack an archive of your own on another node, because {claim} has no backup, and then run `litek8s volume \
             rebind {claim} --node NODE --directory DIR --evict`; if the directory is empty, the application starts \
             without its data"
        )
    });
    Vec::from_iter(by_hand.chain(from_backup)).join(". Then ")
}

/// The same while the lost node is still in the cluster.
pub(crate) fn lost_node_fix(cluster: &Snapshot, node: &str, claims: &[String]) -> String {
    format!(
        "bring {node} back online. If it is gone permanently and stays off, run `kubectl delete node {node}`. Next, {}",
        restore_fix(cluster, claims)
    )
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

    const PATH: &str = "/s/pvc-1_n_db";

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
