//! Labels the Nodes that have the names of live servers as part of the control plane, as kubeadm and k3s do. A node may
//! not do that itself. The label makes it a relay of the mesh, and is never taken away.

use std::sync::Arc;

use litek8s_cluster::lease;
use litek8s_machinery::status::Status;
use litek8s_store::{GroupResource, Object, ObjectKey};
use litek8s_workloads::Change;

use super::controller::{Context, Controller, Outcome, Work};
use super::work_queue::WorkQueue;
use crate::api::Api;
use crate::endpoints::internal::Internal;
use crate::request::{AUTHENTICATED, UserInfo};

const CONTROL_PLANE: &str = "node-role.kubernetes.io/control-plane";

pub(super) struct ServerNodes {
    nodes: GroupResource,
    /// Has the resource and the namespace of the servers' Leases.
    lease: ObjectKey,
}

impl ServerNodes {
    pub(super) fn new() -> Self {
        Self { nodes: GroupResource::new("", "nodes"), lease: lease::key("") }
    }
}

impl Controller for ServerNodes {
    fn name(&self) -> &'static str {
        "server-nodes"
    }

    fn list(&mut self, cx: &Context<'_>, queue: &mut WorkQueue) {
        queue.extend(
            lease::all(cx.view).map(|(server, _)| ObjectKey::new(self.nodes.clone(), "", &server.name)),
        );
    }

    fn on_change(&mut self, cx: &Context<'_>, change: &Change<'_>, queue: &mut WorkQueue) {
        let key = &change.event.object.key;
        if key.resource == self.nodes && cx.view.get(&lease::key(&key.name)).is_some() {
            queue.add(key.clone());
        } else if key.resource == self.lease.resource && key.namespace == self.lease.namespace {
            self.list(cx, queue);
        }
    }

    fn sync(&mut self, cx: &Context<'_>, key: &ObjectKey) -> Work {
        let is_live = || cx.api.servers.now(cx.view, cx.now).iter().any(|server| *server.name == *key.name);
        let node = cx.view.get(key).filter(|node| !node.meta.labels.contains_key(CONTROL_PLANE) && is_live());
        let Some(node) = node.cloned() else { return Work::default() };
        let (api, term) = (cx.api.clone(), cx.term);
        Work::writing(async move { Outcome::of_update(label(&api, term, &node).await) })
    }
}

async fn label(api: &Arc<Api>, term: u64, node: &Object) -> Result<(), Status> {
    let nodes = api.registry.get("", "v1", "nodes").ok_or_else(Status::unknown_resource)?;
    let user = UserInfo::new("system:apiserver", [AUTHENTICATED]);
    let mut node = nodes.value(node)?;
    node["metadata"]["labels"][CONTROL_PLANE] = "".into();
    Internal { api, user: &user, manager: "litek8s-apiserver", term }.update(&nodes, "", node).await
}
