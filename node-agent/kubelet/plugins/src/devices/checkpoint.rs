//! `devices.json` in the agent's state directory. A node that never had a plugin has none. Everything here blocks.

use std::collections::BTreeMap;
use std::io;
use std::path::Path;

use litek8s_daemon::checkpoint::Checkpoint;
use serde::{Deserialize, Serialize};

use crate::devices::allocations::Allocations;

const VERSION: u32 = 1;

#[derive(Debug, Default, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct Saved {
    version: u32,
    boot_id: String,
    pub(crate) capacity: BTreeMap<String, usize>,
    pub(crate) allocations: Allocations,
}

impl Saved {
    pub(crate) fn new(boot_id: String, capacity: BTreeMap<String, usize>, allocations: Allocations) -> Self {
        Self { version: VERSION, boot_id, capacity, allocations }
    }

    /// The answers of another boot are dropped: devices may have other paths now, and what the plugin prepared is gone.
    pub(crate) fn load(file: &Checkpoint, boot_id: &str) -> Result<Self, String> {
        let mut saved = file.load::<Self>().map_err(|error| error.to_string())?.unwrap_or_default();
        if saved.version > VERSION {
            let (path, version) = (file.path().display(), saved.version);
            return Err(format!(
                "{path} has format version {version}, and this release reads up to {VERSION}"
            ));
        }
        if saved.boot_id != boot_id {
            saved.allocations.0.iter_mut().for_each(|allocation| allocation.edits = None);
        }
        Ok(saved)
    }
}

pub(crate) fn file(state_dir: &Path) -> Checkpoint {
    Checkpoint::new(state_dir, "devices.json")
}

/// Forgets the allocations of a node whose pods have all ended.
pub fn remove_checkpoint(state_dir: &Path) -> io::Result<()> {
    file(state_dir).remove()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_file_of_version_1_is_read_and_another_boot_keeps_only_the_ids() {
        let file = file(Path::new(concat!(env!("CARGO_MANIFEST_DIR"), "/../../../compat/releases")));
        let stored: serde_json::Value = file.load().unwrap().unwrap();
        assert_eq!(serde_json::to_value(Saved::load(&file, "first").unwrap()).unwrap(), stored);
        let allocation = Saved::load(&file, "second").unwrap().allocations.0.remove(0);
        assert_eq!((allocation.ids, allocation.edits), (vec!["a".to_owned()], None));
    }
}
