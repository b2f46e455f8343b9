//! Stops the pods of a node whose agent has exited, in the stages of a shutdown. Each pod's saved state machine
//! orders its hooks and signals. Nothing is started, stored or reported.

use std::collections::BTreeMap;
use std::path::Path;
use std::time::Duration;

use anyhow::Context;
use futures::StreamExt;
use futures::future::{BoxFuture, OptionFuture, join_all};
use futures::stream::FuturesUnordered;
use k8s_openapi::api::core::v1::{Container, Pod};
use k8s_openapi::jiff::Timestamp;
use litek8s_pod_worker::{Action, Event, Exit, Hook, PodState, container};
use litek8s_runtime::{ContainerId, Sandbox, SandboxStatus, Signal};
use tokio::task::spawn_blocking;
use tokio::time::{Instant, sleep, timeout};

use super::{Group, KILL_TIMEOUT, Stages, UNMOUNT_TIMEOUT, storage_grace_period};
use crate::config::stop_signal;
use crate::host::PODS;
use crate::machine::signed;
use crate::pod::{name, uid};
use crate::probe::Target;
use crate::root::Root;
use crate::{Options, checkpoint, images};

/// Gives the pods of a node whose agent is stopped their hooks, stop signals and grace periods, as a shutdown with
/// these options does. [`cleanup`](crate::cleanup) kills whatever is left.
///
/// # Errors
/// When the pods cannot be reached. None of them was stopped then.
pub fn stop_pods(state_dir: &Path, options: &Options) -> BoxFuture<'static, anyhow::Result<()>> {
    let (state_dir, stages) = (state_dir.to_owned(), options.grace.stages());
    Box::pin(async move { stop_in_stages(&std::path::absolute(state_dir)?, &stages).await })
}

async fn stop_in_stages(state_dir: &Path, stages: &Stages) -> anyhow::Result<()> {
    let sandboxes =
        litek8s_runtime::running_sandboxes(state_dir).await.context("failed to reach the pods")?;
    if sandboxes.is_empty() {
        return Ok(());
    }
    tracing::info!(pods = sandboxes.len(), "stopping the pods with their grace periods");
    let directory = state_dir.to_owned();
    let (pods, csi_pods) = spawn_blocking(move || {
        (load(&directory, sandboxes), litek8s_plugins::csi::pods_with_volumes(&directory))
    })
    .await?;
    let stop = |group: Group, grace_period: Duration| {
        let members = pods.iter().filter(|it| Group::of(&it.pod, stages, &csi_pods) == group);
        join_all(members.map(|it| it.stop_within(grace_period)).collect::<Vec<_>>())
    };
    let begun = Instant::now();
    for (lowest, grace_period) in stages {
        stop(Group::Stage(*lowest), *grace_period).await;
    }
    if !csi_pods.is_empty() {
        // While their drivers still run, so that the last writes reach the storage. `cleanup` reports a failure.
        let directory = state_dir.to_owned();
        let unmount = spawn_blocking(move || {
            let root = Root::last_used(&directory).ok()??;
            litek8s_plugins::csi::cleanup(&root.path, &directory).ok()
        });
        drop(timeout(UNMOUNT_TIMEOUT, unmount).await);
    }
    stop(Group::Storage, storage_grace_period(stages, begun)).await;
    Ok(())
}

/// A pod that has a sandbox.
struct Running {
    sandbox: Sandbox,
    /// Without a checkpoint, it has no containers.
    pod: Pod,
    state: PodState,
    /// The stop signals other than `SIGTERM`, by the names of the containers.
    signals: BTreeMap<String, Signal>,
}

/// Blocks.
fn load(state_dir: &Path, sandboxes: Vec<Sandbox>) -> Vec<Running> {
    let (mut checkpoints, _) = checkpoint::read_all(&state_dir.join(PODS)).unwrap_or_default();
    let store = images::open_store(state_dir).ok();
    let load = |sandbox: Sandbox| {
        let (pod, mut state) = match checkpoints.iter().position(|it| uid(&it.pod) == sandbox.uid()) {
            Some(at) => {
                let saved = checkpoints.swap_remove(at);
                (saved.pod, saved.state)
            }
            None => {
                let pod = Pod { spec: Some(Default::default()), ..Pod::default() };
                let state = PodState::new(&pod, Timestamp::now());
                (pod, state)
            }
        };
        state.forget_starts();
        let signals = state.instances().filter_map(|(name, run)| {
            let image = store.as_ref().and_then(|store| store.by_id(&run.image.id));
            let signal = stop_signal(&*container(&pod, name)?, image.as_ref().map(|image| &image.config))?;
            Some((name.to_owned(), signal))
        });
        let signals = signals.collect();
        Running { sandbox, pod, state, signals }
    };
    sandboxes.into_iter().map(load).collect()
}

fn running(status: &SandboxStatus) -> Vec<ContainerId> {
    status.containers.iter().filter(|(_, it)| it.exit.is_none()).map(|(id, _)| id.clone()).collect()
}

impl Running {
    async fn stop_within(&self, grace_period: Duration) {
        if timeout(grace_period + KILL_TIMEOUT, self.stop(grace_period)).await.is_err() {
            tracing::warn!(
                pod = name(&self.pod),
                "failed to stop all containers of a pod in time, continuing"
            );
        }
    }

    /// Returns when no container runs.
    async fn stop(&self, grace_period: Duration) {
        let (pod, mut state, mut status) = (&self.pod, self.state.clone(), self.sandbox.status());
        let unfinished = |state: &PodState| -> Vec<ContainerId> {
            let runs = state.instances().filter(|(_, run)| run.exit.is_none());
            runs.map(|(_, run)| run.id.as_str().into()).collect()
        };
        // A container is missing from the checkpoint if it was just starting, or the disk was full.
        let (mut unknown, known) = (running(&status.borrow()), unfinished(&state));
        unknown.retain(|id| !known.contains(id));
        for id in unknown {
            self.signal(id, Signal::TERM).await;
        }
        state.handle(pod, Event::Shutdown(signed(grace_period.as_secs())), Timestamp::now());
        let mut hooks = FuturesUnordered::new();
        loop {
            let (now, running) = (Timestamp::now(), running(&status.borrow_and_update()));
            if running.is_empty() {
                return;
            }
            for id in unfinished(&state) {
                if !running.contains(&id) {
                    state.handle(pod, Event::Exited { id: id.0, exit: Exit::unknown(now) }, now);
                }
            }
            let plan = state.sync(pod, now);
            for action in plan.actions {
                if let Action::RunHook { container: name, id, hook: Hook::PreStop } = action {
                    let spec = container(pod, &name).unwrap_or_default().into_owned();
                    hooks.push(self.run_pre_stop(spec, id));
                } else if let Action::Stop { container, id } = action {
                    let signal = self.signals.get(&container).copied().unwrap_or(Signal::TERM);
                    self.signal(ContainerId(id), signal).await;
                } else if let Action::Kill { id } = action {
                    self.signal(ContainerId(id), Signal::KILL).await;
                }
            }
            let wake = plan.wake_at.map(|at| sleep(at.duration_since(now).unsigned_abs()));
            tokio::select! {
                changed = status.changed() => if changed.is_err() { return },
                Some(event) = hooks.next() => state.handle(pod, event, Timestamp::now()),
                Some(()) = OptionFuture::from(wake) => {}
            }
        }
    }

    async fn run_pre_stop(&self, container: Container, id: String) -> Event {
        let ip = self
            .state
            .ips()
            .first()
            .copied()
            .or_else(|| self.pod.status.as_ref()?.pod_ip.as_ref()?.parse().ok());
        let target =
            Target { sandbox: Some(&self.sandbox), container: &container, id: id.as_str().into(), ip };
        let result = target.run_hook(Hook::PreStop).await;
        if result.is_err() {
            // Its output may contain secrets.
            tracing::warn!(
                pod = name(&self.pod),
                container = container.name,
                "failed to run a preStop hook, continuing"
            );
        }
        Event::HookFinished { id, hook: Hook::PreStop, result }
    }

    async fn signal(&self, id: ContainerId, signal: Signal) {
        if let Err(error) = self.sandbox.signal(&id, signal).await {
            tracing::warn!(pod = name(&self.pod), %error, "failed to signal container; it is killed at the end");
        }
    }
}
