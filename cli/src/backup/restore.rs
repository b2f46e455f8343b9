//! The command line of `litek8s backup restore`, which is `litek8s restore claim` for backups only, without a question.

use anyhow::{Result, ensure};
use kube::Client;
use litek8s_command::output::Output;

use crate::bind::Claim;
use crate::repository::catalog::Choice;
use crate::repository::jobs::Running;
use crate::restore::consent::Consent;
use crate::restore::files::{Files, parse_path};
use crate::restore::lost;
use crate::restore::plan::{Plan, Request};
use crate::restore::sources::Sources;
use crate::restore::target::Placement;
use crate::restore::when::When;

#[derive(Debug, clap::Args)]
pub(super) struct Restore {
    /// The PVCs to restore, which may have been deleted. PVCs that share a pod are restored to the
    /// same point in time
    #[arg(value_name = "[NAMESPACE/]NAME", value_parser = Claim::parse, required_unless_present = "missing")]
    claims: Vec<Claim>,
    /// Restore every PVC whose data is not on any node
    #[arg(long, conflicts_with_all = ["claims", "other"])]
    missing: bool,
    /// With --missing, restore only the PVCs that were on this node
    #[arg(long, value_name = "NODE", value_parser = litek8s_command::name_of("Node"), conflicts_with = "claims")]
    from: Option<String>,
    /// Restore into this PVC instead; it does not have to exist yet
    #[arg(long = "into", value_name = "[NAMESPACE/]NAME", value_parser = Claim::parse)]
    other: Option<Claim>,
    #[command(flatten)]
    choice: Choice,
    #[command(flatten)]
    placement: Placement,
    /// Evict the pods that use the PVCs once the data is unpacked, so that their replacements use
    /// the restored data
    #[arg(long)]
    evict: bool,
    /// If the backup is damaged, restore its intact files. The command lists the others, and still
    /// exits with an error
    #[arg(long)]
    partial: bool,
    /// Restore only this file or directory, as `litek8s restore files` does. No pod is evicted
    #[arg(long = "path", value_name = "PATH", value_parser = parse_path, conflicts_with_all = ["missing", "other", "node", "folder"])]
    paths: Vec<String>,
    /// Show the plan, and change nothing
    #[arg(long)]
    dry_run: bool,
}

impl Restore {
    pub(super) async fn run(self, client: &Client, running: Running) -> Result<()> {
        let Self { claims, missing, from, other, choice, placement, evict, partial, paths, dry_run } = self;
        let consent = Consent { dry_run, ..Consent::GIVEN };
        let (when, released_evict) = (When::from(choice), Some(evict));
        let request = Request { claims, into: other, from, when, placement, partial, released_evict };
        crate::repository::jobs::config(client).await?;
        if missing {
            return lost::restore(client, running, &request, consent).await;
        }
        let sources = Sources::read(client, running).await?;
        if !paths.is_empty() {
            return restore_files(&sources, &request, paths, consent).await;
        }
        let plan = Plan::new(&sources, &request).await?;
        plan.print().await?;
        if consent.ask().await? { plan.apply().await } else { Ok(()) }
    }
}

async fn restore_files(
    sources: &Sources,
    request: &Request,
    paths: Vec<String>,
    consent: Consent,
) -> Result<()> {
    ensure!(request.claims.len() == 1, "--path can restore only one PVC at a time");
    sources.jobs()?;
    let claim = request.claims[0].resolve(&sources.client).await?;
    let backup = sources.catalog.choose(&claim.to_string(), &request.when.choice())?;
    let files = Files {
        claim,
        paths,
        list: false,
        recursive: false,
        to: None,
        no_keep: false,
        when: When { at: None, points: vec![backup.id.clone()] },
        consent,
        output: Output::default(),
    };
    files.run(sources).await
}
