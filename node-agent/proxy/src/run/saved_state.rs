//! When the proxy continues from its checkpoint, when it saves one, and what it tells `doctor` about that.

use litek8s_client::diagnostics::{Entry, Kind, Slot};
use litek8s_daemon::checkpoint::Checkpoint;
use tokio::sync::{oneshot, watch};
use tokio::task::spawn_blocking;

use crate::checkpoint::Saved;
use crate::dataplane::Dataplane;
use crate::host_ports::SavedClaims;

pub(super) struct SavedState {
    /// `None` for a proxy without a state directory.
    pub(super) checkpoint: Option<Checkpoint>,
    pub(super) to_save: watch::Sender<Saved>,
    /// Taken when the checkpoint is restored.
    pub(super) claims: Option<oneshot::Sender<SavedClaims>>,
    pub(super) diagnostics: Slot,
}

impl SavedState {
    /// Completes the index from the checkpoint, unless the kernel has working rules of newer objects.
    pub(super) async fn restore(&mut self, mut dataplane: Box<Dataplane>) -> anyhow::Result<Box<Dataplane>> {
        let Some(checkpoint) = self.checkpoint.clone().filter(|_| self.claims.is_some()) else {
            return Ok(dataplane);
        };
        let path = checkpoint.path().display().to_string();
        let loaded;
        (loaded, dataplane) = spawn_blocking(move || {
            let loaded = load(&checkpoint, &mut dataplane);
            if !matches!(loaded, Ok(Some(_))) && let Err(error) = dataplane.exempt_servers() {
                tracing::warn!(%error, "failed to exempt the servers from the previous agent's rules, continuing");
            }
            (loaded, dataplane)
        }).await?;
        match loaded {
            Ok(None) => {}
            Ok(Some(saved)) => {
                tracing::info!(path, "no server has listed the Services yet, continuing from the checkpoint");
                if let Some(claims) = self.claims.take() {
                    // Nobody listens if the ports have been decided from the API meanwhile.
                    drop(
                        claims.send(SavedClaims {
                            services: saved.services.clone(),
                            owners: saved.ports.clone(),
                        }),
                    );
                }
                dataplane.index.restore(saved);
            }
            Err(error) => {
                tracing::warn!(%error, "failed to restore Services; their rules stay as they are until a server answers");
                self.diagnostics.set([Entry::failed(Kind::Checkpoint, path, error)]);
            }
        }
        Ok(dataplane)
    }

    /// Saves the inputs of the rules that are in the kernel, if they all come from a server.
    pub(super) fn save(&self, dataplane: &Dataplane) {
        if self.checkpoint.is_some() && !dataplane.index.is_restored() {
            let next = dataplane.index.to_saved(dataplane.ruleset.revision());
            self.to_save.send_modify(|saved| saved.replace(next));
            self.diagnostics.set([]);
        }
    }
}

fn load(checkpoint: &Checkpoint, dataplane: &mut Dataplane) -> anyhow::Result<Option<Saved>> {
    let Some(saved) = Saved::load(checkpoint, &dataplane.index.node().topology.node)? else {
        return Ok(None);
    };
    let path = checkpoint.path().display();
    // The last changes are then lost, as after a boot. The newer rules would fail requests until a server answers.
    let is_needed = dataplane.index.inherits_unreachable(&saved);
    anyhow::ensure!(
        is_needed || dataplane.may_restore(saved.revision)?,
        "{path} is older than the rules in the kernel"
    );
    Ok(Some(saved))
}
