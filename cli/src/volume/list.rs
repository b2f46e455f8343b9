//! `litek8s volume list`.

use kube::Client;
use litek8s_client::local_volumes;
use litek8s_command::AllNamespaces;
use litek8s_command::output::{Output, columns, describe_size};
use litek8s_daemon::errln;
use litek8s_doctor::inspect::Divergence;

use super::other::{self, Other};
use crate::inventory::{self, Volume};

#[derive(Debug, clap::Args)]
pub(super) struct List {
    #[command(flatten)]
    _all_namespaces: AllNamespaces,
    #[command(flatten)]
    output: Output,
}

#[derive(serde::Serialize)]
#[serde(untagged)]
enum Row {
    LocalPath(Box<Volume>),
    Other(Other),
}

impl List {
    /// Prints the volumes of `namespace`, or else all.
    pub(super) async fn run(self, client: &Client, namespace: Option<&str>) -> anyhow::Result<()> {
        let (own, others) = match tokio::try_join!(
            inventory::read(client, local_volumes::PATH),
            other::read(client)
        ) {
            Err(error) if matches!(error.downcast_ref(), Some(kube::Error::Api(status)) if status.code == 403) =>
            {
                let claims = other::read_claims(client).await?;
                errln!(
                    "warning: showing only the PVCs in the namespace {}; to see their nodes and usage, \
                 you need permission to list all nodes, PersistentVolumes and PVCs",
                    client.default_namespace()
                );
                (Vec::new(), claims)
            }
            all => all?,
        };
        let mut volumes: Vec<Row> = own
            .into_iter()
            .map(Box::new)
            .map(Row::LocalPath)
            .chain(others.into_iter().map(Row::Other))
            .collect();
        if let Some(namespace) = namespace {
            volumes.retain(|row| {
                let claim = match row {
                    Row::LocalPath(volume) => &volume.claim,
                    Row::Other(other) => &other.claim,
                };
                claim.as_ref().is_some_and(|claim| claim.starts_with(&format!("{namespace}/")))
            });
        }
        let head = ["CLAIM", "NODE", "STATUS", "DATA", "USED", "SIZE", "FREE", "STANDBY", "VOLUME", "FOLDER"];
        Ok(self.output.format.print(columns(head, volumes.iter().map(row)), &volumes)?)
    }
}

fn row(row: &Row) -> [String; 10] {
    let cells = match row {
        Row::LocalPath(volume) => local_path_cells(volume),
        Row::Other(other) => [
            other.claim.clone(),
            (!other.nodes.is_empty()).then(|| other.nodes.join(",")),
            other.phase.clone(),
            None,
            other.used_bytes.map(describe_size),
            other.capacity_bytes.map(describe_size),
            other.available_bytes.map(describe_size),
            None,
            other.name.clone(),
            other.source.clone(),
        ],
    };
    cells.map(|cell| cell.unwrap_or_else(|| "-".to_owned()))
}

fn local_path_cells(volume: &Volume) -> [Option<String>; 10] {
    let without_object = if volume.expires.is_some() { "Deleted" } else { "Orphan" };
    let older = match volume.diverged {
        Some(Divergence::Standby(_)) => " (diverged copy)",
        _ if volume.superseded => " (older copy)",
        _ => "",
    };
    let until = volume.expires.as_ref().map(|time| format!(" until {:.0}", time.0)).unwrap_or_default();
    [
        volume.claim.clone(),
        Some(volume.node.clone()),
        volume
            .moving_to
            .as_ref()
            .map(|node| format!("Moving to {node}"))
            .or(volume.phase.clone())
            .or(Some(without_object.to_owned())),
        Some(format!("{:?}{until}{older}", volume.data)),
        volume.used_bytes.map(describe_size),
        volume.capacity_bytes.map(describe_size),
        volume.available_bytes.map(describe_size),
        volume.standby.as_ref().map(ToString::to_string),
        Some(volume.name.clone()),
        volume.path.parent().map(|folder| folder.display().to_string()),
    ]
}
