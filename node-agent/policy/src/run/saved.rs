//! What an earlier agent has left. A damaged or outdated file is not used while a pod may depend on what it lacks.

use litek8s_client::diagnostics::{Entry, Kind};
use litek8s_crds::policy::NodeRules;

use crate::checkpoint::{Checkpoints, revision_of_0_4};
use crate::orphans::Unlisted;

pub(super) struct Saved {
    /// `None` if they are unknown. The kernel's table then stays as it is until a server has listed them.
    pub(super) rules: Option<NodeRules>,
    pub(super) revision: u32,
    /// `None` if their file is damaged.
    pub(super) orphans: Option<Vec<Unlisted>>,
    /// Whether the kernel has a table. Without one, as after a boot, no running pod is isolated.
    pub(super) has_table: bool,
}

impl Saved {
    /// `in_force` is the revision of the kernel's table. Also returns an entry for each file that makes pods wait.
    pub(super) fn load(
        checkpoints: &Checkpoints,
        has_table: bool,
        in_force: Option<u32>,
    ) -> (Self, Vec<Entry>) {
        let mut damage = Vec::new();
        let current = checkpoints.load_with_revision().and_then(|saved| {
            let is_current = saved
                .as_ref()
                .zip(in_force)
                .is_none_or(|((rules, revision), it)| *revision == it || revision_of_0_4(rules) == it);
            anyhow::ensure!(is_current, "the saved policies differ from those that are enforced");
            Ok(saved)
        });
        let saved = current.unwrap_or_else(|error| {
            tracing::warn!(%error, "failed to load the saved network policies; no pod starts until they are listed");
            damage.push(Entry::failed(Kind::Checkpoint, checkpoints.rules.path().display(), error));
            None
        });
        let (mut rules, revision) = saved.map_or((None, 0), |(rules, revision)| (Some(rules), revision));
        let orphans = match checkpoints.orphans.load() {
            Ok(orphans) => Some(orphans),
            Err(error) if has_table => {
                tracing::warn!(%error, "failed to read the deleted pods that still run; no pod starts until a server answers");
                damage.push(Entry::failed(Kind::Checkpoint, checkpoints.orphans.path().display(), error));
                // A table of the saved rules alone would open those pods.
                rules = None;
                None
            }
            Err(error) => {
                tracing::warn!(%error, "failed to read the deleted pods that ran before; none is isolated now, continuing");
                None
            }
        };
        (Self { rules, revision, orphans, has_table }, damage)
    }
}
