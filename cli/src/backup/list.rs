//! `litek8s backup list`.

use anyhow::{Context, Result};
use litek8s_command::AllNamespaces;
use litek8s_command::output::{Output, columns, describe_size};
use litek8s_crds::backup::BackupConfigStatus;
use litek8s_protocol::backup::Snapshot;

use super::run::warn_of_same_disk;
use crate::bind::Claim;
use crate::repository::catalog::{Catalog, age, moment};
use crate::repository::jobs::Jobs;

#[derive(Debug, clap::Args)]
pub(super) struct List {
    /// List only the backups of this PVC, even if it has been deleted
    #[arg(value_name = "[NAMESPACE/]NAME", value_parser = Claim::parse, conflicts_with = "all_namespaces")]
    claim: Option<Claim>,
    #[command(flatten)]
    _all_namespaces: AllNamespaces,
    #[command(flatten)]
    output: Output,
}

impl List {
    pub(super) async fn run(self, jobs: &Jobs, namespace: Option<&str>) -> Result<()> {
        let catalog = Catalog::read(jobs).await?;
        let mut backups = Vec::from_iter(&catalog.backups);
        if let Some(claim) = &self.claim {
            let claim = claim.resolve(&jobs.client).await?;
            backups.retain(|it| it.tags.claim == claim.to_string());
            if backups.is_empty() {
                claim.require(&jobs.client).await.context("the repository has no backup with that name")?;
            }
        } else if let Some(namespace) = namespace {
            backups.retain(|it| it.tags.claim.starts_with(&format!("{namespace}/")));
        }
        backups.sort_by(|a, b| a.tags.claim.cmp(&b.tags.claim));
        let rows = backups.iter().map(|backup| row(backup, catalog.other_owner(backup)));
        self.output.format.print(columns(["ID", "CLAIM", "TIME", "AGE", "SIZE", "NODE"], rows), &backups)?;
        let status = jobs.config.status.clone().unwrap_or_default();
        warn_of_same_disk(&status, |name| {
            backups.iter().any(|it| {
                name == if it.tags.server { BackupConfigStatus::CLUSTER_STATE } else { &it.tags.claim }
            })
        });
        Ok(())
    }
}

fn row(backup: &Snapshot, other_owner: Option<String>) -> [String; 6] {
    let tags = &backup.tags;
    [
        format!("{:.8}", backup.id),
        if tags.server { "(server)".to_owned() } else { tags.claim.clone() },
        format!("{:.0}", moment(backup)),
        age(backup),
        describe_size(tags.bytes),
        other_owner.map_or_else(|| tags.node.clone(), |owner| format!("{} (of {owner})", tags.node)),
    ]
}
