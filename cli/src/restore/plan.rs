//! The restore of whole claims. Nodes unpack the backups into new directories while the pods run, and then the volumes are
//! rebound. No step changes or deletes a directory that a claim has had.

mod step;

use std::collections::BTreeSet;

use anyhow::{Result, bail, ensure};
use litek8s_daemon::errln;
use litek8s_protocol::backup::Snapshot;

use super::empty::Empty;
use super::lost;
use super::placement::Placement;
use super::points::{Kind, Point};
use super::reuse::Reuse;
use super::sources::Sources;
use super::target::Target;
use super::when::When;
use crate::bind::Claim;
use crate::inventory::Volume;
use crate::repository::catalog::is_same_moment;
use crate::transfer::replace::{Pods, Replacement};
pub(super) use step::Step;

#[derive(Clone, Default)]
pub(crate) struct Request {
    pub(crate) claims: Vec<Claim>,
    /// The claim that gets the data of the only one of `claims`.
    pub(crate) into: Option<Claim>,
    /// For [`lost::restore`]: the namespace whose claims are restored.
    pub(crate) namespace: Option<String>,
    /// For [`lost::restore`]: the node whose claims are restored.
    pub(crate) from: Option<String>,
    /// For [`lost::restore`]: the nodes that are not asked, and whose claims stay as they are.
    pub(crate) left_out: BTreeSet<String>,
    pub(crate) when: When,
    pub(crate) placement: Placement,
    /// Whether a damaged backup's intact files may replace the claim's data.
    pub(crate) partial: bool,
    /// Whether the claims get empty directories instead of restore points.
    pub(crate) empty: bool,
}

pub(crate) struct Plan<'a> {
    sources: &'a Sources,
    /// The cluster's volumes.
    all: &'a [Volume],
    request: Request,
    /// Whether the claims were selected because their data is on no node.
    are_lost: bool,
    steps: Vec<Step<'a>>,
}

impl<'a> Plan<'a> {
    /// Chooses each claim's restore point, and checks that nothing is in the way. Changes nothing.
    pub(crate) async fn new(sources: &'a Sources, request: &Request) -> Result<Self> {
        ensure!(
            request.into.is_none() || request.claims.len() == 1,
            "--into can restore only one PVC at a time"
        );
        let (client, all) = (&sources.client, &sources.volumes[..]);
        let (mut backups, mut unpacked, mut steps) = (Vec::new(), Vec::new(), Vec::new());
        let mut seen = Vec::new();
        for claim in &request.claims {
            let source = claim.resolve(client).await?.to_string();
            if seen.contains(&source) {
                continue;
            }
            let claim = request.into.as_ref().unwrap_or(claim).resolve(client).await?;
            seen.push(source.clone());
            if request.empty {
                steps.push(Step::Empty(Empty::plan(client, all, claim, &request.placement).await?));
                continue;
            }
            let point = choose(sources, &source, request)?;
            match sources.backup(point) {
                Some(backup) => {
                    backups.push(backup);
                    unpacked.push(claim);
                }
                None => steps.push(Step::Reuse(Reuse::plan(sources, claim, point, request).await?)),
            }
        }
        sources.catalog.align(&mut backups);
        for (claim, backup) in unpacked.into_iter().zip(backups) {
            steps.push(Step::Unpack(Target::plan(client, all, claim, backup, &request.placement).await?));
        }
        let plan = Self { sources, all, request: request.clone(), are_lost: false, steps };
        match plan.replacement().check_other_claims(all).await {
            // Copies cannot follow each other to another node, so a pod's claims may have to be switched one by one.
            Err(error) if plan.targets().next().is_none() => errln!("warning: {error:#}"),
            result => result?,
        }
        plan.replacement().check().await?;
        Ok(plan)
    }

    /// For claims whose data is on no node, according to `all`.
    pub(super) fn of_lost(
        sources: &'a Sources,
        all: &'a [Volume],
        request: &Request,
        steps: Vec<Step<'a>>,
    ) -> Self {
        Self { sources, all, request: request.clone(), are_lost: true, steps }
    }

    /// Shows what will be done and what it replaces, and warns of newer data.
    pub(crate) async fn print(&self) -> Result<()> {
        for step in &self.steps {
            step.print(self.sources, self.all, self.replacement().pods == Pods::Evict).await?;
        }
        for step in &self.steps {
            if let Some(point) = step.point(self.sources)? {
                self.sources.warn_of_alternatives(point);
            }
        }
        if !self.are_lost {
            self.sources.gaps().iter().for_each(|gap| errln!("warning: {gap}"));
        }
        if self.request.into.is_none() {
            self.warn_of_companions();
        }
        Ok(())
    }

    /// No claim changes until all backups are unpacked. It fails in the end if files are missing.
    pub(crate) async fn apply(&self) -> Result<()> {
        let client = &self.sources.client;
        self.replacement().check().await?;
        for step in &self.steps {
            match step {
                Step::Unpack(target) => target.unpack(self.sources.jobs()?, &self.request).await?,
                Step::Reuse(reuse) => reuse.prepare(client).await?,
                Step::Empty(empty) => empty.create(client).await?,
            }
        }
        if self.are_lost {
            lost::confirm(client, &self.request, &self.steps).await?;
        }
        self.replacement().commit().await?;
        for step in &self.steps {
            step.finish(self.sources, self.all).await?;
        }
        if !self.are_lost && !self.steps.is_empty() {
            step::print_way_back(&self.steps, self.all);
        }
        let incomplete =
            Vec::from_iter(self.steps.iter().filter(|it| it.is_partial()).map(|it| it.claim().to_string()));
        ensure!(
            incomplete.is_empty(),
            "the restore of {} is incomplete, because files are damaged",
            incomplete.join(" and ")
        );
        Ok(())
    }

    fn targets(&self) -> impl Iterator<Item = &Target<'a>> {
        self.steps.iter().filter_map(|step| match step {
            Step::Unpack(target) => Some(target),
            Step::Reuse(_) | Step::Empty(_) => None,
        })
    }

    fn replacement(&self) -> Replacement<'_> {
        let pods = if self.are_lost { Pods::MayWait } else { Pods::Evict };
        let volumes = self.steps.iter().filter_map(|it| Some((it.bound()?.clone(), it.location()))).collect();
        Replacement { client: &self.sources.client, volumes, pods }
    }

    fn warn_of_companions(&self) {
        let is_left_out =
            |it: &&Snapshot| self.steps.iter().all(|step| step.claim().to_string() != it.tags.claim);
        for other in self.sources.catalog.backups.iter().filter(is_left_out) {
            if let Some(Target { claim, .. }) =
                self.targets().find(|target| is_same_moment(target.backup, other))
            {
                errln!(
                    "warning: {} shared a pod with {claim}, but is not being restored: name both PVCs to \
                     restore them to the same point in time",
                    other.tags.claim
                );
            }
        }
    }
}

fn choose<'a>(sources: &'a Sources, claim: &str, request: &Request) -> Result<&'a Point> {
    let point = sources.choose(claim, &request.when)?;
    // This copy would become the volume's newest, and one that is unknown now would count as older.
    if let Some(gap) =
        sources.gaps().first().filter(|_| point.kind != Kind::Backup && request.when.points.is_empty())
    {
        bail!(
            "{gap}. Run this again later or, to give {claim} the {point} anyway, pass --point {}",
            point.id
        );
    }
    Ok(point)
}
