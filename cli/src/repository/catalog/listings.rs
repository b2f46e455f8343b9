//! Lists all repositories at once. One that does not answer is a warning, as long as another one does.

use std::time::Duration;

use anyhow::{Result, anyhow, bail};
use futures::StreamExt;
use futures::stream::FuturesUnordered;
use litek8s_crds::backup::Damage;
use litek8s_daemon::errln;
use litek8s_protocol::backup::Snapshot;
use tokio::time::timeout;

use super::merge::Listing;
use crate::repository::jobs::{Jobs, Runner};

/// How long the repositories that are not in force may take, once those that are have answered.
const PATIENCE: Duration = Duration::from_secs(15);

/// One listing for each runner.
pub(super) async fn read(jobs: &Jobs) -> Result<Vec<Listing>> {
    let mut asked = FuturesUnordered::new();
    for (index, runner) in jobs.runners.iter().enumerate() {
        asked.push(list(index, runner));
    }
    let mut answers = Vec::from_iter(jobs.runners.iter().map(|_| None::<Result<Vec<Snapshot>>>));
    loop {
        let is_awaited =
            jobs.runners.iter().zip(&answers).any(|(it, answer)| it.status.is_some() && answer.is_none());
        let has_any = answers.iter().flatten().any(Result::is_ok);
        let patience = if is_awaited || !has_any { Duration::MAX } else { PATIENCE };
        let Ok(Some((index, answer))) = timeout(patience, asked.next()).await else { break };
        answers[index] = Some(answer);
    }
    let (mut listings, mut errors) = (Vec::new(), Vec::new());
    for (runner, answer) in jobs.runners.iter().zip(answers) {
        let snapshots =
            answer.unwrap_or_else(|| Err(anyhow!("it does not answer"))).unwrap_or_else(|error| {
                errors.push((runner, error));
                Vec::new()
            });
        listings.push(Listing { snapshots, ..listing(jobs, runner) });
    }
    if errors.len() == listings.len() {
        if errors.len() == 1 {
            return Err(errors.swap_remove(0).1);
        }
        let causes = errors.iter().map(|(runner, error)| format!("{}: {error:#}", runner.place.location()));
        bail!("no repository answers. {}", Vec::from_iter(causes).join(". "));
    }
    for (runner, error) in errors {
        let is_former = jobs.config.status.as_ref().is_some_and(|it| it.former.contains(&runner.place));
        let advice = match (&runner.status, is_former) {
            (Some(_), _) => ". It may have newer backups",
            (None, true) => {
                ". If you no longer need former repositories, run `litek8s backup init --forget-former`"
            }
            (None, false) => "",
        };
        errln!("warning: the backups in {} are not listed: {error:#}{advice}", runner.place.location());
    }
    Ok(listings)
}

async fn list(index: usize, runner: &Runner) -> (usize, Result<Vec<Snapshot>>) {
    (index, runner.list().await.map(|it| it.snapshots))
}

/// What the status says about a repository.
fn listing(jobs: &Jobs, runner: &Runner) -> Listing {
    let Some(status) = &runner.status else { return Listing::default() };
    Listing {
        snapshots: Vec::new(),
        confirmed: status
            .claims
            .iter()
            .map(|(claim, task)| (claim.clone(), task.confirmed.clone()))
            .collect(),
        damaged: runner.damaged().to_vec(),
        is_suspect: status.current_damage().is_some_and(Damage::affects_new_backups),
        is_copy: jobs.config.copy_place().as_ref() == Some(&runner.place),
    }
}
