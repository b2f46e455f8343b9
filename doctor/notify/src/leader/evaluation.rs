//! Runs the checks of `litek8s doctor` at intervals, in a task of their own.

use anyhow::Context;
use kube::Client;
use litek8s_doctor::problems::{Problems, Watcher};
use tokio::task::JoinSet;
use tokio::time::Instant;

use crate::object::{Spec, interval};

pub(super) struct Evaluation {
    pub(super) problems: anyhow::Result<Problems>,
    /// The time since the previous evaluation, but at most two intervals: nothing was seen during a stall.
    pub(super) elapsed_seconds: u32,
}

pub(super) struct Evaluator {
    /// `None` while the task has it.
    watcher: Option<Watcher>,
    task: JoinSet<(Watcher, anyhow::Result<Problems>)>,
    /// When the last evaluation ended.
    last: Option<Instant>,
}

impl Evaluator {
    pub(super) fn new(client: Client) -> Self {
        Self { watcher: Some(Watcher::new(client)), task: JoinSet::new(), last: None }
    }

    /// Waits for the next evaluation. If the future is dropped, the next call continues with the same one.
    pub(super) async fn next(&mut self, spec: &Spec) -> anyhow::Result<Evaluation> {
        if let Some(last) = self.last.filter(|_| self.watcher.is_some()) {
            tokio::time::sleep_until(last + interval(spec)).await;
        }
        if let Some(mut watcher) = self.watcher.take() {
            watcher.quote_logs(spec.include_logs);
            self.task.spawn(async move {
                let problems = watcher.problems().await;
                (watcher, problems)
            });
        }
        let (watcher, problems) = self.task.join_next().await.context("the checks are not running")??;
        let elapsed = self.last.replace(Instant::now()).map(|last| last.elapsed()).unwrap_or_default();
        self.watcher = Some(watcher);
        let elapsed_seconds = u32::try_from(elapsed.min(2 * interval(spec)).as_secs())?;
        Ok(Evaluation { problems, elapsed_seconds })
    }
}
