//! Writes a mesh decision into the Nodes: pod networks, routes and conditions. It also writes the MeshPeers' statuses.
//! It patches only what differs.
//!
//! # Reasons: Nodes
//!
//! - `NoConflict`: The node's key and pod network are unique.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use futures::future::BoxFuture;
use futures::{FutureExt, StreamExt, stream};
use ipnet::IpNet;
use jiff::Timestamp;
use k8s_openapi::api::core::v1::{Node, NodeCondition};
use kube::api::{Patch, PatchParams};
use kube::{Api, Client, ResourceExt};
use litek8s_crds::{MeshPeer, MeshPeerStatus, names};
use litek8s_reconcile::condition::transition_time;
use serde_json::{Value, json};

use super::conflict::Conflict;
use super::decide::Decision;
use super::peers::Admission;
use crate::runtime::brief;

/// How many requests are in flight at once.
const CONCURRENCY: usize = 16;

/// Writes decisions; `manager` is the field manager of its writes.
pub(crate) struct Executor {
    client: Client,
    manager: String,
    /// The UIDs of the Nodes to which the API server has refused to add a second pod network.
    unextendable: BTreeSet<Option<String>>,
}

/// A write: the name of the Node, whether the patch is for its status, and the patch.
type Write = (String, bool, Value);

impl Executor {
    pub(crate) fn new(client: Client, manager: String) -> Self {
        Self { client, manager, unextendable: BTreeSet::new() }
    }

    /// Writes everything that differs and returns how many writes failed.
    pub(crate) async fn execute(
        &self,
        networks: &BTreeMap<String, Vec<IpNet>>,
        decision: &Decision,
        nodes: &[Arc<Node>],
        now: Timestamp,
    ) -> usize {
        let writes = nodes.iter().flat_map(|node| writes(node, networks, decision, now));
        // Boxed, because the compiler cannot prove that the nested futures are `Send`.
        let writes: Vec<BoxFuture<'_, bool>> = writes.map(|write| self.write(write).boxed()).collect();
        count_failures(writes).await
    }

    /// Gives Nodes their second pod network, and returns how many writes failed. kube-apiserver refuses that, so these
    /// patches carry nothing else, and a refused one is not repeated.
    pub(super) async fn extend(
        &mut self,
        networks: &BTreeMap<String, [IpNet; 2]>,
        nodes: &[Arc<Node>],
    ) -> usize {
        let api: Api<Node> = Api::all(self.client.clone());
        let parameters = PatchParams { field_manager: Some(self.manager.clone()), ..PatchParams::default() };
        let mut failed = 0;
        for node in nodes {
            let (name, uid) = (node.name_any(), node.uid());
            let Some(networks) = networks.get(&name).filter(|_| !self.unextendable.contains(&uid)) else {
                continue;
            };
            let patch = json!({"metadata": {"uid": uid}, "spec": {"podCIDRs": networks}});
            match api.patch(&name, &parameters, &Patch::Merge(&patch)).await {
                Ok(_) => {}
                Err(kube::Error::Api(status)) if status.is_not_found() || status.is_conflict() => {}
                Err(kube::Error::Api(status)) if status.is_invalid() => {
                    tracing::warn!(
                        node = name,
                        error = status.message,
                        "failed to add a second pod network to the Node; it gets one when it is deleted and registers again"
                    );
                    self.unextendable.insert(uid);
                }
                Err(error) => {
                    tracing::warn!(
                        node = name,
                        error = brief(&error),
                        retry = true,
                        "failed to add a second pod network to the Node, retrying"
                    );
                    failed += 1;
                }
            }
        }
        failed
    }

    /// Writes the relays' lists of peers and the peers' statuses where they differ. Returns how many writes failed.
    pub(super) async fn admit(&self, admission: &Admission, nodes: &[Arc<Node>]) -> usize {
        let annotation = names::ANNOTATION_WIREGUARD_EXTERNAL_PEERS;
        let mut writes: Vec<BoxFuture<'_, bool>> = Vec::new();
        for node in nodes {
            let wanted = admission.by_relay.get(&node.name_any()).map(ToString::to_string);
            if node.annotations().get(annotation) != wanted.as_ref() {
                let patch = json!({"metadata": {"uid": node.uid(), "annotations": {annotation: wanted}}});
                writes.push(self.write((node.name_any(), false, patch)).boxed());
            }
        }
        for (peer, status) in &admission.statuses {
            if peer.status.as_ref() != Some(status) {
                writes.push(self.write_status(peer, status).boxed());
            }
        }
        count_failures(writes).await
    }

    async fn write_status(&self, peer: &MeshPeer, status: &MeshPeerStatus) -> bool {
        let (api, name) = (Api::<MeshPeer>::all(self.client.clone()), peer.name_any());
        // With the version, an outdated cache cannot replace an address or a relay that was chosen since.
        let metadata = json!({"name": name, "resourceVersion": peer.resource_version()});
        let patch = json!({"apiVersion": "litek8s.dev/v1", "kind": "MeshPeer", "metadata": metadata, "status": status});
        match api.patch_status(&name, &PatchParams::apply(&self.manager).force(), &Patch::Apply(&patch)).await
        {
            Ok(_) => true,
            Err(kube::Error::Api(status)) if status.is_not_found() || status.is_conflict() => true,
            Err(error) => {
                tracing::warn!(
                    peer = name,
                    error = brief(&error),
                    retry = true,
                    "failed to write a MeshPeer's status, retrying"
                );
                false
            }
        }
    }

    async fn write(&self, (name, status, patch): Write) -> bool {
        let api: Api<Node> = Api::all(self.client.clone());
        let parameters = PatchParams { field_manager: Some(self.manager.clone()), ..PatchParams::default() };
        let result = if status {
            api.patch_status(&name, &parameters, &Patch::Strategic(&patch)).await
        } else {
            api.patch(&name, &parameters, &Patch::Merge(&patch)).await
        };
        match result {
            Ok(_) => true,
            // The Node was deleted or replaced by another one of the same name; the watch will report it.
            Err(kube::Error::Api(status)) if status.is_not_found() || status.is_conflict() => true,
            Err(error) => {
                tracing::warn!(
                    node = name,
                    error = brief(&error),
                    retry = true,
                    "failed to write the Node's mesh configuration, retrying"
                );
                false
            }
        }
    }
}

async fn count_failures(writes: Vec<BoxFuture<'_, bool>>) -> usize {
    let done: Vec<bool> = stream::iter(writes).buffer_unordered(CONCURRENCY).collect().await;
    done.iter().filter(|done| !**done).count()
}

fn writes(
    node: &Node,
    networks: &BTreeMap<String, Vec<IpNet>>,
    decision: &Decision,
    now: Timestamp,
) -> Vec<Write> {
    let name = node.name_any();
    let mut patch = json!({});
    if let Some(networks) = networks.get(&name) {
        patch["spec"] = json!({"podCIDR": networks.first(), "podCIDRs": networks});
    }
    for (annotation, decided) in [
        (names::ANNOTATION_WIREGUARD_ROUTES, &decision.routes),
        (names::ANNOTATION_WIREGUARD_STANDBY, &decision.standbys),
    ] {
        let wanted = decided.get(&name).map(ToString::to_string);
        if node.annotations().get(annotation) != wanted.as_ref() {
            patch["metadata"]["annotations"][annotation] = json!(wanted);
        }
    }
    let mut writes = Vec::new();
    if patch != json!({}) {
        // With the UID, the API server refuses the patch if another machine has registered under the same name.
        patch["metadata"]["uid"] = json!(node.uid());
        writes.push((name.clone(), false, patch));
    }
    if let Some(condition) = condition(node, decision.conflicts.get(&name), now) {
        let patch = json!({"metadata": {"uid": node.uid()}, "status": {"conditions": [condition]}});
        writes.push((name, true, patch));
    }
    writes
}

/// The condition to write, if it differs from the current one. A Node that never had a conflict gets no condition.
fn condition(node: &Node, conflict: Option<&Conflict>, now: Timestamp) -> Option<NodeCondition> {
    let conditions = node.status.as_ref().and_then(|status| status.conditions.as_ref());
    let before = conditions.into_iter().flatten().find(|found| found.type_ == names::CONDITION_MESH_CONFLICT);
    let (status, reason, message) = match (conflict, before) {
        (Some(conflict), _) => ("True", conflict.reason(), conflict.to_string()),
        (None, Some(_)) => {
            ("False", "NoConflict", "no other Node has the same WireGuard key or pod network".to_owned())
        }
        (None, None) => return None,
    };
    let (reason, message) = (Some(reason.to_owned()), Some(message));
    if let Some(before) = before
        && (before.status == status && before.reason == reason && before.message == message)
    {
        return None;
    }
    let now = k8s_openapi::apimachinery::pkg::apis::meta::v1::Time(now);
    let before = before.and_then(|known| Some((known.status.as_str(), known.last_transition_time.clone()?)));
    Some(NodeCondition {
        type_: names::CONDITION_MESH_CONFLICT.to_owned(),
        status: status.to_owned(),
        reason,
        message,
        last_heartbeat_time: Some(now.clone()),
        last_transition_time: Some(transition_time(before, status, now)),
    })
}

#[cfg(test)]
mod tests {
    use litek8s_crds::{Route, Routes};

    use super::*;

    fn node(value: Value) -> Node {
        serde_json::from_value(value).unwrap()
    }

    fn decision() -> Decision {
        let routes = Routes::new([("b".into(), Route::Direct)].into(), 1);
        Decision { routes: [("a".to_owned(), routes)].into(), ..Decision::default() }
    }

    #[test]
    fn only_what_differs_is_written() {
        let networks = BTreeMap::from([("a".to_owned(), vec!["10.42.0.0/24".parse().unwrap()])]);
        let bare = node(json!({"metadata": {"name": "a", "uid": "u"}}));
        let expected = json!({
            "spec": {"podCIDR": "10.42.0.0/24", "podCIDRs": ["10.42.0.0/24"]},
            "metadata": {"uid": "u", "annotations": {names::ANNOTATION_WIREGUARD_ROUTES: "{\"b\":\"direct\"}"}},
        });
        let written = writes(&bare, &networks, &decision(), Timestamp::UNIX_EPOCH);
        assert_eq!(written, [("a".to_owned(), false, expected)]);
        let settled = node(json!({"metadata": {"name": "a", "uid": "u", "annotations": {
            names::ANNOTATION_WIREGUARD_ROUTES: "{\"b\":\"direct\"}",
        }}}));
        assert_eq!(writes(&settled, &BTreeMap::new(), &decision(), Timestamp::UNIX_EPOCH), []);
        let left = writes(&settled, &BTreeMap::new(), &Decision::default(), Timestamp::UNIX_EPOCH);
        assert_eq!(left[0].2["metadata"]["annotations"][names::ANNOTATION_WIREGUARD_ROUTES], Value::Null);
    }

    #[test]
    fn a_conflict_is_said_once_and_taken_back() {
        let conflict = Conflict::Key("b".to_owned());
        let bare = node(json!({"metadata": {"name": "a"}}));
        assert_eq!(condition(&bare, None, Timestamp::UNIX_EPOCH), None);
        let said = condition(&bare, Some(&conflict), Timestamp::UNIX_EPOCH).unwrap();
        assert_eq!((said.status.as_str(), said.reason.as_deref()), ("True", Some("SameWireGuardKey")));
        let with = node(json!({"metadata": {"name": "a"}, "status": {"conditions": [said]}}));
        assert_eq!(condition(&with, Some(&conflict), Timestamp::MAX), None);
        let over = condition(&with, None, Timestamp::MAX).unwrap();
        assert_eq!((over.status.as_str(), over.last_transition_time.unwrap().0), ("False", Timestamp::MAX));
    }
}
