//! Follows the pod networks that are assigned to this node (`spec.podCIDRs`).

use std::path::Path;
use std::time::Duration;

use futures::StreamExt;
use ipnet::IpNet;
use k8s_openapi::api::core::v1::Node;
use kube::runtime::watcher::watch_object;
use kube::{Api, Client};
use tokio::sync::watch;

/// The pause after an error. It does not grow: pods are waiting when the API returns.
const RETRY: Duration = Duration::from_secs(1);

/// Reports the Node's pod networks and all their changes, without end. While the API is away, the last ones remain
/// valid. Without a Node there are none, because another node may get them.
pub(crate) async fn follow(client: Client, node: String, tell: watch::Sender<Option<Vec<IpNet>>>) {
    let mut nodes = std::pin::pin!(watch_object(Api::<Node>::all(client), &node));
    while let Some(node) = nodes.next().await {
        // Errors of the Node watch are already logged by the mesh's watch.
        let Ok(node) = node else {
            tokio::time::sleep(RETRY).await;
            continue;
        };
        let networks = node.as_ref().map(of).unwrap_or_default();
        tell.send_if_modified(|known| known.replace(networks) != *known);
    }
}

fn of(node: &Node) -> Vec<IpNet> {
    let networks = node.spec.as_ref().and_then(|spec| spec.pod_cidrs.as_ref());
    let networks = networks.into_iter().flatten().filter_map(|network| network.parse::<IpNet>().ok());
    // Without IPv6 in the kernel, pods get no IPv6 addresses.
    let ipv6 = Path::new("/proc/sys/net/ipv6").exists();
    networks.filter(|network| ipv6 || network.addr().is_ipv4()).collect()
}
