//! The node's NodePolicy objects on disk. After a reboot with the servers away, pods start with these rules.

use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use anyhow::Context;
use litek8s_crds::policy::{Id, NodePolicy, NodePolicySpec, NodeRules};
use litek8s_daemon::files;
use tokio::sync::watch;
use tokio::task::spawn_blocking;
use tokio::time::timeout;
use tokio_util::sync::CancellationToken;

const FILE: &str = "network-policy.json";
/// How long a change of remote peers alone may stay unsaved, to spare flash memory. All else is saved at once.
const PAUSE: Duration = Duration::from_secs(5);

/// Objects that form one state.
pub(crate) type Objects = Vec<Arc<NodePolicy>>;

#[derive(Debug, Clone)]
pub(crate) struct Checkpoint(PathBuf);

impl Checkpoint {
    pub(crate) fn new(state_dir: &Path) -> Self {
        Self(state_dir.join(FILE))
    }

    /// The saved rules. Without a file they are empty.
    pub(crate) fn load(&self) -> anyhow::Result<NodeRules> {
        let read = || {
            let Some(text) = files::read_if_exists(&self.0)? else { return Ok(NodeRules::default()) };
            let parts: Vec<NodePolicySpec> = serde_json::from_str(&text)?;
            NodeRules::assemble(&parts).context("its parts do not fit together")
        };
        read().with_context(|| self.0.display().to_string())
    }

    /// Saves each state, and the last one at `shutdown`.
    pub(crate) async fn keep(&self, mut states: watch::Receiver<Objects>, shutdown: &CancellationToken) {
        let mut failing = false;
        loop {
            tokio::select! {
                biased;
                Ok(()) = states.changed() => {}
                () = shutdown.cancelled() => return,
            }
            let (checkpoint, objects) = (self.clone(), states.borrow_and_update().clone());
            let saved_part = local_part(&objects);
            let saved = spawn_blocking(move || checkpoint.write(&objects)).await;
            let saved = saved.unwrap_or_else(|error| Err(error.into()));
            if let Err(error) = &saved {
                if !failing {
                    tracing::warn!(path = %self.0.display(), %error, "failed to save network policies, retrying");
                }
                if shutdown.is_cancelled() {
                    return;
                }
                states.mark_changed();
            }
            failing = saved.is_err();
            let mut ahead = states.clone();
            let urgent = async { drop(ahead.wait_for(|objects| local_part(objects) != saved_part).await) };
            shutdown.run_until_cancelled(timeout(PAUSE, urgent)).await;
        }
    }

    fn write(&self, objects: &Objects) -> io::Result<()> {
        if objects.is_empty() {
            return self.remove();
        }
        let parts: Vec<&NodePolicySpec> = objects.iter().map(|object| &object.spec).collect();
        self.0.parent().map_or(Ok(()), files::private_directory)?;
        files::write_private(&self.0, &serde_json::to_vec(&parts)?)
    }

    /// Removes the file, and the drafts that killed agents have left of it.
    pub(crate) fn remove(&self) -> io::Result<()> {
        let Some(Ok(entries)) = self.0.parent().map(std::fs::read_dir) else { return Ok(()) };
        let is_ours = |name: &str| name == FILE || (name.starts_with(FILE) && name.ends_with(files::DRAFT));
        let mut ours = entries.flatten().filter(|entry| entry.file_name().to_str().is_some_and(is_ours));
        ours.try_for_each(|entry| std::fs::remove_file(entry.path()))
    }
}

/// The digest of the policies and of the node's own pods.
fn local_part(objects: &Objects) -> Id {
    let parts = objects.iter().map(|object| &object.spec);
    parts.filter(|part| !(part.policies.is_empty() && part.pods.is_empty())).map(|part| part.digest).sum()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_policies_of_releases_are_read() {
        let releases =
            std::fs::read_dir(concat!(env!("CARGO_MANIFEST_DIR"), "/../../compat/releases")).unwrap();
        let all = releases.map(|release| release.unwrap().path().join("pod"));
        let directories: Vec<_> = all.filter(|directory| directory.is_dir()).collect();
        assert!(!directories.is_empty());
        for directory in directories {
            let rules = Checkpoint::new(&directory).load().unwrap();
            assert_eq!(rules.policies.len(), 1);
            assert!(rules.pods.values().any(|pod| pod.name == "running"), "{rules:?}");
        }
    }

    #[tokio::test]
    async fn the_last_state_comes_back_and_a_damaged_file_is_not_an_empty_one() {
        let directory = tempfile::tempdir().unwrap();
        let checkpoint = Checkpoint::new(directory.path());
        assert_eq!(checkpoint.load().unwrap(), NodeRules::default());
        std::fs::write(&checkpoint.0, "[{").unwrap();
        assert!(format!("{:#}", checkpoint.load().unwrap_err()).contains(FILE));

        let ((sender, states), shutdown) = (watch::channel(Objects::new()), CancellationToken::new());
        let spec = NodePolicySpec { digest: Id(7), state: Id(7), ..Default::default() };
        sender.send_replace(vec![Arc::new(NodePolicy::new("part", spec))]);
        shutdown.cancel();
        checkpoint.keep(states, &shutdown).await;
        assert_eq!(checkpoint.load().unwrap().state, Id(7));

        checkpoint.write(&Objects::new()).unwrap();
        assert_eq!(std::fs::read_dir(directory.path()).unwrap().count(), 0);
    }
}
