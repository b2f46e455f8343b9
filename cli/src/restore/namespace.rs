//! `litek8s restore namespace`: puts one namespace's objects and claims back, and changes nothing outside it.
//!
//! The claims get their data first, so that no pod starts on an empty volume. From then until all objects are written, the
//! Namespace has [`ANNOTATION_RESTORING`], by which a second run continues without restoring the data again.

mod claims;
mod helm;
mod object;
mod replaced;
mod search;
mod steps;
mod vips;
mod writer;

use std::path::PathBuf;

use anyhow::{Context, Result, ensure};
use k8s_openapi::api::core::v1::{Namespace, Service};
use kube::api::ListParams;
use kube::{Api, Client, ResourceExt};
use litek8s_daemon::{errln, outln};
use litek8s_protocol::backup::Snapshot;
use serde_json::json;

use super::consent::Consent;
use super::plan::{Plan, Request};
use super::sources::Sources;
use super::when::When;
use crate::bind::Claim;
use crate::inventory::Volume;
use crate::repository::catalog::{describe, moment};
use crate::repository::jobs::Running;
use crate::repository::recovery_file::RecoveryFile;
use claims::Data;
use helm::LaterRevisions;
use object::{ANNOTATION_RESTORING, CLAIM};
use search::Search;
use steps::Step;
use writer::Writer;

/// They hold the servers' own records, such as the keys of nodes and the list of members.
const SYSTEM_NAMESPACES: [&str; 2] = ["kube-system", "kube-node-lease"];

#[derive(Debug, clap::Args)]
pub(super) struct RestoreNamespace {
    /// The namespace, which may have been deleted
    #[arg(value_parser = litek8s_command::name_of("Namespace"))]
    name: String,
    #[command(flatten)]
    when: When,
    /// The recovery file. Needed only for a backup from before a change of the passphrase
    #[arg(long, value_name = "FILE")]
    recovery_file: Option<PathBuf>,
    #[command(flatten)]
    consent: Consent,
}

impl RestoreNamespace {
    pub(super) async fn run(self, client: &Client, running: Running) -> Result<()> {
        let namespace = self.name.as_str();
        ensure!(litek8s_command::is_name(namespace), "{namespace:?} is not the name of a namespace");
        ensure!(
            !SYSTEM_NAMESPACES.contains(&namespace),
            "{namespace} holds the cluster's own records, so only `litek8s restore cluster` can restore it"
        );
        ensure!(self.when.points.len() < 2, "a namespace is restored from one backup: give one --point");
        let recovery_file = self.recovery_file.as_deref().map(RecoveryFile::read).transpose()?;
        let present = Api::<Namespace>::all(client.clone()).get_opt(namespace).await;
        let present = present.with_context(|| format!("failed to read the namespace {namespace}"))?;
        let unfinished = present.and_then(|it| it.annotations().get(ANNOTATION_RESTORING).cloned());
        let mut choice = self.when.choice();
        if choice.is_newest() {
            choice.backup.clone_from(&unfinished);
        }

        let sources = Sources::read(client, running).await?;
        let search = Search { jobs: sources.jobs()?, catalog: &sources.catalog, namespace, recovery_file };
        let (backup, objects) = search.run(&choice).await?;
        let is_resumed = unfinished.is_some_and(|id| id == backup.id);
        let writer = Writer { client, namespace };
        let mut steps = Vec::new();
        for saved in object::select(objects) {
            steps.push(Step::new(&writer, saved).await?);
        }
        let request = self.plan_claims(&sources, backup, &mut steps, is_resumed).await?;
        let volumes = Plan::new(&sources, &request).await?;
        let saved = Vec::from_iter(steps.iter().map(|step| &step.saved));
        let revisions = LaterRevisions::find(&writer, &saved).await?;

        if is_resumed {
            outln!("Continue to restore the namespace {namespace} from the {}:", describe(backup));
        } else {
            outln!("Restore the namespace {namespace} from the {}:", describe(backup));
        }
        steps::print(&steps);
        revisions.print(&saved);
        volumes.print().await?;
        warn_of_lost_vips(client, &steps).await;
        if is_resumed || !self.when.is_newest() {
            warn_of_newer(&sources, backup);
        }
        if !self.consent.ask().await? {
            return Ok(());
        }
        let replaced = steps.iter().filter_map(|step| step.replaced.as_ref());
        replaced::save(namespace, "present versions of the replaced objects, including Secrets,", replaced)?;
        replaced::save(
            &format!("{namespace}-helm"),
            "deleted revisions of Helm releases",
            revisions.objects(),
        )?;
        if !request.claims.is_empty() {
            let restored = steps::with_workloads_stopped(&writer, &steps, volumes.apply()).await;
            restored.context("no object was restored; run this again when the cause is fixed")?;
        }
        write_objects(&writer, &steps, &revisions, backup).await
    }

    /// Decides where the data of each claim comes from. Returns the request for those that have a restore point.
    async fn plan_claims(
        &self,
        sources: &Sources,
        backup: &Snapshot,
        steps: &mut [Step],
        is_resumed: bool,
    ) -> Result<Request> {
        // A run backs up the claims before the cluster's objects.
        let at = self.when.at.or((!self.when.is_newest()).then(|| moment(backup)));
        let mut request = Request { when: When { at, ..When::default() }, ..Request::default() };
        let with_point = sources.claims(&request.when);
        for step in steps {
            if !step.saved.is(CLAIM) {
                continue;
            }
            let claim = Claim { namespace: self.name.clone(), name: step.saved.name().to_owned() };
            let key = claim.to_string();
            let is_reserved = |it: &&Volume| {
                it.claim.as_ref() == Some(&key)
                    && matches!(it.phase.as_deref(), Some("Pending" | "Available"))
            };
            step.data = Some(if let Some(volume) = sources.volumes.iter().find(is_reserved) {
                Data::Reserved(volume.name.clone())
            } else if with_point.contains(key.as_str()) && !(is_resumed && step.exists()) {
                request.claims.push(claim);
                Data::Restored
            } else if step.exists() {
                Data::Kept
            } else {
                if let Some(point) = sources.points_of(&key).first() {
                    let command = format!("litek8s restore claim {key} --point {}", point.id);
                    errln!("warning: {key} still has the {point}; to use it, run `{command}` first");
                }
                Data::of_deleted(&sources.client, &step.saved).await?
            });
        }
        Ok(request)
    }
}

async fn warn_of_lost_vips(client: &Client, steps: &[Step]) {
    let saved = steps.iter().filter_map(|step| step.saved.service());
    let saved = Vec::from_iter(saved.filter(|service| !vips::from_pool(service).is_empty()));
    if saved.is_empty() {
        return;
    }
    match Api::<Service>::all(client.clone()).list(&ListParams::default()).await {
        Ok(present) => {
            for warning in saved.iter().flat_map(|service| vips::warnings(service, &present.items)) {
                errln!("warning: {warning}");
            }
        }
        Err(error) => errln!("warning: failed to check whether the Services' VIPs are still free: {error}"),
    }
}

fn warn_of_newer(sources: &Sources, backup: &Snapshot) {
    let is_newer = |it: &&Snapshot| {
        it.tags.server && sources.catalog.other_owner(it).is_none() && moment(it) > moment(backup)
    };
    if let Some(newer) = sources.catalog.backups.iter().rfind(is_newer) {
        errln!("warning: the {} is newer, and may have later versions of these objects", describe(newer));
    }
}

async fn write_objects(
    writer: &Writer<'_>,
    steps: &[Step],
    revisions: &LaterRevisions,
    backup: &Snapshot,
) -> Result<()> {
    let Step { saved: namespace, .. } = steps.first().context("the backup has no Namespace")?;
    let mark = |id: Option<&str>| {
        writer.patch(namespace, json!({"metadata": {"annotations": {ANNOTATION_RESTORING: id}}}))
    };
    let failed_to = || format!("failed to restore the {namespace}");
    writer.write(namespace, &namespace.desired()).await.with_context(failed_to)?;
    mark(Some(&backup.id)).await.with_context(failed_to)?;
    let mut failed = steps::apply(writer, steps).await;
    failed.extend(revisions.delete(writer).await);
    if failed.is_empty() {
        mark(None).await.context("run this again to finish")?;
    }
    let lost = steps.iter().filter(|step| matches!(step.data, Some(Data::Lost)));
    let lost = Vec::from_iter(lost.map(|step| format!("the data of the PVC {}", step.saved.name())));
    for missing in failed.iter().chain(&lost) {
        errln!("not restored: {missing}");
    }
    ensure!(
        failed.is_empty(),
        "the restore is incomplete. Fix these causes, and run this again to finish it"
    );
    ensure!(lost.is_empty(), "the restore is incomplete, because not all PVCs have their data");
    outln!("The namespace {} is restored.", writer.namespace);
    Ok(())
}
