//! `litek8s peer`: the laptops and phones of the mesh. A private key is only ever written to the command's output.

mod add;
mod configuration;
mod key;
mod policies;
mod remove;
mod services;
mod vips;

use anyhow::Context;
use futures::future::BoxFuture;
use kube::api::ListParams;
use kube::{Api, Client, ResourceExt};
use litek8s_client::transport;
use litek8s_command::ClientArgs;
use litek8s_command::output::{Format, Output, columns};
use litek8s_crds::MeshPeer;
use tokio_util::sync::CancellationToken;

/// The arguments of `litek8s peer`.
#[derive(Debug, clap::Args)]
pub struct Command {
    #[command(flatten)]
    client: ClientArgs,
    #[command(subcommand)]
    action: Action,
}

#[derive(Debug, clap::Subcommand)]
enum Action {
    /// Add a device, and print its WireGuard configuration and a QR code. The private key is not
    /// stored anywhere
    Add(Box<add::Add>),
    /// Show each device's addresses, relay and state
    #[command(visible_alias = "ls")]
    List(Output),
    /// Remove a device's access, and wait until its relay confirms the removal
    #[command(visible_alias = "rm")]
    Remove(remove::Remove),
}

impl Command {
    /// Runs the command.
    ///
    /// # Errors
    /// When a request fails, the peer is refused, its relay does not confirm in time, or after `shutdown`.
    pub fn run(self, shutdown: CancellationToken) -> BoxFuture<'static, anyhow::Result<()>> {
        Box::pin(async move {
            let config = self.client.config().await?;
            let server =
                config.cluster_url.host().and_then(|host| host.trim_matches(['[', ']']).parse().ok());
            let client = transport::command_client(config)?;
            let finished = match self.action {
                Action::Add(add) => Some(add.run(&client, server, &shutdown).await),
                Action::List(output) => shutdown.run_until_cancelled(list(&client, output.format)).await,
                Action::Remove(remove) => shutdown.run_until_cancelled(remove.run(&client)).await,
            };
            finished.context("interrupted")?.map_err(litek8s_command::advise)
        })
    }
}

async fn list(client: &Client, format: Format) -> anyhow::Result<()> {
    let listed = Api::<MeshPeer>::all(client.clone()).list(&ListParams::default()).await;
    let peers = listed.context("failed to list MeshPeers")?.items;
    let head = ["NAME", "ADDRESSES", "RELAY", "ENDPOINT", "STATUS"];
    Ok(format.print(columns(head, peers.iter().map(row)), &peers)?)
}

fn row(peer: &MeshPeer) -> [String; 5] {
    let status = peer.status.clone().unwrap_or_default();
    let state = match (peer.condition(MeshPeer::READY), peer.condition(MeshPeer::CONNECTED)) {
        (None, _) => MeshPeer::PENDING.to_owned(),
        (Some(ready), _) if ready.status != "True" => format!("{}: {}", ready.reason, ready.message),
        (Some(_), Some(connected)) if connected.status == "True" => "Connected".to_owned(),
        (Some(_), _) => "Disconnected".to_owned(),
    };
    [peer.name_any(), status.addresses.join(","), status.relay, status.endpoint, state]
        .map(|cell| if cell.is_empty() { "-".to_owned() } else { cell })
}
