//! Where the nodes' disks and the PersistentVolumes of `local-path` disagree: newer copies, renamed nodes, orphans. Pure.
//!
//! # Reasons: doctor: volumes and backups
//!
//! - `NewerCopy`: A node has a newer copy of the volume than the one in use.
//! - `OlderCopy`, `UnfinishedRestore`: A restore has left the earlier data, or an unpacked backup.
//! - `DivergedCopy`: A failover has left a copy with the writes that the standby lacked.
//! - `OrphanedVolume`: A node has a directory that no PersistentVolume uses.
//! - `VolumeOnOtherNode`, `VolumeWithoutNode`: The volume's directory is on another node, or its node is not in the
//!   cluster.

use std::collections::BTreeMap;

use jiff::Timestamp;
use k8s_openapi::api::core::v1::PersistentVolume;
use kube::ResourceExt;
use litek8s_protocol::backup::copies;
use litek8s_protocol::local_path::CREATED;
use litek8s_protocol::local_path::inventory::{self, Generation, Inventory, claim_of};
use litek8s_protocol::local_path::transfer::{Location, OBSOLETE, TARGET};

use crate::inspect::{Divergence, Standby, bound_claim};
use crate::restore::{restore_fix, switch_command, without_data};
use crate::{Area, Finding, Report, Severity, Snapshot};

/// By node.
type Inventories = BTreeMap<String, Inventory>;

struct Volume<'a> {
    object: &'a PersistentVolume,
    name: String,
    stored: Generation,
    /// `NAMESPACE/NAME`, if it is bound.
    claim: Option<String>,
    standby: Option<Standby>,
}

impl<'a> Volume<'a> {
    fn of(object: &'a PersistentVolume, now: Timestamp) -> Option<Self> {
        let spec = object.spec.as_ref()?;
        let stored = Generation::of(object.annotations(), &spec.local.as_ref()?.path)?;
        let (claim, standby) = (bound_claim(object), Standby::of(object, now));
        Some(Self { object, name: object.name_any(), stored, claim, standby })
    }

    /// Its directory, the other one of a move, and that of its standby.
    fn locations(&self) -> impl Iterator<Item = Location<'_>> {
        let of_move = [TARGET, OBSOLETE].map(|key| Location::parse(self.object.annotations().get(key)?));
        let of_standby = self.standby.as_ref().and_then(Standby::location);
        of_move.into_iter().flatten().chain(of_standby).chain([self.stored.location()])
    }
}

pub(crate) fn check(cluster: &Snapshot, report: &mut Report) {
    // Other checks report that these cannot be read.
    if cluster.nodes.complete().is_err() || cluster.volumes.complete().is_err() {
        return;
    }
    let nodes: Inventories =
        cluster.nodes.iter().map(|node| (node.name_any(), Inventory::of(node.annotations()))).collect();
    let volumes = Vec::from_iter(cluster.volumes.iter().filter_map(|it| Volume::of(it, cluster.now)));
    let mut explained = Vec::from_iter(volumes.iter().flat_map(Volume::locations));
    for (finding, copy) in volumes.iter().filter_map(|volume| misplaced(cluster, &nodes, volume)) {
        report.add(finding);
        explained.extend(copy);
    }
    for (node, inventory) in &nodes {
        for (entry, name) in &inventory.entries {
            let [copy, resolved] =
                [entry.as_str(), inventory.resolve(entry)].map(|path| Location::new(node, path));
            let is_used = |it: &Location<'_>| Location::new(it.node, inventory.resolve(it.path)) == resolved;
            if !explained.iter().any(is_used) {
                report.findings.extend(orphan(cluster, &nodes, &volumes, name, copy));
            }
        }
    }
}

/// The finding about a bound volume whose data is not where it says, and the copy that it names.
fn misplaced<'a>(
    cluster: &Snapshot,
    nodes: &'a Inventories,
    volume: &'a Volume<'_>,
) -> Option<(Finding, Option<Location<'a>>)> {
    let (Volume { name, stored, .. }, claim) = (volume, volume.claim.as_ref()?);
    let found = |reason: &str, message: String, fix: String| {
        Finding::new(
            Severity::Error,
            Area::Runtime,
            format!("PersistentVolumeClaim {claim}"),
            reason,
            message,
        )
        .with_cure(fix)
    };
    if let Some(newer) = inventory::newest(nodes.values(), name).filter(|it| it.supersedes(stored)) {
        let message = format!(
            "the newest data is at {}, but the PersistentVolume points to an older copy on {}",
            newer.location(),
            stored.node
        );
        let fix = format!(
            "run {} to use the newest copy; both copies are kept",
            switch_command(claim, newer.location())
        );
        return Some((found("NewerCopy", message, fix), Some(newer.location())));
    }
    let (old, is_gone) = (&stored.node, !nodes.contains_key(&stored.node));
    let lacks_data = || {
        volume.object.annotations().get(CREATED).filter(|it| *it == "true")?;
        Some((without_data(cluster, nodes.get(old)?, claim, stored)?, None))
    };
    if !is_gone && cluster.states.failed(old).is_none() {
        return lacks_data();
    }
    let elsewhere = nodes.iter().find_map(|(node, inventory)| {
        let copy = Location::new(node, &stored.path);
        let has_it =
            inventory.entries.get(copy.path).is_some_and(|it| it == name || claim_of(copy.path).is_some());
        let is_current =
            !inventory.is_superseded(name, copy) && volume.locations().all(|known| known != copy);
        (has_it && is_current).then_some(copy)
    });
    if let Some(copy @ Location { node, path, .. }) = elsewhere {
        let message =
            format!("the PersistentVolume points to the node {old}, but its directory is on {node}");
        let delete = if is_gone { String::new() } else { format!("`kubectl delete node {old}` and ") };
        let fix = format!(
            "if {node} is the same machine or has its disk, run {delete}`litek8s volume rebind {claim} \
             --node {node} --directory {path} --evict`"
        );
        return Some((found("VolumeOnOtherNode", message, fix), Some(copy)));
    }
    if !is_gone {
        return lacks_data();
    }
    let message = format!("the data is on {old}, which is no longer in the cluster");
    let fix = format!(
        "join that machine to the cluster again; or {}",
        restore_fix(cluster, std::slice::from_ref(claim))
    );
    Some((found("VolumeWithoutNode", message, fix), None))
}

/// The finding about a directory that was made for the volume `name`, and that no PersistentVolume has.
fn orphan(
    cluster: &Snapshot,
    nodes: &Inventories,
    volumes: &[Volume<'_>],
    name: &str,
    copy: Location<'_>,
) -> Option<Finding> {
    let (claim, id) = (claim_of(copy.path)?, copies::id(copy));
    let (newest, own) = (inventory::newest(nodes.values(), name), volumes.iter().find(|it| it.name == name));
    let generation =
        newest.into_iter().chain(own.map(|it| &it.stored)).map(|it| it.number).max().unwrap_or(0);
    let is_older =
        own.is_some_and(|it| it.stored.number > 0) || newest.is_some_and(|it| it.location() != copy);
    let present = claim.split_once('/').and_then(|(namespace, name)| cluster.claims.named(namespace, name));
    let bound = present.and_then(|it| it.spec.as_ref()?.volume_name.as_deref());
    let reuse = if volumes.iter().any(|it| it.claim.as_ref() == Some(&claim)) {
        format!(
            "run {} to use this directory instead of the PVC's current data, which is kept",
            switch_command(&claim, copy)
        )
    } else if bound.is_some_and(|other| !other.is_empty() && other != name) {
        format!(
            "run `litek8s restore claim {claim} --point {id} --into NAMESPACE/NAME` to use this data for a new PVC"
        )
    } else {
        format!("run {} to use this data for that PVC", switch_command(&claim, copy))
    };
    let discard = format!("run `litek8s restore discard {id}`");
    let divergence = own.and_then(|it| Divergence::of(it.object, copy));
    let mut writes = String::new();
    let (reason, what, fix) = if copies::is_unused_restore(copy.path, generation) {
        let fix = format!("run the restore again to finish it; if you no longer want it, {discard}");
        ("UnfinishedRestore", "an unpacked backup", fix)
    } else if let Some(lacked @ Divergence::Standby(_)) = divergence {
        writes = format!(". It has {lacked}");
        let fix = format!(
            "to read its files, run `litek8s restore files {claim} . --point {id} --to DIR`. When you no longer need \
             it, {discard}. If you want to go back, {reuse}"
        );
        ("DivergedCopy", "the data from before the failover", fix)
    } else if is_older {
        writes = match divergence {
            Some(lacked) => format!(". It has {lacked}"),
            None => ". It may have writes that the PVC's current data lacks".to_owned(),
        };
        (
            "OlderCopy",
            "an earlier copy",
            format!("when you no longer need it, {discard}. If you want to go back, {reuse}"),
        )
    } else {
        ("OrphanedVolume", "data", format!("{reuse}. If you do not need the data, {discard}"))
    };
    let message =
        format!("the directory has {what} of the PVC {claim}, and no PersistentVolume uses it{writes}");
    let finding =
        Finding::new(Severity::Warning, Area::Runtime, format!("Directory {copy}"), reason, message);
    // Each of those commands needs the directory's node.
    Some(match cluster.states.failed(copy.node) {
        Some(_) => {
            let fix = format!("bring {} back online to read, use or discard this directory", copy.node);
            finding.with_cure(fix).caused_by(copy.node)
        }
        None => finding.with_cure(fix),
    })
}

#[cfg(test)]
mod tests {
    use litek8s_protocol::failover::CONDITION_REACHABLE;
    use litek8s_protocol::local_path::NODE;
    use litek8s_protocol::local_path::inventory::{GENERATION, INVENTORY};
    use litek8s_protocol::local_path::standby::{DIVERGED, STATUS};
    use serde_json::json;

    use super::*;
    use crate::fixture::{all, cluster};
    use crate::inspect::NodeStates;

    const PATH: &str = "/s/pvc-1_n_db";

    #[test]
    fn a_claim_with_a_volume_of_another_kind_is_not_offered_its_former_directory() {
        let inventory = json!({"entries": {PATH: "pvc-1"}}).to_string();
        for (volume, needs_new_claim) in [("nfs", true), ("pvc-1", false), ("", false)] {
            let (mut cluster, mut report) = (cluster(&[]), Report::default());
            cluster.nodes = all(json!([{"metadata": {"name": "b", "annotations": {INVENTORY: inventory}}}]));
            cluster.claims =
                all(json!([{"metadata": {"namespace": "n", "name": "db"}, "spec": {"volumeName": volume}}]));
            check(&cluster, &mut report);
            assert_eq!(report.findings[0].cure.contains("--into"), needs_new_claim, "{volume}");
        }
    }

    #[test]
    fn the_fix_for_an_earlier_copy_does_not_begin_by_undoing_the_restore() {
        let generations = json!({"pvc-1": {"number": 7, "node": "b", "path": PATH}});
        let inventory = json!({"entries": {PATH: "pvc-1"}, "generations": generations}).to_string();
        let node = |name| json!({"metadata": {"name": name, "annotations": {INVENTORY: inventory}}});
        let (mut cluster, mut report) = (cluster(&[]), Report::default());
        cluster.nodes = all(json!([node("a"), node("b")]));
        check(&cluster, &mut report);
        let fixes = report
            .findings
            .iter()
            .map(|it| (it.reason.as_str(), it.cure.split('`').nth(1).unwrap().contains("discard")));
        assert_eq!(Vec::from_iter(fixes), [("OlderCopy", true), ("OrphanedVolume", false)]);
    }

    #[test]
    fn a_copy_that_was_left_says_which_writes_it_has_unless_it_is_the_standby() {
        let diverged = json!([{"node": "b", "path": PATH, "moment": "2026-01-01T00:00:00Z"}]).to_string();
        let standby = json!({"node": "b", "path": PATH}).to_string();
        for (key, value, path, expected) in [
            (DIVERGED, &*diverged, PATH, Some(("DivergedCopy", "writes that the standby lacked"))),
            ("x", "", "/s/pvc-1_n_db_restored-ab-0", Some(("OlderCopy", "writes that the backup lacked"))),
            (STATUS, &*standby, PATH, None),
        ] {
            let (mut cluster, mut report) = (cluster(&[]), Report::default());
            let inventory = json!({"entries": {PATH: "pvc-1"}}).to_string();
            cluster.nodes = all(json!([{"metadata": {"name": "a"}},
                {"metadata": {"name": "b", "annotations": {INVENTORY: inventory}}}]));
            cluster.volumes = all(json!([{"spec": {"local": {"path": path}},
                "metadata": {"name": "pvc-1", "annotations": {NODE: "a", GENERATION: "7", key: value}}}]));
            check(&cluster, &mut report);
            let found = report.findings.first();
            assert_eq!(found.map(|it| &*it.reason), expected.map(|it| it.0));
            assert!(found.zip(expected).is_none_or(|(found, (_, words))| found.message.contains(words)));
        }
    }

    #[test]
    fn no_command_is_offered_for_a_directory_on_a_dead_node() {
        let diverged = json!([{"node": "b", "path": PATH, "moment": "2026-01-01T00:00:00Z"}]).to_string();
        let inventory = json!({"entries": {PATH: "pvc-1"}}).to_string();
        let dead = json!({"type": CONDITION_REACHABLE, "status": "False", "reason": "Dead"});
        for (name, key, reason) in [
            ("pvc-1", DIVERGED, "DivergedCopy"),
            ("pvc-1", "x", "OlderCopy"),
            ("pvc-2", "x", "OrphanedVolume"),
        ] {
            let (mut cluster, mut report) = (cluster(&[]), Report::default());
            cluster.nodes = all(json!([{"metadata": {"name": "a"}},
                {"metadata": {"name": "b", "annotations": {INVENTORY: inventory}}, "status": {"conditions": [dead]}}]));
            cluster.states = NodeStates::without_leases(&cluster.nodes[..]);
            cluster.volumes = all(json!([{"spec": {"local": {"path": PATH}},
                "metadata": {"name": name, "annotations": {NODE: "a", GENERATION: "7", key: diverged}}}]));
            check(&cluster, &mut report);
            let found = &report.findings[0];
            assert_eq!((&*found.reason, found.cause()), (reason, Some("b")));
            assert!(
                found.cure.starts_with("bring b back online") && !found.cure.contains('`'),
                "{}",
                found.cure
            );
        }
    }

    #[test]
    fn only_a_disagreement_of_disks_and_volumes_is_found() {
        let plain = || json!({"entries": {PATH: "pvc-1"}});
        let newest_on = |node| json!({"entries": {PATH: "pvc-1"}, "generations": {"pvc-1": {"number": 7, "node": node, "path": PATH}}});
        for (annotations, on_b, expected) in [
            (json!({NODE: "b"}), plain(), ""),
            (json!({NODE: "b"}), newest_on("b"), ""),
            (json!({NODE: "a", TARGET: format!("b:{PATH}")}), plain(), ""),
            (json!({NODE: "a", GENERATION: "8", OBSOLETE: format!("b:{PATH}")}), newest_on("b"), ""),
            (json!({NODE: "a"}), json!({"entries": {"/photos": "imported-a"}}), ""),
            (json!({NODE: "a"}), newest_on("b"), "NewerCopy"),
            (json!({NODE: "a", GENERATION: "7"}), newest_on("a"), "OlderCopy"),
            (json!({NODE: "gone"}), plain(), "VolumeOnOtherNode"),
            (json!({NODE: "gone", GENERATION: "7"}), newest_on("gone"), "VolumeWithoutNode OlderCopy"),
            (json!({}), plain(), "OrphanedVolume"),
        ] {
            let (mut cluster, mut report) = (cluster(&[]), Report::default());
            cluster.nodes = all(json!([{"metadata": {"name": "a"}},
                {"metadata": {"name": "b", "annotations": {INVENTORY: on_b.to_string()}}}]));
            cluster.volumes = all(json!([{"metadata": {"name": "pvc-1", "annotations": annotations},
                "spec": {"local": {"path": PATH}, "claimRef": {"namespace": "n", "name": "db"}}, "status": {"phase": "Bound"}}]));
            check(&cluster, &mut report);
            let reasons = Vec::from_iter(report.findings.iter().map(|found| found.reason.as_str()));
            assert_eq!(reasons.join(" "), expected, "{annotations} {on_b}");
        }
    }
}
