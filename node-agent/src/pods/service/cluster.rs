//! What the address book learns from the API: which Pods still exist, the addresses that its file has lost, and which
//! nodes are out of contact.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::{Duration, Instant};

use k8s_openapi::api::core::v1::{Node, Pod};
use kube::ResourceExt;
use litek8s_client::{Change, Client, Selector};
use litek8s_podspec::is_terminal;
use litek8s_protocol::failover::CONDITION_REACHABLE;
use tokio::sync::Mutex;
use tokio_util::sync::CancellationToken;

use super::Pods;
use crate::pods::host_ports::HostPort;
use crate::pods::protocol::{Failure, Key};

const RETRY_INTERVAL: Duration = Duration::from_secs(5);

/// Never returns. Cancels `listed` once the book has every address that the API knows.
pub(super) async fn follow(client: &Client, pods: &Mutex<Pods>, listed: &CancellationToken) {
    let name = client.node_name();
    let mut own = client.watch::<Pod>(Selector::all().fields(&format!("spec.nodeName={name}")));
    let mut nodes = client.nodes();
    let mut networks = pods.lock().await.networks.clone();
    // The first list has the statuses from before the kubelet has reported the loss of a sandbox.
    if let Change::Listed(all) = own.next().await {
        if networks.wait_for(Option::is_some).await.is_ok_and(|known| known.as_deref() == Some(&[])) {
            pods.lock().await.apply_networks().await;
        }
        let _ = networks.wait_for(|known| known.iter().flatten().next().is_some()).await.map(drop);
        loop {
            let Err(error) = pods.lock().await.recover(&all).await else { break };
            tracing::warn!(%error, retry = true, "failed to restore the pods' addresses, retrying");
            tokio::time::sleep(RETRY_INTERVAL).await;
        }
    }
    listed.cancel();
    let (mut silent, mut is_changed) = (BTreeSet::new(), true);
    loop {
        if is_changed && let Err(error) = pods.lock().await.save() {
            tracing::warn!(
                %error,
                retry = true,
                "failed to save the pods' addresses, retrying at the next change"
            );
        }
        is_changed = tokio::select! {
            change = own.next() => match change {
                Change::Listed(all) => pods.lock().await.release_all_but(&all),
                Change::Applied(pod) if !is_terminal(&pod) => false,
                Change::Applied(pod) | Change::Deleted(pod) => {
                    pods.lock().await.stored.book.release(|reserved| reserved == uid(&pod), Instant::now())
                }
            },
            change = nodes.next() => {
                update_silent(&mut silent, change, name) && pods.lock().await.stored.book.set_silent(&silent, Instant::now())
            }
            Ok(()) = networks.changed() => {
                pods.lock().await.apply_networks().await;
                true
            }
        };
    }
}

impl Pods {
    /// An empty bridge must not keep the route to a network that another node may get.
    async fn apply_networks(&mut self) {
        self.follow_networks();
        if let Err(error) = self.reconcile_empty_bridge().await {
            tracing::warn!(
                %error,
                retry = true,
                "failed to update the pods' bridge, retrying when a pod starts"
            );
        }
    }

    /// Takes the addresses that the book lacks from the statuses of all Pods of this node.
    async fn recover(&mut self, all: &[Arc<Pod>]) -> Result<(), Failure> {
        let connected = self.cables.connected().await?;
        self.release_all_but(all);
        self.stored.networks = self.networks.borrow().clone().unwrap_or_default();
        let (book, networks) = (&mut self.stored.book, &self.stored.networks);
        for pod in all.iter().filter(|pod| !is_terminal(pod)) {
            let address = pod.status.as_ref().and_then(|status| status.pod_ip.as_ref()?.parse().ok());
            let number = address.and_then(|address| book.reserve(uid(pod), address, networks));
            if number.is_some_and(|number| connected.contains(&number)) {
                book.give(Key::of_kubelet(uid(pod)), networks, HostPort::of(pod), pod.uid());
            }
        }
        self.has_unknown_pods = false;
        self.remove_strays().await
    }

    fn release_all_but(&mut self, all: &[Arc<Pod>]) -> bool {
        let live: BTreeSet<&str> = all.iter().filter(|pod| !is_terminal(pod)).map(|pod| uid(pod)).collect();
        self.stored.book.release(|reserved| !live.contains(reserved), Instant::now())
    }
}

fn uid(pod: &Pod) -> &str {
    pod.metadata.uid.as_deref().unwrap_or_default()
}

/// Returns whether the names of the `silent` Nodes may have changed. The `own` is never among them.
fn update_silent(silent: &mut BTreeSet<String>, change: Change<Node>, own: &str) -> bool {
    let is_silent = |node: &Node| {
        let mut conditions = node.status.iter().flat_map(|status| status.conditions.iter().flatten());
        node.metadata.name.as_deref() != Some(own)
            && conditions.any(|condition| match condition.type_.as_str() {
                "Ready" => condition.status != "True",
                CONDITION_REACHABLE => condition.status == "False",
                _ => false,
            })
    };
    match change {
        Change::Listed(all) => {
            *silent = all.iter().filter(|node| is_silent(node)).map(|node| node.name_any()).collect();
            true
        }
        Change::Applied(node) if is_silent(&node) => silent.insert(node.name_any()),
        Change::Applied(node) | Change::Deleted(node) => silent.remove(&node.name_any()),
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn another_node_is_silent_until_it_is_ready_or_deleted() {
        let node = |name: &str, condition: &str, status: &str| -> Arc<Node> {
            let status = json!({"conditions": [{"type": condition, "status": status}]});
            serde_json::from_value(json!({"metadata": {"name": name}, "status": status})).unwrap()
        };
        let (own, ready) = (node("own", "Ready", "Unknown"), node("a", "Ready", "True"));
        let (overdue, dead) = (node("b", "Ready", "Unknown"), node("c", CONDITION_REACHABLE, "False"));
        let mut silent = BTreeSet::new();
        update_silent(&mut silent, Change::Listed(vec![own, ready.clone(), overdue, dead.clone()]), "own");
        assert_eq!(Vec::from_iter(&silent), ["b", "c"]);
        let changes =
            [Change::Applied(ready), Change::Applied(node("b", "Ready", "True")), Change::Deleted(dead)];
        assert_eq!(changes.map(|change| update_silent(&mut silent, change, "own")), [false, true, true]);
        assert!(silent.is_empty());
    }
}
