//! The calls that mount and unmount, each between two writes of the record. A driver's word alone never removes a path
//! from the record: the kernel must agree.

use std::path::Path;
use std::sync::Arc;

use crate::{CallError, Code};

use super::Worker;
use crate::csi::disk::{self, blocking};
use crate::csi::error::{Error, Operation};
use crate::csi::messages::{Capability, UndoRequest};
use crate::csi::record::{Mount, State};
use crate::csi::request::Request;

impl Worker {
    /// Records `path`, makes its directories, and awaits the `call` that mounts it. A new path is left uncertain.
    pub(super) async fn mount(
        &mut self,
        path: &Path,
        request: &Arc<Request>,
        call: impl Future<Output = Result<(), CallError>>,
    ) -> Result<(), String> {
        let mount = Mount {
            pod_uid: (path == request.target).then(|| request.pod_uid.clone()),
            name: request.name.clone(),
            block: request.block,
            state: State::Uncertain,
        };
        let is_new = !self.record.mounts.contains_key(path);
        self.record.mounts.entry(path.to_owned()).or_insert_with(|| mount.clone());
        let (shared, record, owned, request) =
            (self.shared.clone(), self.record.clone(), path.to_owned(), request.clone());
        let prepared = blocking(move || {
            if record.is_ready(&owned) {
                return Ok(());
            }
            shared.store.save(record)?;
            disk::prepare(&owned, &request, shared.client.node_name())
        });
        let (cause, uncertain) = match prepared.await {
            Err(cause) => (format!("failed to record the volume: {cause}"), false),
            Ok(()) => match call.await {
                Ok(()) => return Ok(()),
                Err(error) => {
                    if error.code == Code::FailedPrecondition {
                        // That is how a driver says that the volume is not staged.
                        self.invalidate_staging().await;
                    }
                    (error.to_string(), error.uncertain)
                }
            },
        };
        // A refusal says nothing about an earlier call. If the driver has left a mount, the path stays as well.
        if is_new && !uncertain {
            let _ = self.forget(path, mount).await;
        }
        Err(cause)
    }

    /// Unpublishes or unstages `path`.
    pub(super) async fn undo(&mut self, path: &Path) -> Result<(), Error> {
        let Some(mount) = self.record.mounts.get(path).cloned() else { return Ok(()) };
        let operation = if mount.pod_uid.is_some() { Operation::Unpublish } else { Operation::Unstage };
        let failed = |cause: String| operation.failed(&mount.name, mount.block, cause);
        let driver = self.shared.registry.require(&self.record.id.driver).await.map_err(failed)?;
        self.set_state(path, State::Uncertain).await;
        let message =
            UndoRequest { volume_id: self.record.id.handle.clone(), path: path.display().to_string() };
        let result = match mount.pod_uid {
            Some(_) => driver.unpublish(message).await,
            None if driver.capabilities.has(Capability::StageUnstageVolume) => driver.unstage(message).await,
            None => Ok(()),
        };
        match result {
            // A volume that was deleted meanwhile, or never made, would keep its pod for ever.
            Err(error) if error.code != Code::NotFound => Err(failed(error.to_string())),
            Ok(()) | Err(_) => self.forget(path, mount.clone()).await.map_err(failed),
        }
    }

    /// Has the volume staged again before it is next published.
    pub(super) async fn invalidate_staging(&mut self) {
        if let Some(staging) = self.record.staging().map(Path::to_owned) {
            self.set_state(&staging, State::Uncertain).await;
        }
    }

    pub(super) async fn set_state(&mut self, path: &Path, state: State) {
        if self.record.mounts.get(path).is_some_and(|mount| mount.state != state) {
            self.record.set(path, state);
            self.store().await;
        }
    }

    async fn forget(&mut self, path: &Path, mount: Mount) -> Result<(), String> {
        let (shared, owned) = (self.shared.clone(), path.to_owned());
        blocking(move || disk::remove(&shared.root, &owned, &mount)).await?;
        self.record.mounts.remove(path);
        self.store().await;
        Ok(())
    }

    /// A full disk must not keep a volume from leaving the node. The stored record has every path already.
    async fn store(&self) {
        let (shared, record) = (self.shared.clone(), self.record.clone());
        if let Err(error) = blocking(move || shared.store.update(record)).await {
            tracing::warn!(handle = %self.record.id.handle, %error, "failed to update the record of a CSI volume, continuing");
        }
    }
}
