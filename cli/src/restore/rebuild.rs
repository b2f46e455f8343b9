//! The part of `litek8s cluster apply --recovery-file` that follows the installation. It restores every volume that it
//! can, and says what is still missing. Neither a node that is off nor a volume that fails stops it.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use anyhow::{Context, Result};
use futures::future::{BoxFuture, join_all};
use k8s_openapi::api::core::v1::{ConfigMap, Node, PersistentVolumeClaim};
use kube::{Api, Client, ResourceExt};
use litek8s_client::Selector;
use litek8s_client::local_volumes::UNMEASURED_PATH;
use litek8s_cluster::flags;
use litek8s_cluster::record::Record;
use litek8s_daemon::outln;
use litek8s_protocol::backup::Snapshot;
use tokio::time::{Instant, sleep};

use super::consent::Consent;
use super::lost;
use super::plan::Request;
use super::sources::Sources;
use crate::inventory::{self, Volume};
use crate::repository::catalog::{Catalog, describe, moment};
use crate::repository::jobs::Running;

/// How long a node gets to connect to the restored server if its machine is known to be on, and if it is not.
const RUNNING_TIMEOUT: Duration = Duration::from_secs(180);
const UNKNOWN_TIMEOUT: Duration = Duration::from_secs(30);
const POLL_INTERVAL: Duration = Duration::from_secs(1);

/// Restores the volumes whose data is on none of the nodes that answer. `running` names the machines that are on.
///
/// Returns a sentence for everything that is still missing, with the command that gets it back.
///
/// # Errors
/// When the API does not answer.
pub fn restore_volumes(client: Client, running: BTreeSet<String>) -> BoxFuture<'static, Result<Vec<String>>> {
    Box::pin(async move {
        let request = Request { left_out: silent_nodes(&client, &running).await?, ..Request::default() };
        let all = lost::inventory(&client, &request).await?;
        let lost = lost::find(&client, &all, &request).await?;
        let sources = Sources::read(&client, Running::default()).await?;
        let consent = Consent { dry_run: false, yes: true };
        let left = lost::restore_each(&sources, &all, &lost, &request, consent).await?;
        let mut missing = Vec::from_iter(left.iter().map(ToString::to_string));
        missing.extend(request.left_out.iter().filter_map(|node| on_silent_node(node, &all)));
        let claims = litek8s_client::list::<PersistentVolumeClaim>(&client, Selector::all()).await;
        let claims = claims.context("failed to list the PVCs")?;
        let claims =
            claims.iter().map(|it| format!("{}/{}", it.namespace().unwrap_or_default(), it.name_any()));
        let reserved = all.iter().filter(|it| it.phase.is_some()).filter_map(|it| it.claim.clone());
        missing.extend(newer_than_cluster(&sources.catalog, &claims.chain(reserved).collect()));
        Ok(missing)
    })
}

/// For each server, the flags that it had before the last restore and lacks now.
///
/// # Errors
/// When the API does not answer.
pub fn lost_flags(client: Client) -> BoxFuture<'static, Result<BTreeMap<String, Vec<String>>>> {
    Box::pin(async move {
        let records = Api::<ConfigMap>::namespaced(client, "kube-system");
        let mut data = [BTreeMap::new(), BTreeMap::new()];
        for (data, Record(name)) in data.iter_mut().zip([flags::FORMER, flags::CURRENT]) {
            let record = records.get_opt(name).await.context("failed to read the servers' flags")?;
            *data = record.and_then(|it| it.data).unwrap_or_default();
        }
        Ok(flags::lost(&data[0], &data[1]))
    })
}

/// Waits for the nodes to report their volumes, and returns the names of the nodes that have not.
async fn silent_nodes(client: &Client, running: &BTreeSet<String>) -> Result<BTreeSet<String>> {
    let nodes =
        litek8s_client::list::<Node>(client, Selector::all()).await.context("failed to list the nodes")?;
    let unless_it_answers = |node: String| async move {
        let deadline =
            Instant::now() + if running.contains(&node) { RUNNING_TIMEOUT } else { UNKNOWN_TIMEOUT };
        let mut has_said = false;
        while inventory::directories(client, &node, UNMEASURED_PATH).await.is_err() {
            if Instant::now() >= deadline {
                outln!("{node} does not answer, so its volumes are left as they are");
                return Some(node);
            }
            if !std::mem::replace(&mut has_said, true) {
                outln!("waiting for {node} to report its volumes");
            }
            sleep(POLL_INTERVAL).await;
        }
        None
    };
    Ok(join_all(inventory::with_volumes(&nodes).map(unless_it_answers)).await.into_iter().flatten().collect())
}

fn on_silent_node(node: &str, all: &[Volume]) -> Option<String> {
    let bound = all.iter().filter(|it| it.node == node && it.phase.as_deref() == Some("Bound"));
    let claims = Vec::from_iter(bound.filter_map(|it| it.claim.as_deref())).join(", ");
    (!claims.is_empty()).then(|| {
        format!(
            "The data of {claims} is on {node}, which does not answer. Turn that machine on. If it is gone for good, run \
             `litek8s cluster remove {node}`, and then `litek8s restore claim --missing --from {node} --node NODE`"
        )
    })
}

/// The claims that were created and backed up after the cluster's last snapshot. They are named with the ID of their
/// backup, because an application that is applied again starts empty, and its next backup is then the newest.
fn newer_than_cluster(catalog: &Catalog, known: &BTreeSet<String>) -> Vec<String> {
    let own = || catalog.backups.iter().filter(|it| catalog.other_owner(it).is_none());
    let Some(server) = own().rfind(|it| it.tags.server) else { return Vec::new() };
    let later = own().filter(|it| moment(it) > moment(server) && !known.contains(&it.tags.claim));
    let newest: BTreeMap<&String, &Snapshot> = later.map(|it| (&it.tags.claim, it)).collect();
    let sentence = |(claim, backup): (&String, &Snapshot)| {
        format!(
            "{claim} was created after the cluster's last snapshot, and has the {}. Before you apply its application \
             again, run `litek8s restore claim {claim} --point {:.8}`",
            describe(backup),
            backup.id
        )
    };
    newest.into_iter().map(sentence).collect()
}

#[cfg(test)]
mod tests {
    use k8s_openapi::apimachinery::pkg::apis::meta::v1::Time;
    use k8s_openapi::jiff::Timestamp;
    use serde_json::{from_value, json};

    use super::*;

    #[test]
    fn only_a_claim_that_the_snapshot_cannot_know_is_named() {
        let backups =
            [("deleted", "own"), ("", "own"), ("known", "own"), ("foreign", "other"), ("new", "own")];
        let backups = backups.into_iter().zip(1..).map(|((claim, cluster), second)| {
            let tags =
                json!({"complete": true, "server": claim.is_empty(), "claim": claim, "cluster": cluster});
            let time = Time(Timestamp::from_second(second).unwrap());
            Snapshot::new(format!("id{second}"), time, from_value(tags).unwrap())
        });
        let catalog = Catalog::new(backups.collect(), Some("own".to_owned()));
        let named = newer_than_cluster(&catalog, &["known".to_owned()].into());
        assert!(
            named.len() == 1 && named[0].ends_with("`litek8s restore claim new --point id5`"),
            "{named:?}"
        );
    }

    #[test]
    fn a_silent_node_is_listed_only_with_the_claims_that_it_has() {
        let volume = Volume::new("pvc-1".to_owned(), "a", "/s".into(), Some("n/db".to_owned()));
        let all = [Volume { phase: Some("Bound".to_owned()), ..volume }];
        assert!(on_silent_node("a", &all).unwrap().starts_with("The data of n/db is on a,"));
        assert_eq!(on_silent_node("spare", &all), None);
    }
}
