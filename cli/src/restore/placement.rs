//! Where a claim's new directory goes. A volume stays on its node and on its disk, unless the flags name another place.

use anyhow::{Context, Result, bail, ensure};
use kube::{Client, ResourceExt};
use litek8s_protocol::local_path::placement::folder_of;
use litek8s_protocol::local_path::transfer::Location;
use litek8s_protocol::local_path::{self, provisioned_for};

use crate::agent;
use crate::bind::{self, Claim};
use crate::generations::Generations;
use crate::inventory::{self, Volume};
use crate::transfer::replace::default_folder;

/// The folder that is created beside an imported directory. The directory's parent belongs to its owner, and a node
/// would take the other directories in it for volumes of its own.
const BESIDE_IMPORTED: &str = "litek8s-volumes";

/// The flags that choose another place than the volume's own.
#[derive(Debug, Clone, Default, clap::Args)]
pub(crate) struct Placement {
    /// Restore to this node instead of the volume's node. With --missing, this applies only to
    /// volumes whose Node was deleted
    #[arg(long, value_name = "NAME", value_parser = litek8s_command::name_of("Node"))]
    pub(super) node: Option<String>,
    /// The parent directory on that node; by default one on the volume's current disk, or the one for
    /// new volumes
    #[arg(long, value_name = "DIR")]
    pub(super) folder: Option<String>,
}

impl Placement {
    /// The folder on `node` for a claim of this `class`. `former` is the name and the place of its last volume.
    pub(super) async fn folder(
        &self,
        client: &Client,
        claim: &Claim,
        former: Option<(&str, Location<'_>)>,
        class: Option<&str>,
        node: &str,
    ) -> Result<String> {
        let choose = async {
            let found = bind::node(client, node).await?;
            let own = found.annotations().get(local_path::DIRECTORY);
            let own = own.with_context(|| format!("{node} does not run pods"))?;
            agent::stat(client, node, own, false).await?;
            if let Some(folder) = &self.folder {
                ensure!(local_path::is_absolute(folder), "{folder:?} must be an absolute path without `..`");
                return Ok(folder.clone());
            }
            let for_new = default_folder(client, class.unwrap_or(local_path::CLASS), node, own);
            match former.filter(|(_, at)| at.node == node) {
                Some((volume, at)) if provisioned_for(at.path.as_ref()) == Some(volume) => {
                    Ok(folder_of(at.path).to_owned())
                }
                Some((_, imported)) => on_disk_of(client, imported, for_new.await.ok()).await,
                None => for_new.await,
            }
        };
        choose.await.with_context(|| format!("{claim} needs another --node or --folder"))
    }
}

/// A folder on the file system of an imported directory. The folder `for_new` volumes is preferred.
async fn on_disk_of(client: &Client, imported: Location<'_>, for_new: Option<String>) -> Result<String> {
    let device_of =
        async |path: &str| agent::stat(client, imported.node, path, false).await.map(|it| it.device);
    let beside = format!("{}/{BESIDE_IMPORTED}", folder_of(imported.path.trim_end_matches('/')));
    // If the disk is not mounted, the node refuses this folder and says why. An agent of 0.4.0 reports no device.
    let Some(device) = device_of(imported.path).await? else { return Ok(beside) };
    for folder in for_new.into_iter().chain([beside]) {
        if device_of(&folder).await? == Some(device) {
            return Ok(folder);
        }
    }
    bail!(
        "{imported} is a file system of its own, or a link to one, so a new directory beside it would be on another \
         disk. To put the files back where they are, use `litek8s restore files`"
    )
}

/// The highest generation of a volume that any node knows of.
pub(super) fn highest_generation(generations: &Generations, all: &[Volume], volume: &str) -> Option<u64> {
    generations.newest(volume).into_iter().chain(inventory::newest(all, volume)).map(|it| it.number).max()
}
