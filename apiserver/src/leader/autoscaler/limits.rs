//! From the replica count that the metrics ask for to the one that is set: stabilization windows, rate limits, and the
//! range of the spec. Reasons and messages are those of kube-controller-manager, which dashboards and alerts match.

use jiff::SignedDuration;
use k8s_openapi::api::autoscaling::v2::{HPAScalingPolicy, HPAScalingRules};

use super::decide::Facts;
use super::history::History;

/// The reason and the message of a condition.
pub(super) type Why = (&'static str, &'static str);

const READY: Why = ("ReadyForNewScale", "recommended size matches current size");
const UP_STABILIZED: Why = (
    "ScaleUpStabilized",
    "recent recommendations were lower than current one, applying the lowest recent recommendation",
);
const DOWN_STABILIZED: Why = (
    "ScaleDownStabilized",
    "recent recommendations were higher than current one, applying the highest recent recommendation",
);
const WITHIN_RANGE: Why = ("DesiredWithinRange", "the desired count is within the acceptable range");
const TOO_MANY: Why = ("TooManyReplicas", "the desired replica count is more than the maximum replica count");
const TOO_FEW: Why = ("TooFewReplicas", "the desired replica count is less than the minimum replica count");
const UP_LIMIT: Why =
    ("ScaleUpLimit", "the desired replica count is increasing faster than the maximum scale rate");
const DOWN_LIMIT: Why =
    ("ScaleDownLimit", "the desired replica count is decreasing faster than the maximum scale rate");

#[derive(Clone, Copy, PartialEq, Eq)]
enum Direction {
    Up,
    Down,
}

fn rules<'a>(facts: &Facts<'a>, direction: Direction) -> Option<&'a HPAScalingRules> {
    let behavior = facts.spec.behavior.as_ref()?;
    match direction {
        Direction::Up => behavior.scale_up.as_ref(),
        Direction::Down => behavior.scale_down.as_ref(),
    }
}

/// Moves towards `proposed` only as far as all recommendations of the window agree.
pub(super) fn stabilize(facts: &Facts<'_>, history: &History, proposed: i32) -> (i32, Why) {
    let window = |direction| {
        let seconds = rules(facts, direction)?.stabilization_window_seconds?;
        Some(SignedDuration::from_secs(seconds.into()))
    };
    let recent = |window| history.recommendations(window, facts.now);
    let lowest = recent(window(Direction::Up).unwrap_or_default()).fold(proposed, i32::min);
    let highest =
        recent(window(Direction::Down).unwrap_or(facts.downscale_stabilization)).fold(proposed, i32::max);
    let stable = if facts.spec.behavior.is_some() { facts.replicas.clamp(lowest, highest) } else { highest };
    let why = match stable.cmp(&proposed) {
        std::cmp::Ordering::Less => UP_STABILIZED,
        std::cmp::Ordering::Equal => READY,
        std::cmp::Ordering::Greater => DOWN_STABILIZED,
    };
    (stable, why)
}

/// Applies the rate limits and the range. The present count is within the range.
pub(super) fn limit(facts: &Facts<'_>, history: &History, wanted: i32) -> (i32, Why) {
    let (min, max) = (facts.min_replicas(), facts.spec.max_replicas);
    let reach = |direction| {
        let reach = furthest(facts, history, direction).clamp(0, i32::MAX.into());
        i32::try_from(reach).unwrap_or(i32::MAX)
    };
    let (most, fewest) =
        (reach(Direction::Up).max(facts.replicas), reach(Direction::Down).min(facts.replicas));
    let ceiling = if most < max { (most, UP_LIMIT) } else { (max, TOO_MANY) };
    let floor = if fewest > min { (fewest, DOWN_LIMIT) } else { (min, TOO_FEW) };
    if wanted > ceiling.0 {
        ceiling
    } else if wanted < floor.0 {
        floor
    } else {
        (wanted, WITHIN_RANGE)
    }
}

/// The replica count that the rate limits let the target reach now.
fn furthest(facts: &Facts<'_>, history: &History, direction: Direction) -> i64 {
    let current = i64::from(facts.replicas);
    let Some(rules) = rules(facts, direction) else {
        return if direction == Direction::Up { (2 * current).max(4) } else { 0 };
    };
    let allowed = |policy: &HPAScalingPolicy| {
        let start =
            current - history.growth(SignedDuration::from_secs(policy.period_seconds.into()), facts.now);
        let value = i64::from(policy.value);
        // A fraction of a pod counts as a pod in both directions.
        let step = if policy.type_ == "Percent" {
            start.saturating_mul(value).saturating_add(99) / 100
        } else {
            value
        };
        if direction == Direction::Up { start + step } else { start - step }
    };
    let counts = rules.policies.iter().flatten().map(allowed);
    let selected = match (rules.select_policy.as_deref().unwrap_or("Max"), direction) {
        ("Disabled", _) => None,
        ("Min", Direction::Up) => counts.min(),
        ("Min", Direction::Down) | (_, Direction::Up) => counts.max(),
        (_, Direction::Down) => counts.min(),
    };
    selected.unwrap_or(current)
}
