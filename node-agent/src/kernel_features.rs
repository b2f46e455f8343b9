//! Reports in a condition of the Node which features its kernel lacks. If pods would fail without one of them, the server
//! taints the Node. Nothing is stopped or evicted, and a probe that fails or hangs never counts as a missing feature.
//!
//! # Reasons: Nodes
//!
//! - `NoFeatureMissing`, `OptionalFeatureMissing`, `KernelFeatureMissing`: The kernel lacks nothing, only optional
//!   features, or a required one.
//! - `ProbeFailed`: The kernel's features could not be probed, and the node gets pods anyway.

use std::time::Duration;

use futures::FutureExt;
use futures::future::BoxFuture;
use litek8s_client::diagnostics::{Entry, Kind};
use litek8s_client::{Client, Condition, ConditionStatus, NodeStatusPart};
use litek8s_crds::names::CONDITION_KERNEL_FEATURE_MISSING as CONDITION;
use litek8s_kernel::{KernelGap, NodeDuties, kernel_gaps};
use tokio::sync::watch;
use tokio::time::{sleep, timeout};
use tokio_util::sync::CancellationToken;
use tokio_util::task::AbortOnDropHandle;

use crate::component::{Component, Context, Mode};
use crate::{Options, RuntimeOption};

const NAME: &str = "kernel";
/// How long the Node's first status waits for the first probe, so that no pod is scheduled before the result is known.
const FIRST_PROBE_TIMEOUT: Duration = Duration::from_secs(3);
/// The time between probes while an essential feature is missing.
const RETRY: Duration = Duration::from_secs(10);
/// The time between probes while only optional features are missing, or the probe fails. That may last forever.
const SLOW_RETRY: Duration = Duration::from_secs(300);

/// The kernel's gaps, or why they are unknown.
type Outcome = Result<Vec<KernelGap>, String>;

/// The component. It probes from the moment it is made, while the other components are opened.
pub(crate) struct KernelFeatures {
    outcome: watch::Receiver<Option<Outcome>>,
    _task: AbortOnDropHandle<()>,
}

impl KernelFeatures {
    /// `None` beside a kubelet: whether that node gets pods is not the agent's business, and the pod network and
    /// Services there may need quite different features.
    pub(crate) fn start(context: &Context<'_>) -> Option<Self> {
        if context.mode == Mode::BesideKubelet {
            return None;
        }
        let duties = NodeDuties {
            pods: context.components.pods.runtime != RuntimeOption::None,
            services: context.components.proxy.service_proxy,
            mesh: context.options.mesh.unwrap_or(true),
        };

        let (sender, outcome) = watch::channel(None);
        let (client, latest) = (context.client.clone(), outcome.clone());
        client.diagnostics().register(move || latest.borrow().iter().flat_map(entries).collect());
        let probe = move || {
            kernel_gaps(duties).map(|gaps| gaps.map_err(|error| format!("{:#}", anyhow::Error::from(error))))
        };
        let task = follow(probe, move |outcome| {
            report(&client, outcome);
            sender.send_replace(Some(outcome.clone()));
        });
        Some(Self { outcome, _task: AbortOnDropHandle::new(tokio::spawn(task)) })
    }

    /// Waits briefly for the first probe, and describes the essential features that it has found missing.
    pub(crate) fn first_problem(&self) -> impl Future<Output = Option<String>> + use<> {
        let mut outcome = self.outcome.clone();
        async move {
            let first = timeout(FIRST_PROBE_TIMEOUT, outcome.wait_for(Option::is_some)).await.ok()?.ok()?;
            let condition = condition(first.as_ref()?);
            (condition.status == ConditionStatus::True).then_some(condition.message)
        }
    }
}

/// Probes until nothing is missing, and reports each change. A module that is in use cannot be unloaded.
async fn follow<F: Future<Output = Outcome>>(probe: impl Fn() -> F, report: impl Fn(&Outcome)) {
    let mut known: Option<Outcome> = None;
    loop {
        let outcome = match (probe().await, &known) {
            // A failed probe says nothing new about the kernel.
            (Err(_), Some(earlier)) => earlier.clone(),
            (outcome, _) => outcome,
        };
        if known.as_ref() != Some(&outcome) {
            report(&outcome);
        }
        let pause = match &outcome {
            Ok(gaps) if gaps.is_empty() => return,
            Ok(gaps) if gaps.iter().any(|gap| gap.is_essential) => RETRY,
            Ok(_) | Err(_) => SLOW_RETRY,
        };
        known = Some(outcome);
        sleep(pause).await;
    }
}

fn report(client: &Client, outcome: &Outcome) {
    let condition = condition(outcome);
    match condition.status {
        ConditionStatus::True => tracing::warn!("{}; this node gets no new pods", condition.message),
        ConditionStatus::False | ConditionStatus::Unknown => tracing::info!("{}", condition.message),
    }
    client
        .node_status()
        .set(NAME, NodeStatusPart { conditions: vec![condition], ..NodeStatusPart::default() });
}

fn condition(outcome: &Outcome) -> Condition {
    let gaps = match outcome {
        Ok(gaps) => gaps,
        Err(error) => {
            let message = format!("failed to probe the kernel's features: {error}");
            return Condition::new(CONDITION, ConditionStatus::Unknown, "ProbeFailed", message);
        }
    };
    let (essential, optional): (Vec<_>, Vec<_>) = gaps.iter().partition(|gap| gap.is_essential);
    if !essential.is_empty() {
        let texts = Vec::from_iter(essential.into_iter().map(with_fix));
        Condition::new(CONDITION, true, "KernelFeatureMissing", texts.join("; "))
    } else if !optional.is_empty() {
        let texts = Vec::from_iter(optional.iter().map(|gap| gap.problem.as_str()));
        Condition::new(CONDITION, false, "OptionalFeatureMissing", texts.join("; "))
    } else {
        Condition::new(
            CONDITION,
            false,
            "NoFeatureMissing",
            "the kernel has every feature that this node uses",
        )
    }
}

fn with_fix(gap: &KernelGap) -> String {
    format!("{}: {}", gap.problem, gap.fix)
}

/// For `litek8s doctor` on this machine, which may have no server to read the condition from.
fn entries(outcome: &Outcome) -> Vec<Entry> {
    let essential = outcome.iter().flatten().filter(|gap| gap.is_essential);
    essential.map(|gap| Entry::failed(Kind::Kernel, "", with_fix(gap))).collect()
}

impl Component for KernelFeatures {
    fn name(&self) -> &'static str {
        NAME
    }

    fn run(self: Box<Self>, shutdown: CancellationToken) -> BoxFuture<'static, anyhow::Result<()>> {
        Box::pin(async move {
            shutdown.cancelled().await;
            drop(self);
            Ok(())
        })
    }

    async fn cleanup(_: &Options) -> anyhow::Result<()> {
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use std::cell::RefCell;

    use super::*;

    #[tokio::test(start_paused = true)]
    async fn only_an_essential_gap_sets_the_condition_and_a_failed_probe_changes_nothing() {
        let (fib, vxlan) = (KernelGap::new(true, "no fib", "load it"), KernelGap::new(false, "no vxlan", ""));
        let failure = || Err("out of memory".to_owned());
        let outcomes =
            [failure(), Ok(vec![fib, vxlan.clone()]), failure(), Ok(vec![vxlan]), failure(), Ok(Vec::new())];
        let (outcomes, reported) = (RefCell::new(outcomes.into_iter()), RefCell::new(Vec::new()));
        let probe = || std::future::ready(outcomes.borrow_mut().next().unwrap());
        follow(probe, |outcome| reported.borrow_mut().push(condition(outcome))).await;

        let reported = reported.into_inner();
        let states = Vec::from_iter(reported.iter().map(|found| (found.status, found.reason.as_str())));
        let expected = [
            (ConditionStatus::Unknown, "ProbeFailed"),
            (ConditionStatus::True, "KernelFeatureMissing"),
            (ConditionStatus::False, "OptionalFeatureMissing"),
            (ConditionStatus::False, "NoFeatureMissing"),
        ];
        assert_eq!(states, expected);
        assert_eq!([&reported[1].message, &reported[2].message], ["no fib: load it", "no vxlan"]);
    }
}
