//! Tells the leader about damage that a command's job has found, so that it stays in the BackupConfig's status.

use std::time::Duration;

use anyhow::{Context, Result};
use k8s_openapi::jiff::Timestamp;
use kube::Api;
use kube::api::{Patch, PatchParams};
use litek8s_crds::backup::{ANNOTATION_DAMAGE_REPORT, BackupConfig, NAME};
use litek8s_daemon::errln;
use serde_json::json;
use tokio::time::{sleep, timeout};

use super::config;
use super::runner::Runner;

const POLL_INTERVAL: Duration = Duration::from_millis(200);
const LEADER_TIMEOUT: Duration = Duration::from_secs(15);

impl Runner {
    /// A report that fails is only a warning, because the command goes on to deal with the damage itself. The leader repairs
    /// only the repositories that are in force.
    pub(crate) async fn report_damage(&self, message: &str) {
        let Some(status) = &self.status else { return };
        match self.annotate(&status.repository_id, message).await {
            Ok(()) => errln!(
                "The damage is now in the status of the BackupConfig. The next backup run repairs the repository and stores \
                 the affected files again; `litek8s backup run` starts one."
            ),
            Err(error) => errln!("warning: failed to record the damage in the BackupConfig: {error:#}"),
        }
    }

    /// Reports that the snapshot `id` could not be restored, unless the status has that already.
    pub(crate) async fn report_snapshot(&self, id: &str, message: &str) {
        if !self.damaged().iter().any(|it| id.starts_with(it)) {
            self.report_damage(message).await;
        }
    }

    async fn annotate(&self, known_id: &str, message: &str) -> Result<()> {
        // Another disk may have been attached since the leader last opened the repository.
        let repository = self.list().await.map_or_else(|_| known_id.to_owned(), |it| it.repository_id);
        let word = Timestamp::now().to_string();
        let annotations = json!({ANNOTATION_DAMAGE_REPORT: format!("{word} {repository} {message}")});
        let patch = Patch::Merge(json!({"metadata": {"annotations": annotations}}));
        Api::<BackupConfig>::all(self.client.clone()).patch(NAME, &PatchParams::default(), &patch).await?;
        let taken = async {
            while config(&self.client).await?.status.is_none_or(|status| status.damage_report != word) {
                sleep(POLL_INTERVAL).await;
            }
            Ok(())
        };
        timeout(LEADER_TIMEOUT, taken).await.context("the leader has not taken the report yet")?
    }
}
