//! Where on its node a new volume goes.

use std::path::Path;

use litek8s_protocol::local_path::{self, provisioned_for};

use super::{Rooms, node_of, pattern};
use crate::node::NodeInfo;
use crate::storage::{Claim, Class, Storage, Volume};

/// The folder for a claim's volume on a node, or why it has none.
pub(crate) fn folder<'a>(
    storage: &'a Storage,
    claim: &Claim,
    class: &'a Class,
    node: &'a NodeInfo,
) -> Result<&'a str, String> {
    Ok(Rooms::new(storage).best(node, &folders(storage, claim, class, node)?, claim))
}

/// The folders that it may use; never none.
pub(crate) fn folders<'a>(
    storage: &'a Storage,
    claim: &Claim,
    class: &'a Class,
    node: &'a NodeInfo,
) -> Result<Vec<&'a str>, String> {
    let own = node.local_path.directory.as_deref();
    let own = own.ok_or_else(|| format!("node {:?} does not provide local-path volumes", node.name()))?;
    storage
        .local_path_config()
        .folders(claim.class_name(), class.node_path.as_deref(), node.name(), own)
        .map_err(|error| error.to_string())
}

/// The volume's directory, and its entry in the folder if that is another path.
pub(super) fn directory(
    folder: &str,
    volume: &str,
    claim: &Claim,
    class: &Class,
) -> Result<(String, Option<String>), String> {
    let key = &claim.reference.key;
    let entry = local_path::entry(folder, volume, &key.namespace, &key.name);
    let Some(pattern) = &class.path_pattern else { return Ok((entry, None)) };
    let relative = pattern::expand(pattern, volume, claim)?;
    if !class.allows_unsafe_path && !pattern::is_confined(pattern, &relative, claim) {
        return Err(format!(
            "the StorageClass's pathPattern expands to {relative:?}, which a PVC in another namespace could \
             also use. Start the pattern with {{{{ .PVC.Namespace }}}}/, or annotate the StorageClass with \
             allowUnsafePathPattern=true"
        ));
    }
    let is_entry = !relative.contains('/') && provisioned_for(Path::new(&relative)).is_some();
    Ok((format!("{}/{relative}", folder.trim_end_matches('/')), (!is_entry).then_some(entry)))
}

/// A volume that has files at `directory`. One that was retained there for a claim of the same name is no obstacle: that
/// is what a pattern without the volume's name is for.
pub(super) fn occupant<'a>(
    storage: &'a Storage,
    claim: &Claim,
    node: &NodeInfo,
    directory: &str,
) -> Option<&'a Volume> {
    let directory = Path::new(directory);
    storage.volumes.values().map(|it| &**it).filter(|it| node_of(it) == Some(node.name())).find(|other| {
        let path = Path::new(node.local_path.inventory.resolve(other.path.as_deref().unwrap_or_default()));
        let is_inherited = path == directory
            && other.reclaim_policy == "Retain"
            && other.claim.as_ref() == Some(&claim.reference.key);
        !is_inherited && (path.starts_with(directory) || directory.starts_with(path))
    })
}
