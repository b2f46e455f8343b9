//! `litek8s peer remove`. Deleting the object is enough; this also finds out whether the relay has followed.

use std::time::Duration;

use anyhow::{Context, ensure};
use k8s_openapi::api::core::v1::Node;
use kube::api::{DeleteParams, ListParams};
use kube::{Api, Client, ResourceExt};
use litek8s_crds::{ExternalPeers, ExternalSessions, MeshPeer, names};
use litek8s_daemon::outln;
use tokio::time::Instant;

use crate::peer::policies;

const POLL_INTERVAL: Duration = Duration::from_millis(100);

#[derive(Debug, clap::Args)]
pub(crate) struct Remove {
    /// The name of the device
    #[arg(value_parser = litek8s_command::name_of("MeshPeer"))]
    name: String,
    /// How long to wait for the relay
    #[arg(long, value_name = "SECONDS", default_value_t = 30)]
    timeout: u16,
}

impl Remove {
    pub(crate) async fn run(&self, client: &Client) -> anyhow::Result<()> {
        let (api, name) = (Api::<MeshPeer>::all(client.clone()), &self.name);
        let peers = api.list(&ListParams::default()).await.context("failed to list MeshPeers")?.items;
        let (named, others): (Vec<_>, Vec<_>) = peers.into_iter().partition(|peer| peer.name_any() == *name);
        let peer =
            named.first().with_context(|| format!("there is no MeshPeer {name}: see `litek8s peer list`"))?;
        api.delete(name, &DeleteParams::default())
            .await
            .with_context(|| format!("failed to delete MeshPeer {name}"))?;
        policies::report(client, peer).await;
        if let Some(other) = others.iter().find(|other| other.spec.public_key == peer.spec.public_key) {
            outln!(
                "removed {name}, but MeshPeer {} has the same public key, so the device still has access",
                other.name_any()
            );
            return Ok(());
        }
        if let Some(status) = peer.status.as_ref().filter(|status| !status.relay.is_empty()) {
            let confirmed = self.await_relay(client, peer, &status.relay).await;
            confirmed.with_context(|| {
                format!("MeshPeer {name} is deleted, but the device may still have access")
            })?;
        }
        outln!("removed {name}");
        Ok(())
    }

    async fn await_relay(&self, client: &Client, peer: &MeshPeer, relay: &str) -> anyhow::Result<()> {
        let nodes = Api::<Node>::all(client.clone());
        let deadline = Instant::now() + Duration::from_secs(self.timeout.into());
        while nodes.get_opt(relay).await?.is_some_and(|node| admits(&node, peer)) {
            ensure!(
                Instant::now() < deadline,
                "Node {relay} has not confirmed the removal: check that its agent and the mesh \
                 controller are running and can reach the API"
            );
            tokio::time::sleep(POLL_INTERVAL).await;
        }
        Ok(())
    }
}

fn admits(node: &Node, peer: &MeshPeer) -> bool {
    let annotation = |name: &str| node.annotations().get(name).map(String::as_str).unwrap_or_default();
    let listed: ExternalPeers =
        annotation(names::ANNOTATION_WIREGUARD_EXTERNAL_PEERS).parse().unwrap_or_default();
    let sessions: ExternalSessions =
        annotation(names::ANNOTATION_WIREGUARD_EXTERNAL_SESSIONS).parse().unwrap_or_default();
    listed.by_name.contains_key(&peer.name_any()) || sessions.by_key.contains_key(&peer.spec.public_key)
}
