//! Removes what pods have left that have no checkpoint and that the API does not know.

use std::collections::BTreeSet;

use tokio::task::spawn_blocking;

use super::Pods;
use crate::checkpoint;
use crate::host::PODS;
use crate::pod::uid;
use crate::volumes::PROJECTED;

impl Pods {
    /// To be called after a complete list. A failure stops no other removal.
    pub(super) async fn remove_orphans(&mut self, unreadable: impl Fn(&str) -> bool) {
        let list = |name| checkpoint::pod_dirs(&self.host.state_dir.join(name)).unwrap_or_default();
        let directories = [PODS, PROJECTED].map(list).concat();
        let names = directories.iter().filter_map(|directory| directory.file_name()?.to_str());
        let mut orphans: BTreeSet<String> = names.map(str::to_owned).collect();
        orphans.extend(self.unclaimed.keys().cloned());
        orphans.extend(self.host.network.pods().await.unwrap_or_default());
        orphans.extend(self.host.csi_pods());
        orphans.extend(self.host.devices.pods());
        orphans.retain(|one| {
            !self.admitted.contains_key(one)
                && !unreadable(one)
                && self.waiting.iter().all(|pod| uid(pod) != one)
        });
        for orphan in orphans {
            if let Err(error) = self.remove_orphan(&orphan).await {
                tracing::warn!(
                    uid = orphan,
                    error = format!("{error:#}"),
                    "failed to remove orphaned pod, continuing"
                );
            }
        }
    }

    async fn remove_orphan(&mut self, uid: &str) -> anyhow::Result<()> {
        if let Some(sandbox) = self.unclaimed.remove(uid) {
            sandbox.destroy().await?;
        }
        self.host.devices.release(uid);
        self.host.network.tear_down(uid).await.map_err(anyhow::Error::msg)?;
        // A driver may be absent and a mount may hang, so no other pod waits for the rest.
        let (volumes, directory, uid) = (self.host.pod_volumes(uid), self.host.pod_dir(uid), uid.to_owned());
        self.orphans.insert(uid.clone());
        self.workers.spawn(async move {
            volumes
                .release(
                    |error| tracing::warn!(uid, %error, "failed to remove an orphan's volumes, retrying"),
                )
                .await;
            if let Ok(Err(error)) = spawn_blocking(move || checkpoint::remove_pod_files(&directory)).await {
                tracing::warn!(uid, %error, "failed to remove an orphan's files, retrying at the next start");
            }
            uid
        });
        Ok(())
    }
}
