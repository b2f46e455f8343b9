//! One sync of an autoscaler as a pure function: from its spec, the target's pods and their usage to a replica count, a
//! status and events. Reasons and messages are those of kube-controller-manager.

use std::collections::BTreeMap;

use jiff::{SignedDuration, Timestamp};
use k8s_openapi::api::autoscaling::v2::{
    ContainerResourceMetricStatus, HorizontalPodAutoscalerCondition, HorizontalPodAutoscalerSpec,
    HorizontalPodAutoscalerStatus, MetricSpec, MetricStatus, ResourceMetricStatus,
};
use k8s_openapi::api::core::v1::Pod;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::Time;
use litek8s_machinery::object::condition::{status_of, transition_time};

use super::history::History;
use super::limits;
use super::replicas::Metric;
use crate::resource_metrics::PodMetrics;

const ABLE_TO_SCALE: &str = "AbleToScale";
const SCALING_ACTIVE: &str = "ScalingActive";
const SCALING_LIMITED: &str = "ScalingLimited";

/// What a decision is based on.
pub(super) struct Facts<'a> {
    pub(super) spec: &'a HorizontalPodAutoscalerSpec,
    /// `spec.replicas` of the target's scale.
    pub(super) replicas: i32,
    /// Why the target's selector cannot be used, if it cannot.
    pub(super) selector_fault: Option<Fault>,
    /// The pods that the selector matches.
    pub(super) pods: &'a [Pod],
    /// Their metrics by name, or why the metrics API gave none.
    pub(super) metrics: Result<BTreeMap<String, PodMetrics>, String>,
    /// The stabilization window for scaling down, unless the spec has one.
    pub(super) downscale_stabilization: SignedDuration,
    pub(super) now: Timestamp,
}

impl Facts<'_> {
    pub(super) fn min_replicas(&self) -> i32 {
        self.spec.min_replicas.unwrap_or(1)
    }
}

/// Why no replica count can be computed.
#[derive(Debug, Clone)]
pub(super) struct Fault {
    pub(super) reason: &'static str,
    pub(super) message: String,
}

#[derive(Debug)]
pub(super) struct Event {
    /// `Normal` or `Warning`.
    pub(super) type_: &'static str,
    pub(super) reason: &'static str,
    pub(super) message: String,
}

/// A new size for the target.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct Rescale {
    pub(super) from: i32,
    pub(super) to: i32,
    reason: String,
}

/// The status and the events of a sync.
#[derive(Debug)]
pub(super) struct Report {
    pub(super) status: HorizontalPodAutoscalerStatus,
    pub(super) events: Vec<Event>,
    /// The conditions before this sync. A sync may set one several times, and only the last counts as a transition.
    stored: Vec<HorizontalPodAutoscalerCondition>,
    now: Timestamp,
}

/// What one metric asks for.
struct Proposal {
    replicas: i32,
    /// How messages name the metric.
    name: String,
    status: MetricStatus,
}

/// Decides whether the target is scaled. The caller tells `report` what came of it.
pub(super) fn decide(facts: &Facts<'_>, history: &mut History, report: &mut Report) -> Option<Rescale> {
    let message = "the HPA controller was able to get the target's current scale";
    report.set(ABLE_TO_SCALE, true, "SucceededGetScale", message);
    let (from, min, max) = (facts.replicas, facts.min_replicas(), facts.spec.max_replicas);
    report.status.current_replicas = Some(from).filter(|replicas| *replicas != 0);
    report.status.current_metrics = None;
    history.start_from(from, facts.now);

    let (to, reason) = if from == 0 && min != 0 {
        let message = "scaling is disabled since the replica count of the target is zero";
        report.set(SCALING_ACTIVE, false, "ScalingDisabled", message);
        (0, String::new())
    } else if from > max {
        (max, "Current number of replicas above Spec.MaxReplicas".to_owned())
    } else if from < min {
        (min, "Current number of replicas below Spec.MinReplicas".to_owned())
    } else {
        let Proposal { replicas, name, .. } = highest_proposal(facts, report)?;
        let (stable, (reason, message)) = limits::stabilize(facts, history, replicas);
        history.recommend(replicas, facts.now);
        report.set(ABLE_TO_SCALE, true, reason, message);
        let (to, (reason, message)) = limits::limit(facts, history, stable);
        report.set(SCALING_LIMITED, to != stable, reason, message);
        (to, if to > from { format!("{name} above target") } else { "All metrics below target".to_owned() })
    };
    if to == from {
        report.status.desired_replicas = to;
        return None;
    }
    Some(Rescale { from, to, reason })
}

/// The largest proposal of all metrics. A metric that is unknown could be the largest, so it prevents scaling down.
fn highest_proposal(facts: &Facts<'_>, report: &mut Report) -> Option<Proposal> {
    if let Some(Fault { reason, message }) = &facts.selector_fault {
        report.set(SCALING_ACTIVE, false, reason, message);
        report.warn(reason, message.clone());
        return None;
    }
    let (mut proposals, mut faults, mut statuses) = (Vec::new(), Vec::new(), Vec::new());
    for metric in facts.spec.metrics.iter().flatten() {
        // Clients pair the statuses with the metrics by position.
        let proposed = propose(facts, metric);
        statuses.push(proposed.as_ref().map(|proposal| proposal.status.clone()).unwrap_or_default());
        match proposed {
            Ok(proposal) => proposals.push(proposal),
            Err(fault) => faults.push(fault),
        }
    }
    let all = statuses.len();
    report.status.current_metrics = Some(statuses);
    faults.iter().for_each(|fault| report.warn(fault.reason, fault.message.clone()));
    let highest = proposals.into_iter().max_by_key(|proposal| proposal.replicas);
    let highest = highest.filter(|highest| faults.is_empty() || highest.replicas >= facts.replicas);
    if let Some(Proposal { name, .. }) = &highest {
        let message = format!("the HPA was able to successfully calculate a replica count from {name}");
        report.set(SCALING_ACTIVE, true, "ValidMetricFound", &message);
    } else if let Some(Fault { reason, message }) = faults.first() {
        let condition = format!("the HPA was unable to compute the replica count: {message}");
        report.set(SCALING_ACTIVE, false, reason, &condition);
        let event =
            format!("invalid metrics ({} invalid out of {all}), first error is: {message}", faults.len());
        report.warn("FailedComputeMetricsReplicas", event);
    }
    highest
}

fn propose(facts: &Facts<'_>, spec: &MetricSpec) -> Result<Proposal, Fault> {
    let (metric, reason, noun) = match (spec.type_.as_str(), &spec.resource, &spec.container_resource) {
        ("Resource", Some(source), _) => {
            let metric = Metric { resource: &source.name, container: None, target: &source.target };
            (metric, "FailedGetResourceMetric", "resource")
        }
        ("ContainerResource", _, Some(source)) => {
            let container = Some(source.container.as_str());
            let metric = Metric { resource: &source.name, container, target: &source.target };
            (metric, "FailedGetContainerResourceMetric", "container resource")
        }
        (other, ..) => return Err(unsupported(other)),
    };
    let resource = metric.resource.to_owned();
    if !matches!(metric.resource, "cpu" | "memory") {
        return Err(Fault {
            reason,
            message: format!("resource {resource} is not supported: use cpu or memory"),
        });
    }
    let by_value = metric.target.average_value.is_some();
    let (replicas, current) = metric.propose(facts).map_err(|why| {
        let what = if by_value { "usage" } else { "utilization" };
        Fault { reason, message: format!("failed to get {resource} {what}: {why}") }
    })?;
    let name =
        format!("{resource} {noun}{}", if by_value { "" } else { " utilization (percentage of request)" });
    let mut status = MetricStatus { type_: spec.type_.clone(), ..MetricStatus::default() };
    match metric.container.map(str::to_owned) {
        Some(container) => {
            status.container_resource =
                Some(ContainerResourceMetricStatus { container, current, name: resource });
        }
        None => status.resource = Some(ResourceMetricStatus { current, name: resource }),
    }
    Ok(Proposal { replicas, name, status })
}

fn unsupported(type_: &str) -> Fault {
    let reason = match type_ {
        "Pods" => "FailedGetPodsMetric",
        "Object" => "FailedGetObjectMetric",
        "External" => "FailedGetExternalMetric",
        _ => "InvalidMetricSourceType",
    };
    let message = format!("metrics of type {type_} are not supported: use Resource or ContainerResource");
    Fault { reason, message }
}

impl Report {
    /// Starts from the stored status.
    pub(super) fn new(status: HorizontalPodAutoscalerStatus, now: Timestamp) -> Self {
        Self { stored: status.conditions.clone().unwrap_or_default(), status, events: Vec::new(), now }
    }

    /// The target's scale could not be read, so nothing was decided.
    pub(super) fn failed_to_get_scale(&mut self, error: String) {
        let message = format!("the HPA controller was unable to get the target's current scale: {error}");
        self.set(ABLE_TO_SCALE, false, "FailedGetScale", &message);
        self.warn("FailedGetScale", error);
    }

    /// Notes the outcome of the write that [`decide`] asked for.
    pub(super) fn rescaled(&mut self, rescale: &Rescale, written: Result<(), String>, history: &mut History) {
        let Rescale { from, to, reason } = rescale;
        let event = format!("New size: {to}; reason: {reason}");
        if let Err(error) = written {
            let message = format!("the HPA controller was unable to update the target scale: {error}");
            self.set(ABLE_TO_SCALE, false, "FailedUpdateScale", &message);
            return self.warn("FailedRescale", format!("{event}; error: {error}"));
        }
        history.scaled(to - from, self.now);
        let message = format!("the HPA controller was able to update the target scale to {to}");
        self.set(ABLE_TO_SCALE, true, "SucceededRescale", &message);
        self.events.push(Event { type_: "Normal", reason: "SuccessfulRescale", message: event });
        self.status.desired_replicas = *to;
        self.status.last_scale_time = Some(Time(self.now));
    }

    fn warn(&mut self, reason: &'static str, message: String) {
        self.events.push(Event { type_: "Warning", reason, message });
    }

    fn set(&mut self, type_: &str, holds: bool, reason: &str, message: &str) {
        let status = status_of(holds);
        let known = self.stored.iter().find(|known| known.type_ == type_);
        let before =
            known.and_then(|known| Some((known.status.as_str(), known.last_transition_time.clone()?)));
        let condition = HorizontalPodAutoscalerCondition {
            type_: type_.to_owned(),
            status: status.to_owned(),
            reason: Some(reason.to_owned()),
            message: Some(message.to_owned()),
            last_transition_time: Some(transition_time(before, status, Time(self.now))),
            observed_generation: self.status.observed_generation,
        };
        let conditions = self.status.conditions.get_or_insert_default();
        match conditions.iter_mut().find(|known| known.type_ == type_) {
            Some(known) => *known = condition,
            None => conditions.push(condition),
        }
    }
}
