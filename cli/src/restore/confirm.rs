//! `litek8s restore confirm`: tells a restored cluster that it is the live one, so that it resumes its backups.

use anyhow::{Context, Result};
use k8s_openapi::api::core::v1::Namespace;
use k8s_openapi::jiff::Timestamp;
use kube::api::{Patch, PatchParams};
use kube::{Api, Client, ResourceExt};
use litek8s_crds::backup::{BackupConfig, NAME, SECRET_NAMESPACE};
use litek8s_daemon::{errln, outln};
use litek8s_protocol::backup::{Snapshot, timeline};
use serde_json::json;

use super::consent::Consent;
use crate::repository::catalog::{Catalog, describe, moment};
use crate::repository::jobs::{Jobs, Running};

#[derive(Debug, clap::Args)]
pub(super) struct Confirm {
    #[command(flatten)]
    consent: Consent,
}

impl Confirm {
    pub(super) async fn run(self, client: &Client, running: &Running) -> Result<()> {
        let namespaces = Api::<Namespace>::all(client.clone());
        let system =
            namespaces.get(SECRET_NAMESPACE).await.context("failed to read the namespace kube-system")?;
        let Some(restored) = system.annotations().get(timeline::UNCONFIRMED) else {
            outln!("this cluster has no restore to confirm");
            return Ok(());
        };
        outln!("This cluster was restored at {restored}. Confirm that it is the live one:");
        let config = Api::<BackupConfig>::all(client.clone()).get_opt(NAME).await;
        if let Some(config) = config.context("failed to read the BackupConfig")? {
            outln!(
                "  - Its backups to {} resume, and become the newest restore points.",
                config.spec.repository
            );
            outln!("  - The backups from before the restore are kept.");
            match read_catalog(client, running).await {
                Ok(catalog) => warn_of_other_copy(&catalog, &system, restored.parse().ok()),
                Err(error) => errln!("warning: failed to look for newer backups: {error:#}"),
            }
        } else {
            outln!("  - It can then be backed up with `litek8s backup init`.");
        }
        if !self.consent.ask().await? {
            return Ok(());
        }
        let patch = Patch::Merge(json!({"metadata": {"annotations": {timeline::UNCONFIRMED: null}}}));
        let patched = namespaces.patch(SECRET_NAMESPACE, &PatchParams::default(), &patch).await;
        patched.context("failed to confirm the restore")?;
        outln!("the restore is confirmed");
        Ok(())
    }
}

async fn read_catalog(client: &Client, running: &Running) -> Result<Catalog> {
    Catalog::read(&Jobs::new(client.clone(), running.clone()).await?).await
}

/// This cluster has written nothing since its restore, so any later backup comes from another copy of it.
fn warn_of_other_copy(catalog: &Catalog, system: &Namespace, restored: Option<Timestamp>) {
    let is_later = |it: &&Snapshot| {
        Some(&it.tags.cluster) == system.metadata.uid.as_ref() && restored.is_some_and(|at| moment(it) > at)
    };
    if let Some(later) = catalog.backups.iter().rfind(is_later) {
        errln!(
            "warning: another copy of this cluster has made the {} since the restore, and may still be running. \
             Do not confirm a rehearsal",
            describe(later)
        );
    }
}
