//! Labels the Nodes that have the names of live servers as part of the control plane, as kubeadm and k3s do. A node may
//! not do that itself. The label makes it a relay of the mesh, and is never taken away.

use std::sync::Arc;

use litek8s_cluster::lease::RENEWAL;
use litek8s_store::Object;
use tokio_util::sync::CancellationToken;

use crate::api::Api;
use crate::api::registry::Served;
use crate::endpoints::internal::Internal;
use crate::request::{AUTHENTICATED, UserInfo};
use crate::response::Failure;

const CONTROL_PLANE: &str = "node-role.kubernetes.io/control-plane";

/// Labels Nodes until `over`. Every write is bound to `term`.
pub(crate) async fn label_nodes(api: Arc<Api>, term: u64, over: CancellationToken) {
    let Some(nodes) = api.registry.get("", "v1", "nodes") else { return };
    let user = UserInfo::new("system:apiserver", [AUTHENTICATED]);
    let client = Internal { api: &api, user: &user, manager: "litek8s-apiserver", term };
    let mut changes = api.replica.changes(&nodes.key);
    loop {
        for node in unlabelled(&api, &nodes) {
            match label(&client, &nodes, &node).await {
                // After a conflict, the change that caused it begins the next pass.
                Err(status) if status.code != 409 => {
                    tracing::warn!(node = %node.key.name, error = %status.message, "cannot label a server's Node");
                }
                Ok(()) | Err(_) => {}
            }
        }
        tokio::select! {
            () = over.cancelled() => return,
            Ok(()) = changes.changed() => {}
            () = tokio::time::sleep(RENEWAL) => {}
        }
    }
}

fn unlabelled(api: &Api, nodes: &Served) -> Vec<Arc<Object>> {
    let view = api.replica.view();
    let servers = api.servers.now(&view, api.clock.now());
    let own = servers.iter().filter_map(|server| view.get(&nodes.object_key("", &server.name)));
    own.filter(|node| !node.meta.labels.contains_key(CONTROL_PLANE)).cloned().collect()
}

async fn label(client: &Internal<'_>, nodes: &Arc<Served>, node: &Object) -> Result<(), Failure> {
    let mut node = nodes.value(node)?;
    node["metadata"]["labels"][CONTROL_PLANE] = "".into();
    client.update(nodes, "", node).await
}
