//! `litek8s volume list`.

use std::io::{ErrorKind, Write};

use kube::Client;
use litek8s_client::local_volumes;
use litek8s_daemon::output::{Format, columns, describe_size, print_json};

use crate::inventory::{self, Volume};

pub(crate) async fn print(client: &Client, format: Format) -> anyhow::Result<()> {
    let volumes = inventory::read(client, local_volumes::PATH).await?;
    let head = ["CLAIM", "NODE", "STATUS", "DATA", "USED", "FREE", "VOLUME", "FOLDER"];
    let printed = match format {
        Format::Json => print_json(&volumes),
        Format::Text => write!(std::io::stdout(), "{}", columns(head, volumes.iter().map(row))),
    };
    printed.or_else(|error| if error.kind() == ErrorKind::BrokenPipe { Ok(()) } else { Err(error.into()) })
}

fn row(volume: &Volume) -> [String; 8] {
    let without_object = if volume.expires.is_some() { "Deleted" } else { "Orphan" };
    let until = volume.expires.as_ref().map(|time| format!(" until {:.0}", time.0)).unwrap_or_default();
    let cells = [
        volume.claim.clone(),
        Some(volume.node.clone()),
        volume.phase.clone().or(Some(without_object.to_owned())),
        Some(format!("{:?}{until}", volume.data)),
        volume.used_bytes.map(describe_size),
        volume.available_bytes.map(describe_size),
        Some(volume.name.clone()),
        volume.path.parent().map(|folder| folder.display().to_string()),
    ];
    cells.map(|cell| cell.as_deref().unwrap_or("-").replace(char::is_control, "?"))
}
