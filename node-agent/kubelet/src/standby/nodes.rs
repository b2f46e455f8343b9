//! What a node learns of its standbys from the Nodes, and says about itself in its own. Assignments are saved before anything
//! follows from them, so after a boot without a server the node knows every standby that it has ever sent a round to.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use k8s_openapi::api::core::v1::Node;
use kube::ResourceExt;
use litek8s_client::{Backoff, Change};
use litek8s_protocol::local_path::standby::node::{self, SUPPORTED};
use tokio::time::sleep;

use crate::host::Host;
use crate::peer::{self, CERTIFICATE, Key};
use crate::standby_table::{Group, Groups, save};
use crate::volumes::local_path::annotate;
use crate::volumes::pod_dir::blocking;

const KEY_FILE: &str = "key.pem";
const BACKOFF: Backoff = Backoff::new(Duration::from_secs(1), Duration::from_secs(60));

/// `None` without the own Node, whose absence withdraws nothing: a restored server may never have had it.
fn groups_of(nodes: &BTreeMap<String, Arc<Node>>, own: &str) -> Option<Groups> {
    let endpoint = |name: &String| peer::endpoint(nodes.get(name)?);
    let groups = node::assignments(nodes.get(own)?.annotations()).into_iter().map(|(name, assignment)| {
        let peer = endpoint(if assignment.target == own { &assignment.source } else { &assignment.target });
        (name, Group { assignment, peer })
    });
    Some(groups.collect())
}

/// What a node that cannot save may act on. A full disk stops no handover, but begins no standby that a boot would forget.
fn without_new_standbys(mut groups: Groups, saved: &Groups, own: &str) -> Groups {
    groups.retain(|name, Group { assignment, .. }| {
        let is_saved = |saved: &Group| {
            saved.assignment.target == assignment.target && saved.claims().len() >= assignment.volumes.len()
        };
        assignment.source != own || saved.get(name).is_some_and(is_saved)
    });
    groups
}

/// Keeps the groups as the Nodes have them. Never returns.
pub(super) async fn follow(host: &Host) {
    let (standbys, own) = (&host.standbys, host.client.node_name());
    let (mut changes, mut nodes, mut backoff) = (host.client.nodes(), BTreeMap::new(), BACKOFF);
    let is_lost = standbys.are_groups_lost.load(Ordering::Relaxed);
    let (mut saved, mut retry) = ((!is_lost).then(|| standbys.groups.borrow().clone()), None);
    loop {
        tokio::select! {
            change = changes.next() => match change {
                Change::Listed(all) => nodes = all.into_iter().map(|node| (node.name_any(), node)).collect(),
                Change::Applied(node) => drop(nodes.insert(node.name_any(), node)),
                Change::Deleted(node) => drop(nodes.remove(&node.name_any())),
            },
            () = sleep(retry.unwrap_or_default()), if retry.is_some() => {}
        }
        let Some(mut groups) = groups_of(&nodes, own) else { continue };
        retry = None;
        if saved.as_ref() != Some(&groups) {
            let (directory, content) = (standbys.directory.clone(), groups.clone());
            match blocking(move || save(&directory, content)).await {
                Ok(()) => (saved, backoff) = (Some(groups.clone()), BACKOFF),
                Err(error) => {
                    tracing::warn!(%error, retry = true, "failed to save the node's standbys, retrying");
                    groups = without_new_standbys(groups, saved.as_ref().unwrap_or(&Groups::new()), own);
                    retry = Some(backoff.next_delay());
                }
            }
        }
        standbys.groups.send_if_modified(|before| std::mem::replace(before, groups) != *before);
        standbys.are_groups_lost.store(false, Ordering::Relaxed);
    }
}

/// Opens the node's key, and keeps it and the node's support for standbys in its Node. Never returns.
pub(super) async fn announce(host: &Host) {
    let (mut backoff, mut nodes) = (BACKOFF, host.client.node());
    let key = loop {
        let file = host.standbys.directory.join(KEY_FILE);
        match blocking(move || Key::open(&file)).await {
            Ok(key) => break host.standbys.key.get_or_init(|| key),
            Err(error) => {
                let error = format!("{error:#}");
                tracing::warn!(error, retry = true, "failed to create the key for standbys, retrying");
            }
        }
        sleep(backoff.next_delay()).await;
    };
    loop {
        let node = nodes.borrow_and_update().clone();
        if let Some(node) = node {
            let supported = peer::addresses(&node).map(|_| "true".to_owned());
            let changes = [(CERTIFICATE, Some(key.certificate.clone())), (SUPPORTED, supported)]
                .into_iter()
                .filter(|(name, value)| node.annotations().get(*name) != value.as_ref())
                .map(|(name, value)| (name.to_owned(), value));
            if !annotate(&host.client, changes.collect()).await {
                sleep(backoff.next_delay()).await;
                continue;
            }
            backoff.reset();
        }
        if nodes.changed().await.is_err() {
            return;
        }
    }
}

#[cfg(test)]
mod tests {
    use litek8s_protocol::local_path::standby::node::{ASSIGNMENT_PREFIX, Step};
    use serde_json::{Value, json};

    use super::*;
    use crate::config::fixtures::parse;

    /// The groups of `a`, whose standby is on `target`. Only the Node `b` exists besides.
    fn groups(target: &str, step: &Step, member: Value) -> Groups {
        let assignment = json!({"source": "a", "target": target, "step": step, "volumes": [member]});
        let nodes = json!({
            "a": {"metadata": {"annotations": {format!("{ASSIGNMENT_PREFIX}g"): assignment.to_string()}}},
            "b": {"metadata": {"annotations": {CERTIFICATE: "of b"}}},
        });
        groups_of(&parse(nodes), "a").unwrap()
    }

    #[test]
    fn a_link_outlasts_a_step_but_not_a_generation_or_its_peer() {
        let first = &groups("b", &Step::Follow, json!({}))["g"];
        assert_eq!(first.peer.as_ref().unwrap().certificate, "of b");
        let handover = Step::HandOver("1".to_owned());
        assert!(first.is_same_copy(&groups("b", &handover, json!({"maxLossSeconds": 60}))["g"]));
        assert!(!first.is_same_copy(&groups("b", &Step::Follow, json!({"generation": 1}))["g"]));
        assert!(!first.is_same_copy(&Group { peer: None, ..first.clone() }));
        assert_eq!(groups_of(&BTreeMap::new(), "a"), None);
    }

    #[test]
    fn a_node_that_cannot_save_hands_over_but_serves_no_other_node() {
        let saved = groups("b", &Step::Follow, json!({}));
        let handover = groups("b", &Step::HandOver("1".to_owned()), json!({}));
        assert_eq!(without_new_standbys(handover.clone(), &saved, "a"), handover);
        assert!(without_new_standbys(groups("c", &Step::Follow, json!({})), &saved, "a").is_empty());
    }
}
