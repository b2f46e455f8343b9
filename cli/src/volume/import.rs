//! `litek8s volume import`: makes a directory on a node the volume of a claim. It moves and deletes nothing.

use std::path::PathBuf;

use anyhow::{Result, bail, ensure};
use kube::Client;
use litek8s_client::local_volumes::UNMEASURED_PATH;
use litek8s_daemon::errln;
use litek8s_protocol::local_path;
use serde_json::json;

use crate::bind::{self, Claim, check_path, create};
use crate::{agent, inventory};

const K3S_DIRECTORY: &str = "/var/lib/rancher/k3s";

#[derive(Debug, clap::Args)]
pub(super) struct Import {
    /// The absolute path of the directory on its node
    directory: PathBuf,
    /// The node that has the directory
    #[arg(long, value_name = "NAME", value_parser = litek8s_command::name_of("Node"))]
    node: String,
    /// The PVC to bind the directory to
    #[arg(long, value_name = "[NAMESPACE/]NAME", value_parser = Claim::parse)]
    claim: Claim,
}

impl Import {
    pub(super) async fn run(self, client: &Client) -> Result<()> {
        let Self { directory, node, claim } = self;
        check_path(&directory)?;
        let claim = claim.resolve(client).await?;
        let all = inventory::read(client, UNMEASURED_PATH).await?;
        if let Some(other) =
            all.iter().filter(|volume| volume.node == node).find(|volume| volume.overlaps(&directory))
        {
            bail!(
                "{directory:?} contains files of the volume {}: find it with `litek8s restore list`, and use \
                 `litek8s restore claim`",
                other.name
            );
        }
        claim.check_free(client, &all, None, (&node, &directory)).await?;
        bind::node(client, &node).await?;
        match agent::stat(client, &node, &directory.to_string_lossy(), false).await {
            Ok(found) => ensure!(found.is_directory, "{node} has no directory {directory:?}"),
            Err(error) => errln!("warning: {error:#}; importing it unchecked"),
        }
        claim.announce(
            &create(client, json!({"generateName": local_path::IMPORTED_PREFIX}), &node, &directory, &claim)
                .await?,
        );
        if directory.starts_with(K3S_DIRECTORY) {
            errln!("warning: k3s' uninstall script deletes {K3S_DIRECTORY}, and this volume with it");
        }
        Ok(())
    }
}
