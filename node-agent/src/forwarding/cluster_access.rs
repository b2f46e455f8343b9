//! Follows what the cluster needs of this machine's own ports: the ports that its `hostNetwork` pods declare, and the
//! servers' addresses. Both are saved, so that an agent that starts without a server closes nothing.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;

use ipnet::IpNet;
use k8s_openapi::api::core::v1::{Node, Pod};
use kube::ResourceExt;
use litek8s_client::{Change, Client, Object, Subscription};
use litek8s_crds::names::LABEL_CONTROL_PLANE;
use litek8s_firewall::{Access, FIXED_PORTS, Port};
use litek8s_plan::mesh::pod_side;
use serde::{Deserialize, Serialize};

use crate::component::Context;
use crate::pod_attribution::pods_of_node;

/// The access that follows from the agent's flags.
pub(super) fn of_flags(context: &Context<'_>) -> Access {
    let (host, metrics) = (&context.components.host, context.options.listen.map(|address| address.port()));
    let tcp = host.server_ports.iter().copied().chain(metrics).chain([context.components.pods.kubelet_port]);
    let ports = tcp.map(|port| format!("{port}/tcp")).chain(FIXED_PORTS.map(str::to_owned));
    Access {
        open_ports: host.open_port.clone(),
        // Port 0, which switches a listener off, does not parse.
        cluster_ports: ports.filter_map(|port| port.parse().ok()).collect(),
        servers: BTreeSet::new(),
    }
}

/// What the API adds to that. Objects that add nothing have no entry.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub(super) struct Needs {
    /// Ports such as `9100/TCP`, by the pod's UID.
    pod_ports: BTreeMap<String, Vec<String>>,
    /// Addresses in the mesh, by the Node's UID.
    servers: BTreeMap<String, Vec<IpAddr>>,
}

impl Needs {
    pub(super) fn added_to(&self, mut access: Access) -> Access {
        let ports = self.pod_ports.values().flatten();
        access.cluster_ports.extend(ports.filter_map(|port| port.parse::<Port>().ok()));
        access.servers.extend(self.servers.values().flatten());
        access
    }
}

pub(super) struct Watches {
    pods: Subscription<Pod>,
    nodes: Subscription<Node>,
}

impl Watches {
    pub(super) fn new(client: &Client) -> Self {
        Self { pods: client.watch(pods_of_node(client)), nodes: client.nodes() }
    }

    /// Waits for the first list of both watches.
    pub(super) async fn listed(&mut self, needs: &mut Needs) {
        apply(&mut needs.pod_ports, self.pods.next().await, declared_ports);
        apply(&mut needs.servers, self.nodes.next().await, server_addresses);
    }

    /// Returns when it has changed `needs`. Cancel-safe.
    pub(super) async fn changed(&mut self, needs: &mut Needs) {
        loop {
            let is_changed = tokio::select! {
                change = self.pods.next() => apply(&mut needs.pod_ports, change, declared_ports),
                change = self.nodes.next() => apply(&mut needs.servers, change, server_addresses),
            };
            if is_changed {
                break;
            }
        }
        // Each pass over the firewall takes a second, so it covers all changes so far.
        while let Some(change) = self.pods.try_next() {
            apply(&mut needs.pod_ports, change, declared_ports);
        }
        while let Some(change) = self.nodes.try_next() {
            apply(&mut needs.servers, change, server_addresses);
        }
    }
}

/// Returns whether `known` has changed.
fn apply<K: Object, T: Clone + PartialEq>(
    known: &mut BTreeMap<String, Vec<T>>,
    change: Change<K>,
    read: fn(&K) -> Vec<T>,
) -> bool {
    let (before, uid) = (known.clone(), |object: &K| object.uid().unwrap_or_default());
    match change {
        Change::Listed(all) => *known = all.iter().map(|object| (uid(object), read(object))).collect(),
        Change::Applied(object) => drop(known.insert(uid(&object), read(&object))),
        Change::Deleted(object) => drop(known.remove(&uid(&object))),
    }
    known.retain(|_, values| !values.is_empty());
    *known != before
}

fn declared_ports(pod: &Pod) -> Vec<String> {
    let phase = pod.status.as_ref().and_then(|status| status.phase.as_deref());
    let has_ended = matches!(phase, Some("Succeeded" | "Failed"));
    let spec = pod.spec.iter().filter(|spec| spec.host_network == Some(true) && !has_ended);
    let ports = spec.flat_map(litek8s_podspec::host_ports);
    let reachable = ports.filter(|port| !port.ip.is_some_and(|ip| ip.is_loopback()));
    reachable.map(|port| format!("{}/{}", port.port, port.protocol)).collect()
}

fn server_addresses(node: &Node) -> Vec<IpAddr> {
    let spec = node.spec.iter().filter(|_| node.labels().contains_key(LABEL_CONTROL_PLANE));
    let networks = spec.flat_map(|spec| spec.pod_cidrs.iter().flatten());
    networks.filter_map(|network| network.parse::<IpNet>().ok()).map(pod_side).collect()
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use serde_json::json;

    use super::*;

    fn pod(uid: &str, host_network: bool, phase: &str, port: u16) -> Arc<Pod> {
        let ports =
            json!([{"containerPort": port, "hostPort": port}, {"containerPort": 53, "hostIP": "127.0.0.1"}]);
        let spec = json!({"hostNetwork": host_network, "containers": [{"name": "c", "ports": ports}]});
        let pod = json!({"metadata": {"uid": uid}, "spec": spec, "status": {"phase": phase}});
        Arc::new(serde_json::from_value(pod).unwrap())
    }

    #[test]
    fn a_port_is_open_while_a_pod_on_the_hosts_network_declares_it() {
        let mut needs = Needs::default();
        let pods = vec![
            pod("a", true, "Running", 9100),
            pod("b", false, "Running", 80),
            pod("c", true, "Failed", 81),
        ];
        assert!(apply(&mut needs.pod_ports, Change::Listed(pods.clone()), declared_ports));
        assert!(!apply(&mut needs.pod_ports, Change::Applied(pods[1].clone()), declared_ports));
        let saved: Needs = serde_json::from_value(json!(needs)).unwrap();
        assert_eq!(saved.added_to(Access::default()).cluster_ports, ["9100/tcp".parse().unwrap()].into());
        assert!(apply(&mut needs.pod_ports, Change::Deleted(pods[0].clone()), declared_ports));
        assert_eq!(needs, Needs::default());
    }

    #[test]
    fn the_file_of_the_first_release_that_has_it_is_read() {
        let saved: Needs =
            serde_json::from_str(include_str!("../../../compat/releases/firewall.json")).unwrap();
        let access = saved.added_to(Access::default());
        assert_eq!(access.cluster_ports, ["9100/tcp".parse().unwrap()].into());
        assert_eq!(access.servers, [IpAddr::from([10, 42, 0, 1])].into());
    }

    #[test]
    fn only_a_servers_own_address_in_the_mesh_counts() {
        let addresses = |labels: serde_json::Value| {
            let node = json!({"metadata": {"labels": labels}, "spec": {"podCIDRs": ["10.42.3.0/24"]}});
            server_addresses(&serde_json::from_value(node).unwrap())
        };
        assert_eq!(addresses(json!({LABEL_CONTROL_PLANE: "true"})), [IpAddr::from([10, 42, 3, 1])]);
        assert!(addresses(json!({})).is_empty());
    }
}
