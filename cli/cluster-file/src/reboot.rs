//! `litek8s cluster reboot`: restarts the machines one at a time, and stops at the first failure.
//!
//! The cluster keeps the run's [`record`], which is written before each change. So a run that is repeated, also from
//! another computer, undoes exactly what the first one has changed, and reboots no machine twice.

mod baseline;
mod evacuate;
mod objects;
mod pods;
mod quorum;
mod record;
#[cfg(test)]
mod tests;
mod turn;

use std::collections::BTreeSet;
use std::path::Path;
use std::time::Duration;

use anyhow::{Context, Result, anyhow, ensure};
use k8s_openapi::jiff::Timestamp;
use litek8s_cli::Consent;
use litek8s_daemon::duration::seconds;
use litek8s_daemon::{errln, outln};

use crate::api::Api;
use crate::file::ClusterFile;
use crate::state::State;
use crate::survey::Survey;
use objects::Objects;
use pods::Departure;
use record::Record;
use turn::Turn;

#[derive(Debug, clap::Args)]
pub(crate) struct Options {
    /// The machines to reboot; by default all of the file
    #[arg(value_name = "NAME")]
    names: Vec<String>,
    #[command(flatten)]
    consent: Consent,
    /// How long to wait for a machine's pods to move, for the machine to come back, and for its
    /// pods to be ready again
    #[arg(long, value_name = "SECONDS", default_value_t = 600, value_parser = seconds::<u32>)]
    timeout: u32,
    /// Go on even if a PodDisruptionBudget could never allow a reboot. Its pods stop with the
    /// machine
    #[arg(long)]
    ignore_budgets: bool,
}

impl Options {
    fn patience(&self) -> Duration {
        Duration::from_secs(self.timeout.into())
    }
}

/// A machine that is still to be rebooted.
struct Planned {
    index: usize,
    name: String,
    /// Whether the cluster cannot keep its quorum without it.
    pauses_api: bool,
}

pub(crate) async fn run(path: &Path, options: &Options) -> Result<()> {
    let file = ClusterFile::read(path)?;
    for name in &options.names {
        ensure!(file.position(name).is_some(), "{} has no machine named {name:?}", path.display());
    }
    let mut survey = Survey::new(&file).await?;
    let result = reboot(&mut survey, options).await;
    survey.unlock().await;
    result
}

async fn reboot(survey: &mut Survey<'_>, options: &Options) -> Result<()> {
    let (mut api, state) = survey.take().await??;
    let all = survey.file.machines.iter().map(|machine| machine.name.clone());
    let chosen =
        BTreeSet::from_iter(all.filter(|name| options.names.is_empty() || options.names.contains(name)));
    let mut record = Record::read(&api).await?;
    let abandoned = record.continue_or_begin(chosen, Timestamp::now());

    let plan = plan(survey, &api, &state, &record, options).await;
    let plan = plan.map_err(|error| anyhow!("{error:#}\nNothing was changed."))?;
    if let Some(abandoned) = &abandoned {
        outln!("An earlier run stopped at {}. What it has changed is undone first.", abandoned.name);
    }
    if !options.consent.ask().await? {
        return Ok(());
    }
    if let Some(abandoned) = &abandoned {
        evacuate::undo(&api, abandoned).await?;
    }
    record.save(&api).await?;
    for (position, machine) in plan.iter().enumerate() {
        let turn = Turn { survey: &mut *survey, api: &mut api, record: &mut record, options, machine };
        turn.run().await.map_err(|error| stopped(&error, &machine.name, &plan[position + 1..]))?;
    }
    let left_out = Vec::from_iter(record.remaining().map(String::as_str)).join(", ");
    ensure!(left_out.is_empty(), "left out as unreachable: {left_out}. Run this command again to catch up");
    record.delete(&api).await?;
    outln!("Rebooted {}.", Vec::from_iter(record.done.iter().map(String::as_str)).join(", "));
    Ok(())
}

/// Orders the machines, and shows what will happen. Fails if it is already clear that one of them cannot be rebooted.
async fn plan(
    survey: &Survey<'_>,
    api: &Api,
    state: &State,
    record: &Record,
    options: &Options,
) -> Result<Vec<Planned>> {
    let objects = Objects::read(api).await?;
    let is_current = |name: &str| record.current.as_ref().is_some_and(|current| current.name == name);
    let mut names = Vec::from_iter(record.remaining());
    names.sort_by_key(|name| (!is_current(name), quorum::rank(state, name)));
    // The machine at which an earlier run has stopped is healthy again before any other is touched.
    let returning = record.current.as_ref().map(|current| current.name.as_str());
    let (mut plan, mut lines) = (Vec::new(), Vec::new());
    for name in names {
        let index = survey.file.position(name).with_context(|| format!("the file has no machine {name}"))?;
        if let Some(reason) = survey.unreachable.get(&index).filter(|_| !is_current(name)) {
            errln!("warning: {name} is unreachable, and is left out: {reason}");
            continue;
        }
        let pauses_api = quorum::pauses_api(state, name, returning)?;
        let departure = Departure::of(&objects, name, false);
        departure.check_budgets(options.ignore_budgets || is_current(name))?;
        let mut steps =
            if is_current(name) { vec!["finish its reboot".to_owned()] } else { departure.describe() };
        if pauses_api {
            steps.push("the API pauses until it is back, and fences are lifted meanwhile".to_owned());
        }
        lines.push(format!("  - {name}: {}", steps.join("; ")));
        plan.push(Planned { index, name: name.clone(), pauses_api });
    }
    if !record.done.is_empty() {
        let done = Vec::from_iter(record.done.iter().map(String::as_str)).join(", ");
        outln!("Continuing the run of {:.0}, which has already rebooted {done}.", record.began);
    }
    outln!("Reboot these machines of the cluster {}, one at a time:", survey.file.name);
    lines.iter().for_each(|line| outln!("{line}"));
    Ok(plan)
}

fn stopped(error: &anyhow::Error, name: &str, later: &[Planned]) -> anyhow::Error {
    let later = Vec::from_iter(later.iter().map(|machine| machine.name.as_str())).join(" ");
    let without = match later.is_empty() {
        true => String::new(),
        false => format!(" To go on without {name}, run `litek8s cluster reboot {later}`."),
    };
    anyhow!(
        "{name}: {error:#}\nNo further machine was rebooted. When you have fixed the cause, run this command again \
         to do the rest.{without}"
    )
}
