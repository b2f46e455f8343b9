//! `litek8s cluster apply`: surveys, plans, checks, asks, and carries the plan out.

use std::path::Path;

use anyhow::{Result, anyhow, bail, ensure};
use litek8s_daemon::{errln, outln};

use crate::api::Api;
use crate::file::ClusterFile;
use crate::plan::{Kind, Plan, Situation};
use crate::recovery::Recovery;
use crate::release::Release;
use crate::state;
use crate::steps::Steps;
use crate::survey::{Running, Survey};
use crate::{Apply, checks, context, upgrade_from_0_4};

struct Run<'a> {
    options: &'a Apply,
    release: Release,
    recovery: Option<Recovery>,
    survey: Survey<'a>,
}

/// How one round of planning and acting ended.
enum Outcome {
    DryRun,
    /// The servers were only started, and the rest is still to be planned.
    Started,
    Done(Box<Api>),
}

pub(crate) async fn run(path: &Path, options: &Apply) -> Result<()> {
    let file = ClusterFile::read(path)?;
    let release = Release::open(&file.release, file.release_key.as_ref()).await.map_err(unchanged)?;
    let recovery = options.recovery_file.as_ref();
    let recovery =
        recovery.map(|path| Recovery::read(path, options.repository.as_deref(), &file)).transpose()?;
    let mut run = Run { options, release, recovery, survey: Survey::new(&file).await? };
    let result = run.converge().await;
    run.survey.unlock().await;
    result
}

fn unchanged(error: anyhow::Error) -> anyhow::Error {
    anyhow!("{error:#}\nNothing was changed.")
}

impl Run<'_> {
    async fn converge(&mut self) -> Result<()> {
        let running = self.survey.take().await.map_err(unchanged)?;
        for (&index, reason) in &self.survey.unreachable {
            errln!(
                "warning: {} is unreachable, and is left out: {reason}",
                self.survey.file.machines[index].name
            );
        }
        let mut outcome = self.round(running).await?;
        if matches!(outcome, Outcome::Started) {
            let running = self.survey.look_at_cluster().await?;
            outcome = self.round(Ok(running)).await?;
        }
        if let Outcome::Done(api) = outcome {
            self.report(&api).await?;
            context::merge(&self.survey, &api, self.options.kubeconfig.as_deref(), None, true).await?;
        }
        let names: Vec<&str> =
            self.survey.unreachable.keys().map(|&it| self.survey.file.machines[it].name.as_str()).collect();
        ensure!(
            names.is_empty(),
            "left out as unreachable: {}. Run this command again to catch up",
            names.join(", ")
        );
        Ok(())
    }

    async fn round(&mut self, running: Running) -> Result<Outcome> {
        let (api, state, silence) = match running {
            Ok((api, state)) => (Some(api), Some(state), None),
            Err(error) => (None, None, Some(error)),
        };
        let (facts, addresses) = (self.survey.facts.clone(), self.survey.addresses.clone());
        let situation = Situation {
            file: self.survey.file,
            release: &self.release,
            facts: &facts,
            addresses: &addresses,
            state: state.as_ref(),
            has_recovery_file: self.recovery.is_some(),
            allows_downgrade: self.options.allow_downgrade,
        };
        let Some(mut plan) = Plan::new(&situation).map_err(unchanged)? else {
            bail!(
                "{:#}\nNothing was changed. A cluster needs more than half of its servers and witnesses. If the others \
                 are lost for good, stop litek8s-server on a surviving one, run `litek8s server recover` there, and \
                 apply the file again.",
                silence.unwrap_or_else(|| anyhow!("no server of the cluster answers"))
            );
        };
        self.check(&situation, &mut plan, api.as_ref()).await.map_err(unchanged)?;
        if plan.is_empty() {
            outln!("Nothing to change: the machines that were reached match the file.");
        } else {
            outln!("Plan for the cluster {}, with litek8s {}:", situation.file.name, self.release.version);
            plan.steps(&situation).iter().for_each(|step| outln!("  - {step}"));
        }
        plan.warnings.iter().for_each(|warning| errln!("warning: {warning}"));
        let changes = upgrade_from_0_4::describe(&self.survey, &situation, &plan, api.as_ref()).await;
        changes.map_err(unchanged)?.lines().for_each(|line| outln!("{line}"));
        let is_agreed = if plan.is_empty() {
            !self.options.consent.is_dry_run()
        } else {
            self.options.consent.ask().await?
        };
        if !is_agreed {
            return Ok(Outcome::DryRun);
        }
        let steps =
            Steps { survey: &mut self.survey, situation, plan: &plan, recovery: self.recovery.as_ref() };
        let api = steps.run(api).await.map_err(|error| {
            anyhow!("{error:#}\nThe later steps were not begun. When you have fixed the cause, run this command again.")
        })?;
        Ok(if plan.only_starts() { Outcome::Started } else { Outcome::Done(Box::new(api)) })
    }

    /// Completes the plan with what only the machines can tell.
    async fn check(&self, situation: &Situation<'_>, plan: &mut Plan, api: Option<&Api>) -> Result<()> {
        if let Some(((recovery, api), state)) = self.recovery.as_ref().zip(api).zip(situation.state) {
            ensure!(
                recovery.cluster == state.uid,
                "{} runs another cluster than the recovery file's. Check that you have named the right file. To \
                 replace the running cluster, first run `litek8s uninstall --delete-data` on its machines, which \
                 erases its objects, keys and snapshots",
                api.host.name
            );
            plan.restores_claims |= !missing_claims(api).await?.is_empty();
        }
        if let Some(api) = api {
            checks::check_names_are_free(api, situation, plan).await?;
        }
        let Some(first) = plan.installs().next() else { return Ok(()) };
        let server = api.map_or(first.machine, |api| api.index);
        let restore = self.recovery.as_ref().filter(|_| first.kind == Kind::Restore);
        checks::upload(&self.survey, situation, plan, restore.and_then(|recovery| recovery.keeper)).await?;
        let warnings = checks::check(&self.survey, situation, plan, server).await?;
        plan.warnings.extend(warnings);
        match restore {
            Some(recovery) => recovery.preview(&self.survey, situation, server).await,
            None => Ok(()),
        }
    }

    /// Says what is wrong in a cluster whose machines match the file.
    async fn report(&self, api: &Api) -> Result<()> {
        let state = api.state().await?;
        let ready = state.nodes.values().filter(|node| node.is_ready).count();
        outln!("{ready} of {} nodes are Ready.", state.nodes.len());
        let nodes = state.nodes.iter().filter(|(_, node)| !node.is_ready).map(|(name, _)| name);
        let members = state.members.values().filter(|member| !member.is_healthy()).map(|member| &member.name);
        for name in std::collections::BTreeSet::from_iter(nodes.chain(members)) {
            errln!("warning: {name} is not healthy; `litek8s doctor` shows why");
        }
        let missing = missing_claims(api).await.unwrap_or_default();
        if !missing.is_empty() {
            errln!(
                "warning: the data of {} is missing; `litek8s restore claim --missing` restores it",
                missing.join(", ")
            );
        }
        Ok(())
    }
}

async fn missing_claims(api: &Api) -> Result<Vec<String>> {
    let (volumes, _) = api.volumes().await?;
    let missing = volumes.iter().filter(|volume| volume["data"] == "Missing" && volume["phase"] == "Bound");
    Ok(missing.map(|volume| state::text(&volume["claim"])).collect())
}
