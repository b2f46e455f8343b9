//! Connects the mesh's task with the API: Nodes go in, annotations and conditions come out.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;

use futures::future::BoxFuture;
use ipnet::IpNet;
use k8s_openapi::api::core::v1::Node;
use litek8s_client::{Client, Session, Subscription};
use litek8s_plan::VipPorts;
use litek8s_plan::mesh::MeshGateways;
use tokio::sync::{mpsc, watch};
use tokio_util::sync::CancellationToken;

use super::members::{Heard, Seen};
use super::tls::TlsRelay;
use super::{Means, MeshMetrics, Says, say};
use crate::Options;
use crate::change::NodeProjection;
use crate::component::{Component, Context, Mode};

/// The capacity of the channel for changes of Nodes.
const CHANGES: usize = 256;

/// This node's part of the mesh.
pub(crate) struct Mesh {
    means: Means,
    metrics: MeshMetrics,
    client: Client,
    tls: TlsRelay,
    /// Gets the addresses of the API servers. `None` beside a kubelet: a pod reaches the API through a Service IP,
    /// which is not the address of a node.
    servers: Option<watch::Sender<BTreeSet<IpAddr>>>,
}

impl Mesh {
    /// `None` on a node that is not in the mesh.
    pub(crate) fn new(
        context: &Context<'_>,
        gateways: watch::Receiver<Option<MeshGateways>>,
        vips: watch::Receiver<BTreeMap<IpNet, VipPorts>>,
    ) -> Option<Self> {
        let Context { options, client, .. } = context;
        // Every agent exports the same series.
        let metrics = MeshMetrics::new(&context.metrics);
        let standalone = context.mode == Mode::Standalone;
        let (servers_tx, servers_rx) = watch::channel(BTreeSet::new());
        let ((tls_wanted, wanted), (links, tls_links)) =
            (watch::channel(Default::default()), watch::channel(Default::default()));
        let means = Means {
            node: client.node_name().to_owned(),
            addresses: context.addresses.clone(),
            external: options.node_external_ip.clone(),
            dialled: servers_rx,
            gateways,
            vips,
            names: options.wireguard_endpoint.clone(),
            port: options.wireguard_port,
            maps: options.port_mapping && standalone,
            connects_pods: standalone,
            state_dir: options.state_dir.clone(),
            results: context.probes.mesh.clone(),
            tls_wanted,
            tls_links,
        };
        let tls = TlsRelay { wireguard_port: means.port, wanted, links };
        let mesh =
            Self { means, metrics, client: client.clone(), tls, servers: standalone.then_some(servers_tx) };
        options.mesh.unwrap_or(standalone).then_some(mesh)
    }
}

impl Component for Mesh {
    fn name(&self) -> &'static str {
        "mesh"
    }

    fn run(self: Box<Self>, shutdown: CancellationToken) -> BoxFuture<'static, anyhow::Result<()>> {
        let Self { means, metrics, client, tls, servers } = *self;
        Box::pin(async move {
            let (nodes_tx, nodes_rx) = mpsc::channel(CHANGES);
            let (says_tx, says_rx) = watch::channel(Says::default());
            let nodes = client.nodes();
            let sessions = client.each_session(|session: Session| {
                if let Some(servers) = &servers {
                    servers.send_replace(session.server_addresses().borrow().clone());
                }
                let (client, nodes, says) =
                    (&client, forward(nodes.resubscribe(), &nodes_tx), says_rx.clone());
                async move {
                    tokio::join!(nodes, say::keep(client, &session, says));
                }
            });
            tokio::select! {
                () = super::run(means, nodes_rx, says_tx, metrics, shutdown) => {}
                _ = futures::future::join(sessions, tls.keep(&client)) => {}
            }
            Ok(())
        })
    }

    async fn cleanup(options: &Options) -> anyhow::Result<()> {
        super::remove(&options.state_dir).await
    }
}

async fn forward(mut nodes: Subscription<Node>, mesh: &mpsc::Sender<Heard>) {
    let mut projection = NodeProjection::new(Seen::of);
    loop {
        if let Some(change) = projection.apply(nodes.next().await)
            && mesh.send(change).await.is_err()
        {
            return;
        }
    }
}
