//! The ports by which the cluster reaches this machine. No pod gets one as its `hostPort`: the translation would
//! take it from a running program, and the pod could then not even be deleted.

use std::collections::BTreeSet;
use std::net::IpAddr;

use futures::FutureExt;
use k8s_openapi::api::core::v1::{Node, Pod};
use litek8s_client::{Change, Client, Selector};
use litek8s_daemon::servers::{ServerUrl, ServersFile};
use tokio::sync::watch;

use crate::component::Context;

/// The default port for Raft. An agent does not learn of another.
const RAFT_PORT: u16 = 6444;

#[derive(Debug, Clone)]
pub(crate) struct ReservedPorts {
    client: Client,
    kubelet: u16,
    mesh: Option<u16>,
    joined: Option<ServerUrl>,
    servers: ServersFile,
    addresses: watch::Receiver<BTreeSet<IpAddr>>,
}

impl ReservedPorts {
    pub(crate) fn new(context: &Context<'_>, mesh: bool) -> Self {
        let options = context.options;
        Self {
            client: context.client.clone(),
            kubelet: context.components.pods.kubelet_port,
            mesh: mesh.then_some(options.wireguard_port),
            joined: options.join.as_ref().and_then(|url| url.parse().ok()),
            servers: ServersFile::of(&options.state_dir),
            addresses: context.addresses_in_use.clone(),
        }
    }

    /// The error says which of the pod's ports is reserved.
    pub(super) fn check(&self, pod: &Pod) -> Result<(), String> {
        for wanted in pod.spec.iter().flat_map(litek8s_podspec::host_ports) {
            let (port, protocol) = (wanted.port, wanted.protocol.as_str());
            let owner = match protocol {
                "UDP" if self.mesh == Some(port) && !self.is_only_node() => "the mesh (--wireguard-port)",
                "TCP" if self.kubelet == port => "the agent (--kubelet-port)",
                "TCP" if self.is_of_server(port) => "this machine's server",
                _ => continue,
            };
            return Err(format!("hostPort {port}/{protocol} belongs to {owner}: use another port"));
        }
        Ok(())
    }

    /// Such a node needs no mesh, and often runs a WireGuard server on the same default port.
    fn is_only_node(&self) -> bool {
        let listed = self.client.watch::<Node>(Selector::all()).next().now_or_never();
        matches!(listed, Some(Change::Listed(nodes)) if nodes.len() == 1)
    }

    fn is_of_server(&self, port: u16) -> bool {
        let is_own = |ip: IpAddr| ip.is_loopback() || self.addresses.borrow().contains(&ip);
        let is_local =
            |server: &ServerUrl| server.host() == "localhost" || server.host().parse().is_ok_and(is_own);
        let mut local = self.joined.iter().cloned().chain(self.servers.load()).filter(is_local);
        local.any(|server| [server.port(), RAFT_PORT].contains(&port))
    }
}
