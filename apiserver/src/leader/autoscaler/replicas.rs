//! The replica count that one resource metric asks for: the number of pods times usage over target.
//!
//! A pod whose usage is unknown or not yet meaningful is assumed to be whatever speaks against the change, so doubt can
//! only dampen it. All amounts are integers, in thousandths of a core or of a byte.

use std::collections::BTreeSet;

use jiff::{SignedDuration, Timestamp};
use k8s_openapi::api::autoscaling::v2::{HPAScalingRules, MetricTarget, MetricValueStatus};
use k8s_openapi::api::core::v1::{Pod, ResourceRequirements};
use k8s_openapi::apimachinery::pkg::api::resource::Quantity;
use litek8s_machinery::duration;
use litek8s_podspec::{is_sidecar, quantity};
use litek8s_protocol::failover::ANNOTATION_STAND_IN_FOR;

use super::decide::Facts;
use crate::resource_metrics::PodMetrics;

/// How far usage may be from the target without a change, in thousandths.
const TOLERANCE: i64 = 100;
/// For this long after its start, a pod's CPU usage counts only if it was ready during the whole sample.
const CPU_INITIALIZATION: SignedDuration = SignedDuration::from_mins(5);
/// A pod that became unready this soon after its start has never been ready.
const INITIAL_READINESS: SignedDuration = SignedDuration::from_secs(30);

/// A `Resource` metric or, with a container, a `ContainerResource` metric.
pub(super) struct Metric<'a> {
    pub(super) resource: &'a str,
    pub(super) container: Option<&'a str>,
    pub(super) target: &'a MetricTarget,
}

#[derive(Clone, Copy)]
enum Target {
    /// In percent of the requests.
    Utilization(i128),
    AverageValue(i128),
}

/// One pod's usage and request. The request is 0 unless the target is a utilization.
#[derive(Clone, Copy)]
struct Load {
    usage: i128,
    request: i128,
}

/// The pods of the target by what is known of their usage, which is 0 for the last two.
#[derive(Default)]
struct Groups {
    measured: Vec<Load>,
    unready: Vec<Load>,
    missing: Vec<Load>,
}

impl Target {
    fn of(target: &MetricTarget) -> Result<Self, String> {
        let value =
            target.average_value.as_ref().map(|value| Self::AverageValue(quantity::millis(value).into()));
        let target = value.or(target.average_utilization.map(|percent| Self::Utilization(percent.into())));
        target.filter(|target| target.level() > 0).ok_or_else(|| {
            "invalid resource metric source: neither an average utilization target nor an average value (usage) target was set".to_owned()
        })
    }

    fn level(self) -> i128 {
        let (Self::Utilization(level) | Self::AverageValue(level)) = self;
        level
    }

    /// The level of these pods, in the target's unit.
    fn level_of(self, loads: &[Load]) -> i128 {
        let usage: i128 = loads.iter().map(|load| load.usage).sum();
        match self {
            Self::Utilization(_) => usage * 100 / loads.iter().map(|load| load.request).sum::<i128>().max(1),
            Self::AverageValue(_) => usage / count(loads).max(1),
        }
    }

    /// A pod without metrics, as it counts against scaling down.
    fn busy(self, load: Load) -> Load {
        let usage = match self {
            Self::Utilization(percent) => load.request * percent.max(100) / 100,
            Self::AverageValue(value) => value,
        };
        Load { usage, ..load }
    }
}

impl Metric<'_> {
    /// The replica count that this metric asks for, and its present value.
    pub(super) fn propose(&self, facts: &Facts<'_>) -> Result<(i32, MetricValueStatus), String> {
        let target = Target::of(self.target)?;
        let Groups { measured, unready, missing } = self.group(facts, target)?;
        let level = target.level_of(&measured);
        if matches!(target, Target::Utilization(_)) && measured.iter().all(|load| load.request == 0) {
            return Err(format!("the requests for {} are zero", self.resource));
        }
        let average = format!("{}m", Target::AverageValue(0).level_of(&measured));
        let status = MetricValueStatus {
            average_utilization: matches!(target, Target::Utilization(_)).then(|| saturated(level)),
            average_value: litek8s_machinery::quantity::canonical(&average).map(Quantity),
            value: None,
        };

        let direction = level.cmp(&target.level());
        let certain = missing.is_empty() && (direction.is_le() || unready.is_empty());
        let mut loads = measured;
        if direction.is_gt() {
            loads.extend(missing.into_iter().chain(unready));
        } else if direction.is_lt() {
            loads.extend(missing.into_iter().map(|load| target.busy(load)));
        }
        let level = target.level_of(&loads);
        let replicas = saturated((level * count(&loads) + target.level() - 1) / target.level());
        let reversed = level.cmp(&target.level()) != direction || replicas.cmp(&facts.replicas) != direction;
        let stays = is_tolerated(facts, level, target.level()) || (!certain && reversed);
        Ok((if stays { facts.replicas } else { replicas }, status))
    }

    fn group(&self, facts: &Facts<'_>, target: Target) -> Result<Groups, String> {
        let unavailable = |why: &str| format!("unable to get metrics for resource {}: {why}", self.resource);
        let metrics = facts.metrics.as_ref().map_err(|why| unavailable(why))?;
        if metrics.is_empty() {
            return Err(unavailable("no metrics returned from resource metrics API"));
        }
        let mut groups = Groups::default();
        let annotations = facts.pods.iter().filter_map(|pod| pod.metadata.annotations.as_ref());
        let replaced: BTreeSet<_> = annotations.filter_map(|all| all.get(ANNOTATION_STAND_IN_FOR)).collect();
        for pod in facts.pods {
            let phase = pod.status.as_ref().and_then(|status| status.phase.as_deref());
            if pod.metadata.deletion_timestamp.is_some() || phase == Some("Failed") {
                continue;
            }
            let request = if matches!(target, Target::Utilization(_)) { self.request(pod)? } else { 0 };
            let sample = pod.metadata.name.as_ref().and_then(|name| metrics.get(name));
            // A pod that is cut off counts through its stand-in.
            if sample.is_none() && pod.metadata.name.as_ref().is_some_and(|name| replaced.contains(name)) {
                continue;
            }
            let idle = Load { usage: 0, request };
            match sample.and_then(|sample| Some((sample, self.usage(sample)?))) {
                _ if phase == Some("Pending") => groups.unready.push(idle),
                None => groups.missing.push(idle),
                Some((sample, _)) if self.resource == "cpu" && is_starting(pod, sample, facts.now) => {
                    groups.unready.push(idle);
                }
                Some((_, usage)) => groups.measured.push(Load { usage, request }),
            }
        }
        if groups.measured.is_empty() {
            return Err("did not receive metrics for targeted pods (pods might be unready)".to_owned());
        }
        Ok(groups)
    }

    fn includes(&self, container: &str) -> bool {
        self.container.is_none_or(|wanted| wanted == container)
    }

    fn usage(&self, sample: &PodMetrics) -> Option<i128> {
        let mut containers =
            sample.containers.iter().filter(|container| self.includes(&container.name)).peekable();
        containers.peek()?;
        containers
            .map(|container| Some(i128::from(quantity::millis(container.usage.get(self.resource)?))))
            .sum()
    }

    /// The pod's own request if it has one, or else the sum over its containers and sidecars.
    fn request(&self, pod: &Pod) -> Result<i128, String> {
        let name = pod.metadata.name.as_deref().unwrap_or_default();
        let of = |resources: Option<&ResourceRequirements>| {
            Some(i128::from(quantity::millis(resources?.requests.as_ref()?.get(self.resource)?)))
        };
        let Some(spec) = &pod.spec else { return Ok(0) };
        if let Some(request) = of(spec.resources.as_ref()).filter(|_| self.container.is_none()) {
            return Ok(request);
        }
        let sidecars = spec.init_containers.iter().flatten().filter(|container| is_sidecar(container));
        let containers: Vec<_> =
            spec.containers.iter().chain(sidecars).filter(|c| self.includes(&c.name)).collect();
        if containers.is_empty() {
            return Err(format!("container {} not found in Pod {name}", self.container.unwrap_or_default()));
        }
        let requests = containers.into_iter().map(|container| {
            of(container.resources.as_ref()).ok_or_else(|| {
                format!("missing request for {} in container {} of Pod {name}", self.resource, container.name)
            })
        });
        requests.sum()
    }
}

/// Whether the CPU usage of a pod is that of its start, which says nothing about the load.
fn is_starting(pod: &Pod, sample: &PodMetrics, now: Timestamp) -> bool {
    let Some(status) = &pod.status else { return true };
    let ready = status.conditions.iter().flatten().find(|condition| condition.type_ == "Ready");
    let (Some(ready), Some(started)) = (ready, &status.start_time) else { return true };
    let since = ready.last_transition_time.as_ref().map_or(Timestamp::UNIX_EPOCH, |time| time.0);
    if now.duration_since(started.0) < CPU_INITIALIZATION {
        let window = SignedDuration::from_nanos(duration::parse(&sample.window).unwrap_or(0));
        ready.status == "False" || sample.timestamp.0.duration_since(since) < window
    } else {
        ready.status == "False" && since.duration_since(started.0) < INITIAL_READINESS
    }
}

fn is_tolerated(facts: &Facts<'_>, level: i128, target: i128) -> bool {
    let rules: Option<&HPAScalingRules> = facts.spec.behavior.as_ref().and_then(|behavior| {
        if level > target { behavior.scale_up.as_ref() } else { behavior.scale_down.as_ref() }
    });
    let tolerance = rules.and_then(|rules| rules.tolerance.as_ref()).map_or(TOLERANCE, quantity::millis);
    (level - target).abs() * 1000 <= target * i128::from(tolerance)
}

fn count(loads: &[Load]) -> i128 {
    i128::try_from(loads.len()).unwrap_or(i128::MAX)
}

fn saturated(number: i128) -> i32 {
    i32::try_from(number.max(0)).unwrap_or(i32::MAX)
}
