//! The orphans on disk, because their processes outlive the agent. The file exists only while the node has some.

use std::io;
use std::path::Path;

use litek8s_daemon::checkpoint::Checkpoint;
use serde::{Deserialize, Serialize};

use super::Unlisted;

const FILE: &str = "orphaned-pods.json";
const VERSION: u32 = 1;

#[derive(Serialize, Deserialize)]
struct Stored {
    version: u32,
    pods: Vec<Unlisted>,
}

#[derive(Clone)]
pub(crate) struct OrphanCheckpoint(Checkpoint);

impl OrphanCheckpoint {
    pub(crate) fn new(state_dir: &Path) -> Self {
        Self(Checkpoint::new(state_dir, FILE))
    }

    /// None if the file cannot be used.
    pub(crate) fn load(&self) -> Vec<Unlisted> {
        let stored = self.0.load::<Stored>().inspect_err(|error| {
            tracing::warn!(%error, "failed to load the deleted pods that still run; they are no longer isolated");
        });
        let stored = stored.ok().flatten().filter(|stored| stored.version == VERSION);
        stored.map(|stored| stored.pods).unwrap_or_default()
    }

    /// Blocks until the disk has them.
    pub(crate) fn save(&self, pods: Vec<Unlisted>) -> io::Result<()> {
        if pods.is_empty() { self.0.remove() } else { self.0.save(&Stored { version: VERSION, pods }) }
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;
    use crate::fixtures::{PODS, attachment, policy, rules};
    use crate::orphans::unlisted;

    #[test]
    fn version_1_is_read_and_no_orphan_leaves_no_file() {
        let directory = tempfile::tempdir().unwrap();
        let fixture = Path::new(env!("CARGO_MANIFEST_DIR")).join("../../compat/releases").join(FILE);
        std::fs::copy(fixture, directory.path().join(FILE)).unwrap();
        let before = rules(vec![policy("web", 2, json!({"ingress": []}))], Vec::new());
        let checkpoint = OrphanCheckpoint::new(directory.path());
        assert_eq!(checkpoint.load(), unlisted(&before, &Default::default(), &PODS.map(attachment)));

        checkpoint.save(Vec::new()).unwrap();
        assert_eq!(std::fs::read_dir(directory.path()).unwrap().count(), 0);
    }
}
