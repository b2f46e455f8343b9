//! Removes what pods have left that have no checkpoint and that the API does not know.

use std::collections::BTreeSet;
use std::time::Duration;

use litek8s_client::Backoff;
use litek8s_runtime::Sandbox;
use tokio::task::spawn_blocking;

use super::Pods;
use crate::checkpoint;
use crate::host::{Host, PODS};
use crate::pod::uid;
use crate::volumes::PROJECTED;

const BACKOFF: Backoff = Backoff::new(Duration::from_millis(500), Duration::from_secs(10));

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
            self.remove_orphan(orphan).await;
        }
    }

    async fn remove_orphan(&mut self, uid: String) {
        let (host, sandbox) = (self.host.clone(), self.unclaimed.remove(&uid));
        // The first attempt frees its ports and devices before another pod is admitted.
        let mut stopped = stop(&host, &uid, sandbox.as_ref()).await;
        if let Err(error) = &stopped {
            tracing::warn!(
                uid,
                error = format!("{error:#}"),
                retry = true,
                "failed to remove orphaned pod, retrying"
            );
        }
        // A driver may be absent and a mount may hang, so no other pod waits for the rest.
        let (volumes, directory) = (host.pod_volumes(&uid), host.pod_dir(&uid));
        self.orphans.insert(uid.clone());
        self.workers.spawn(async move {
            let mut backoff = BACKOFF;
            while stopped.is_err() {
                tokio::time::sleep(backoff.next_delay()).await;
                stopped = stop(&host, &uid, sandbox.as_ref()).await;
            }
            volumes
                .release(|error| {
                    tracing::warn!(
                        uid,
                        %error,
                        retry = true,
                        "failed to remove an orphan's volumes, retrying"
                    )
                })
                .await;
            if let Ok(Err(error)) = spawn_blocking(move || checkpoint::remove_pod_files(&directory)).await {
                tracing::warn!(
                    uid,
                    %error,
                    retry = true,
                    "failed to remove an orphan's files, retrying at the next start"
                );
            }
            uid
        });
    }
}

/// Ends a pod's processes, and frees its devices and addresses.
async fn stop(host: &Host, uid: &str, sandbox: Option<&Sandbox>) -> anyhow::Result<()> {
    if let Some(sandbox) = sandbox {
        sandbox.destroy().await?;
    }
    host.devices.release(uid);
    host.network.tear_down(uid).await.map_err(anyhow::Error::from)
}
