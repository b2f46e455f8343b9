//! Which pod is evicted first: one that uses more than it requested, then the lowest priority, then the largest excess.

use std::cmp::Reverse;

use k8s_openapi::api::core::v1::Pod;

use super::Signal;
use crate::machine::signed;
use crate::pod::{CRITICAL_PRIORITY, priority};

/// A pod's standing with regard to one resource.
#[derive(Debug, Clone, Copy)]
pub(super) struct Candidate {
    priority: i32,
    /// Usage less request.
    excess: i64,
}

impl Candidate {
    pub(super) fn new(pod: &Pod, signal: Signal, usage: u64) -> Self {
        let request =
            pod.spec.as_ref().map_or(0, |spec| litek8s_podspec::requests(spec).get(signal.resource()));
        Self { priority: priority(pod), excess: signed(usage).saturating_sub(request) }
    }
}

pub(super) fn victim<T>(candidates: Vec<(Candidate, T)>) -> Option<T> {
    let evictable = candidates.into_iter().filter(|(candidate, _)| candidate.priority < CRITICAL_PRIORITY);
    let first = evictable.min_by_key(|(one, _)| (one.excess <= 0, one.priority, Reverse(one.excess)));
    first.map(|(_, pod)| pod)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn pods_go_by_excess_then_priority_then_usage_and_critical_ones_never() {
        let mut left = vec![
            ("critical", CRITICAL_PRIORITY, 900),
            ("modest", -5, -1),
            ("important", 10, 500),
            ("small", 0, 1),
            ("large", 0, 100),
        ];
        let mut order = Vec::new();
        while let Some(name) = victim(
            left.iter().map(|&(name, priority, excess)| (Candidate { priority, excess }, name)).collect(),
        ) {
            left.retain(|(other, ..)| *other != name);
            order.push(name);
        }
        assert_eq!(order, ["large", "small", "important", "modest"]);
    }
}
