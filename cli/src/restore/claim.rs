//! The command line of `litek8s restore claim`.

use anyhow::Result;
use kube::Client;

use super::consent::Consent;
use super::placement::Placement;
use super::plan::{Plan, Request};
use super::sources::Sources;
use super::when::When;
use super::{failover, lost};
use crate::bind::Claim;
use crate::repository::jobs::Running;

#[derive(Debug, clap::Args)]
pub(super) struct RestoreClaims {
    /// The PVCs to restore, which may have been deleted. PVCs that share a pod are restored from
    /// backups of the same moment
    #[arg(value_name = "[NAMESPACE/]NAME", value_parser = Claim::parse, required_unless_present = "missing")]
    claims: Vec<Claim>,
    /// Restore every PVC whose data is on a lost node or on none, from its standby or its backup, in
    /// all namespaces unless -n is given. A PVC that is excluded from backups starts empty
    #[arg(long, conflicts_with_all = ["claims", "other"])]
    missing: bool,
    /// With --missing, restore only the PVCs that were on this node
    #[arg(long, value_name = "NODE", value_parser = litek8s_command::name_of("Node"), conflicts_with = "claims")]
    from: Option<String>,
    /// Restore into this PVC instead; it does not have to exist yet
    #[arg(long = "into", value_name = "[NAMESPACE/]NAME", value_parser = Claim::parse)]
    other: Option<Claim>,
    #[command(flatten)]
    when: When,
    #[command(flatten)]
    placement: Placement,
    /// If the backup is damaged, restore its intact files. The command lists the others, and still
    /// exits with an error
    #[arg(long)]
    partial: bool,
    /// Give the PVCs new, empty directories instead of restoring them. Any data that they have is kept
    /// as a restore point
    #[arg(long, conflicts_with_all = ["missing", "other", "at", "points", "partial"])]
    empty: bool,
    #[command(flatten)]
    consent: Consent,
}

impl RestoreClaims {
    pub(super) async fn run(self, client: &Client, namespace: Option<&str>, running: Running) -> Result<()> {
        let Self { claims, missing, from, other, when, placement, partial, empty, consent } = self;
        let namespace = namespace.map(str::to_owned);
        let mut request = Request {
            claims,
            into: other,
            namespace,
            from,
            when,
            placement,
            partial,
            empty,
            ..Request::default()
        };
        let handled = if empty {
            failover::Handled::default()
        } else {
            failover::restore(client, &request, consent).await?
        };
        if missing && handled.has_lost_node {
            return Ok(());
        }
        if missing {
            return lost::restore(client, running, &request, &handled.claims, consent).await;
        }
        for claim in std::mem::take(&mut request.claims) {
            let is_left = !handled.claims.contains(&claim.resolve(client).await?.to_string());
            request.claims.extend(is_left.then_some(claim));
        }
        if request.claims.is_empty() {
            return Ok(());
        }
        let sources = Sources::read(client, running).await?;
        let plan = Plan::new(&sources, &request).await?;
        plan.print().await?;
        if consent.ask().await? { plan.apply().await } else { Ok(()) }
    }
}
