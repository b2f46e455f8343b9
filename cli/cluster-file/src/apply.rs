//! `litek8s cluster apply`: surveys, plans, checks, asks, and carries the plan out.

use std::collections::BTreeSet;
use std::path::Path;

use anyhow::{Result, anyhow, bail, ensure};
use litek8s_daemon::{errln, outln};

use crate::api::Api;
use crate::facts::Facts;
use crate::file::{ClusterFile, Registries, RegistryFiles};
use crate::objects::Objects;
use crate::plan::{Kind, Paths, Plan, Situation};
use crate::recovery::Recovery;
use crate::release::Release;
use crate::state::{self, State};
use crate::steps::Steps;
use crate::survey::{Running, Survey};
use crate::{Apply, checks, context, left_out, probe, upgrade_from_0_4};

struct Run<'a> {
    options: &'a Apply,
    release: Release,
    recovery: Option<Recovery>,
    registries: Option<RegistryFiles>,
    objects: Objects,
    survey: Survey<'a>,
    /// The machines that should match the file, but that this run cannot change.
    left_out: BTreeSet<usize>,
    /// What a rebuild could not do, in sentences for the owner.
    missing: Vec<String>,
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
    if let Some(name) = options.rejoin.iter().find(|name| file.position(name).is_none()) {
        bail!("--rejoin: {} has no machine named {name}", path.display());
    }
    let registries = file.registries.as_ref().map(Registries::read).transpose().map_err(unchanged)?;
    let objects = Objects::read(&file).map_err(unchanged)?;
    let release = match &file.release {
        Some(location) => Release::open(location, file.release_key.as_ref()).await,
        None => Release::of_this_program().await,
    };
    let release = release.map_err(unchanged)?;
    let recovery = options.recovery_file.as_ref();
    let recovery =
        recovery.map(|path| Recovery::read(path, options.repository.as_deref(), &file)).transpose()?;
    let survey = Survey::new(&file).await?;
    let mut run = Run {
        options,
        release,
        recovery,
        registries,
        objects,
        survey,
        left_out: BTreeSet::new(),
        missing: Vec::new(),
    };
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
        let mut outcome = self.round(running).await?;
        if matches!(outcome, Outcome::Started) {
            let running = self.survey.look_at_cluster().await?;
            outcome = self.round(Ok(running)).await?;
        }
        if let Outcome::Done(api) = outcome {
            let state = api.state().await?;
            self.forget_removed(&api, &state).await?;
            report(&state);
            if self.recovery.is_none() {
                warn_of_missing_claims(&api).await;
            }
            context::merge(&self.survey, &api, self.options.kubeconfig.as_deref(), None, true).await?;
        }
        let names =
            Vec::from_iter(self.left_out.iter().map(|&it| self.survey.file.machines[it].name.as_str()));
        let left_out = (!names.is_empty()).then(|| {
            format!(
                "left out: {}. When you have fixed the cause, run this command again to catch up",
                names.join(", ")
            )
        });
        if self.missing.is_empty() {
            return left_out.map_or(Ok(()), |text| Err(anyhow!(text)));
        }
        let items =
            self.missing.iter().chain(&left_out).map(|item| format!("\n- {}", item.replace('\n', "\n  ")));
        bail!("the rebuild has finished, but these are still missing:{}", String::from_iter(items))
    }

    /// The facts of the machines that this run may change. It warns of each other one.
    fn select(&mut self, state: Option<&State>) -> Result<Vec<Option<Facts>>> {
        let (file, mut facts) = (self.survey.file, self.survey.facts.clone());
        let removed = left_out::removed(file, state, &self.options.rejoin);
        for &index in &removed {
            let name = &file.machines[index].name;
            errln!(
                "warning: {name} was removed, and stays out. Delete its entry, or add it again with --rejoin {name}"
            );
            facts[index] = None;
        }
        let unreachable = self.survey.unreachable.iter().filter(|(index, _)| !removed.contains(index));
        let unreachable =
            unreachable.map(|(&index, reason)| (index, "is unreachable, and is", reason.to_string()));
        let unfit = left_out::unfit(file, &self.release, &facts)?.into_iter();
        for (index, what, reason) in unreachable.chain(unfit.map(|(index, reason)| (index, "is", reason))) {
            if self.left_out.insert(index) {
                errln!("warning: {} {what} left out: {reason}", file.machines[index].name);
            }
            facts[index] = None;
        }
        Ok(facts)
    }

    async fn round(&mut self, running: Running) -> Result<Outcome> {
        let (api, state, silence) = match running {
            Ok((api, state)) => (Some(api), Some(state), None),
            Err(error) => (None, None, Some(error)),
        };
        let (facts, addresses) =
            (self.select(state.as_ref()).map_err(unchanged)?, self.survey.addresses.clone());
        let registries = self.registries.as_ref().map(RegistryFiles::sum);
        let expected = Situation {
            file: self.survey.file,
            release: &self.release,
            facts: &facts,
            addresses: &addresses,
            paths: &Paths::default(),
            registries: registries.as_deref(),
            state: state.as_ref(),
            has_recovery_file: self.recovery.is_some(),
            allows_downgrade: self.options.allow_downgrade,
        };
        // The first plan tells which machines have to find each other. What they find can add steps to it.
        let draft = plan(&expected, silence).map_err(unchanged)?;
        let paths = match entry(&draft, api.as_ref()) {
            Some(server) => probe::paths(&self.survey, &expected, &draft, server).await.map_err(unchanged)?,
            None => Paths::default(),
        };
        let situation = Situation { paths: &paths, ..expected };
        let mut plan = plan(&situation, None).map_err(unchanged)?;
        self.check(&situation, &mut plan, api.as_ref()).await.map_err(unchanged)?;
        if !self.agrees(&situation, &plan, api.as_ref()).await? {
            return Ok(Outcome::DryRun);
        }
        let (recovery, registries, objects) =
            (self.recovery.as_ref(), self.registries.as_ref(), &self.objects);
        let (survey, missing) = (&mut self.survey, &mut self.missing);
        let steps = Steps { survey, situation, plan: &plan, recovery, registries, objects, missing };
        let api = steps.run(api).await.map_err(|error| {
            anyhow!("{error:#}\nThe later steps were not begun. When you have fixed the cause, run this command again.")
        })?;
        Ok(if plan.only_starts() { Outcome::Started } else { Outcome::Done(Box::new(api)) })
    }

    /// Shows the plan, and asks the owner.
    async fn agrees(&self, situation: &Situation<'_>, plan: &Plan, api: Option<&Api>) -> Result<bool> {
        if plan.is_empty() {
            outln!("Nothing to change: the machines that were reached match the file.");
        } else {
            let which = if self.release.is_this_program() { " (this program)" } else { "" };
            outln!(
                "Plan for the cluster {}, with litek8s {}{which}:",
                situation.file.name,
                self.release.version
            );
            plan.steps(situation).iter().for_each(|step| outln!("  - {step}"));
        }
        plan.warnings.iter().for_each(|warning| errln!("warning: {warning}"));
        let changes = upgrade_from_0_4::describe(&self.survey, situation, plan, api).await;
        changes.map_err(unchanged)?.lines().for_each(|line| outln!("{line}"));
        if plan.is_empty() {
            Ok(!self.options.consent.is_dry_run())
        } else {
            self.options.consent.ask().await
        }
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
        if !plan.only_starts() {
            self.objects.plan(api, plan).await;
        }
        let Some((first, server)) = plan.installs().next().zip(entry(plan, api)) else { return Ok(()) };
        let restore = self.recovery.as_ref().filter(|_| first.kind == Kind::Restore);
        checks::upload(&self.survey, situation, plan.installs().map(|install| install.machine).collect())
            .await?;
        let warnings = checks::check(&self.survey, situation, plan, server).await?;
        plan.warnings.extend(warnings);
        match restore {
            Some(recovery) => recovery.preview(&self.survey, situation, server).await,
            None => Ok(()),
        }
    }

    /// Once a removed machine's entry is gone, a new entry with its name may join.
    async fn forget_removed(&self, api: &Api, state: &State) -> Result<()> {
        let removed = left_out::removed(self.survey.file, Some(state), &[]);
        if removed.len() == state.removed.len() {
            return Ok(());
        }
        api.set_removed(removed.iter().map(|&index| &self.survey.file.machines[index].name)).await
    }
}

/// `silence` is why no server answers, if none does.
fn plan(situation: &Situation<'_>, silence: Option<anyhow::Error>) -> Result<Plan> {
    Plan::new(situation)?.ok_or_else(|| {
        anyhow!(
            "{:#}\nA cluster needs more than half of its servers and witnesses. If the others are lost for good, stop \
             litek8s-server on a surviving one, run `litek8s server recover` there, and apply the file again.",
            silence.unwrap_or_else(|| anyhow!("no server of the cluster answers"))
        )
    })
}

/// The server that lets machines join.
fn entry(plan: &Plan, api: Option<&Api>) -> Option<usize> {
    api.map(|api| api.index).or_else(|| Some(plan.start.first()?.machine))
}

/// Says what is wrong in a cluster whose machines match the file.
fn report(state: &State) {
    let ready = state.nodes.values().filter(|node| node.is_ready).count();
    outln!("{ready} of {} nodes are Ready.", state.nodes.len());
    let nodes = state.nodes.iter().filter(|(_, node)| !node.is_ready).map(|(name, _)| name);
    let members = state.members.values().filter(|member| !member.is_healthy()).map(|member| &member.name);
    for name in BTreeSet::from_iter(nodes.chain(members)) {
        errln!("warning: {name} is not healthy; `litek8s doctor` shows why");
    }
}

async fn warn_of_missing_claims(api: &Api) {
    let missing = missing_claims(api).await.unwrap_or_default();
    if !missing.is_empty() {
        errln!(
            "warning: the data of {} is missing; `litek8s restore claim --missing` restores it",
            missing.join(", ")
        );
    }
}

async fn missing_claims(api: &Api) -> Result<Vec<String>> {
    let (volumes, _) = api.volumes().await?;
    let missing = volumes.iter().filter(|volume| volume["data"] == "Missing" && volume["phase"] == "Bound");
    Ok(missing.map(|volume| state::text(&volume["claim"])).collect())
}
