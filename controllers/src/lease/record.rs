//! The Lease object of the election: whether it may be taken, and what to write next. Pure.

use std::time::{Duration, Instant};

use jiff::Timestamp;
use k8s_openapi::api::coordination::v1::{Lease, LeaseSpec};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::MicroTime;
use kube::ResourceExt;
use kube::api::ObjectMeta;

use crate::kind::{Kind, Kinds};

/// The identity of the controllers inside the API servers. All servers share it, and do not renew the Lease: Raft
/// decides which of them works. Any other candidate may take the Lease from them.
pub(super) const BUILT_IN: &str = "litek8s-apiserver";
/// Label of the controllers' Lease: the cluster has built-in controllers, which watch this Lease.
///
/// [`BUILT_IN`] sets it. It stays under other holders, and the Helm chart looks for it.
const BUILT_IN_LABEL: &str = "litek8s.dev/built-in-controllers";
/// In an identity, this precedes the names of the controllers. An annotation would outlive its writer when a process of
/// an earlier release takes the Lease.
const RUNS: &str = ";runs=";
/// In an identity, this precedes the name of the node. A holder that names its node also limits its writes to a tenure.
const NODE: &str = ";node=";

/// What to do about the Lease.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Step {
    /// Another process holds it.
    Wait,
    /// Write it: it is ours or [`BUILT_IN`]'s, was released, has expired, or its holder's node is lost.
    Write,
}

/// The Lease's content when it was last seen to change, and that time by the local clock.
#[derive(Debug)]
pub(super) struct Seen {
    /// How long a Lease has to be unchanged if its holder's node is lost.
    takeover: Duration,
    last: Option<(LeaseSpec, Instant)>,
}

impl Seen {
    pub(super) fn new(takeover: Duration) -> Self {
        Self { takeover, last: None }
    }

    /// The time until the Lease may be taken from a holder whose node is lost; `None` before it was seen.
    pub(super) fn until_takeover(&self, now: Instant) -> Option<Duration> {
        self.last.as_ref().map(|(_, since)| self.takeover.saturating_sub(now.duration_since(*since)))
    }

    /// `least` is the duration of a Lease that states none.
    pub(super) fn step(
        &mut self,
        lease: &Lease,
        identity: &str,
        now: Instant,
        least: Duration,
        is_lost: impl FnOnce(&str) -> bool,
    ) -> Step {
        let spec = lease.spec.clone().unwrap_or_default();
        let since = match &self.last {
            Some((last, since)) if *last == spec => *since,
            _ => now,
        };
        let seconds = spec.lease_duration_seconds.and_then(|seconds| u64::try_from(seconds).ok());
        let duration = seconds.map_or(least, Duration::from_secs);
        self.last = Some((spec, since));
        let Some(other) = holder(lease).filter(|holder| *holder != BUILT_IN && !is_held_by(lease, identity))
        else {
            return Step::Write;
        };
        let age = now.duration_since(since);
        let is_over = age >= duration || (age >= self.takeover && node(other).is_some_and(is_lost));
        if is_over { Step::Write } else { Step::Wait }
    }
}

/// The identity of the holder; `None` for a released Lease.
pub(super) fn holder(lease: &Lease) -> Option<&String> {
    lease.spec.as_ref()?.holder_identity.as_ref().filter(|holder| !holder.is_empty())
}

/// The name of a process together with that of its node.
pub(super) fn located(process: &str, node: Option<&str>) -> String {
    node.map_or_else(|| process.to_owned(), |node| format!("{process}{NODE}{node}"))
}

/// An identity without its node. The Lease of such a holder is taken only when it has expired.
pub(super) fn unlocated(identity: &str) -> String {
    node(identity).map_or_else(|| identity.to_owned(), |node| identity.replace(&format!("{NODE}{node}"), ""))
}

/// Whether the process with this identity holds the Lease, whether or not it names its node there.
pub(super) fn is_held_by(lease: &Lease, identity: &str) -> bool {
    holder(lease).is_some_and(|holder| unlocated(holder) == unlocated(identity))
}

/// The node of a holder, if it names one.
fn node(holder: &str) -> Option<&str> {
    holder.rsplit_once(NODE)?.1.split(';').next()
}

/// The identity of a process that runs these controllers.
pub(super) fn identity(process: &str, kinds: &Kinds) -> String {
    format!("{process}{RUNS}{}", kinds.iter().map(|kind| kind.name()).collect::<Vec<_>>().join(","))
}

/// The controllers that a holder runs. Earlier releases do not say, and replace those of VIPs and gateways.
pub(super) fn claims(holder: &str) -> Kinds {
    let Some((_, names)) = holder.rsplit_once(RUNS) else { return [Kind::Vips, Kind::Gateways].into() };
    Kind::ALL.into_iter().filter(|kind| names.split(',').any(|name| name == kind.name())).collect()
}

/// Whether built-in controllers watch the Lease.
pub fn is_shared(lease: &Lease) -> bool {
    lease.labels().contains_key(BUILT_IN_LABEL)
}

/// The Lease, marked as one that built-in controllers watch.
pub(super) fn shared(lease: &Lease) -> Lease {
    let mut shared = lease.clone();
    shared.labels_mut().insert(BUILT_IN_LABEL.to_owned(), "true".to_owned());
    shared
}

/// Whether a built-in controller may be running that `identity` replaces by taking the Lease.
pub(super) fn needs_handover(lease: &Lease, identity: &str) -> bool {
    let stopped = holder(lease).filter(|holder| *holder != BUILT_IN).map(|holder| claims(holder));
    is_shared(lease) && stopped.is_none_or(|stopped| !stopped.is_superset(&claims(identity)))
}

/// The first Lease, when none exists.
pub(super) fn first(name: &str, identity: &str, duration: Duration, now: Timestamp) -> Lease {
    let metadata = ObjectMeta { name: Some(name.to_owned()), ..ObjectMeta::default() };
    next(&Lease { metadata, spec: None }, identity, duration, now)
}

/// The Lease renewed or taken over; an empty `identity` releases it.
pub(super) fn next(lease: &Lease, identity: &str, duration: Duration, now: Timestamp) -> Lease {
    let mut next = if identity == BUILT_IN { shared(lease) } else { lease.clone() };
    let same = is_held_by(lease, identity);
    let spec = next.spec.get_or_insert_default();
    if !same && !identity.is_empty() {
        spec.acquire_time = Some(MicroTime(now));
        spec.lease_transitions = Some(spec.lease_transitions.map_or(0, |count| count.saturating_add(1)));
    }
    spec.holder_identity = Some(identity.to_owned());
    spec.lease_duration_seconds = Some(i32::try_from(duration.as_secs()).unwrap_or(i32::MAX));
    spec.renew_time = Some(MicroTime(now));
    next
}

#[cfg(test)]
mod tests {
    use super::*;

    const DURATION: Duration = Duration::from_secs(15);
    const TAKEOVER: Duration = Duration::from_secs(3);

    fn at(seconds: i64) -> Timestamp {
        Timestamp::from_second(1_700_000_000 + seconds).unwrap()
    }

    #[test]
    fn a_lease_of_another_is_taken_when_it_has_not_changed_for_its_duration() {
        let (mut seen, start) = (Seen::new(TAKEOVER), Instant::now());
        let step = |seen: &mut Seen, lease: &Lease, seconds| {
            seen.step(lease, "me", start + Duration::from_secs(seconds), DURATION, |_| false)
        };
        let lease = first("l", "other", DURATION, at(0));
        assert_eq!(step(&mut seen, &lease, 0), Step::Wait);
        assert_eq!(step(&mut seen, &lease, 14), Step::Wait);
        let renewed = next(&lease, "other", DURATION, at(14));
        assert_eq!(step(&mut seen, &renewed, 16), Step::Wait);
        assert_eq!(step(&mut seen, &renewed, 30), Step::Wait);
        assert_eq!(step(&mut seen, &renewed, 31), Step::Write);
    }

    #[test]
    fn a_lease_is_taken_early_only_from_a_silent_holder_on_a_lost_node() {
        let step = |node: Option<&str>, lost: &str, millis: u64| {
            let holder = identity(&located("pod_1", node), &[Kind::Vips].into());
            assert_eq!(claims(&holder), Kinds::from([Kind::Vips]));
            let (lease, start) = (first("l", &holder, DURATION, at(0)), Instant::now());
            let mut seen = Seen::new(TAKEOVER);
            assert_eq!(seen.step(&lease, "me", start, DURATION, |_| true), Step::Wait);
            seen.step(&lease, "me", start + Duration::from_millis(millis), DURATION, |node| node == lost)
        };
        assert_eq!(step(Some("a"), "a", 3_000), Step::Write);
        assert_eq!(step(Some("a"), "a", 2_999), Step::Wait, "it may still be writing");
        assert_eq!(step(Some("a"), "b", 14_000), Step::Wait, "it may only be slow");
        assert_eq!(step(None, "a", 14_000), Step::Wait, "an earlier release writes for 10 s");
    }

    #[test]
    fn an_old_time_in_a_lease_means_nothing_until_it_was_watched() {
        let ancient = first("l", "other", DURATION, at(-1_000_000));
        assert_eq!(Seen::new(TAKEOVER).step(&ancient, "me", Instant::now(), DURATION, |_| false), Step::Wait);
    }

    #[test]
    fn a_released_lease_and_our_own_are_taken_at_once() {
        let mine = first("l", "me", DURATION, at(0));
        assert_eq!(Seen::new(TAKEOVER).step(&mine, "me", Instant::now(), DURATION, |_| false), Step::Write);
        let released = next(&mine, "", DURATION, at(1));
        assert_eq!(holder(&released), None);
        assert_eq!(
            Seen::new(TAKEOVER).step(&released, "other", Instant::now(), DURATION, |_| false),
            Step::Write
        );
    }

    #[test]
    fn the_built_in_controllers_yield_to_others_and_wait_for_them() {
        let built_in = first("l", BUILT_IN, DURATION, at(0));
        assert_eq!(
            Seen::new(TAKEOVER).step(&built_in, "pod", Instant::now(), DURATION, |_| false),
            Step::Write
        );
        let taken = next(&built_in, "pod", DURATION, at(1));
        assert!(taken.metadata.labels.as_ref().unwrap().contains_key(BUILT_IN_LABEL));
        let (mut seen, start) = (Seen::new(TAKEOVER), Instant::now());
        assert_eq!(seen.step(&taken, BUILT_IN, start, DURATION, |_| false), Step::Wait);
        assert_eq!(seen.step(&taken, BUILT_IN, start + DURATION, DURATION, |_| false), Step::Write);
    }

    #[test]
    fn a_candidate_waits_for_the_built_in_controllers_that_it_replaces() {
        let (vips, both) =
            (identity("a", &[Kind::Vips].into()), identity("b", &[Kind::Vips, Kind::Policy].into()));
        let built_in = first("l", BUILT_IN, DURATION, at(0));
        let held_by = |holder: &str| next(&built_in, holder, DURATION, at(1));
        assert!(needs_handover(&built_in, &vips) && needs_handover(&held_by(""), &vips));
        assert!(needs_handover(&held_by(&vips), &both));
        assert!(!needs_handover(&held_by(&both), &vips) && !needs_handover(&held_by(&both), &both));
        assert!(!needs_handover(&first("l", &vips, DURATION, at(0)), &both));
    }

    #[test]
    fn transitions_are_counted_and_renewals_are_not() {
        let transitions = |lease: &Lease| lease.spec.as_ref().unwrap().lease_transitions;
        let mine = first("l", "me", DURATION, at(0));
        let renewed = next(&mine, "me", DURATION, at(2));
        assert_eq!((transitions(&mine), transitions(&renewed)), (Some(0), Some(0)));
        assert_eq!(renewed.spec.as_ref().unwrap().acquire_time, mine.spec.as_ref().unwrap().acquire_time);
        assert_eq!(transitions(&next(&renewed, "other", DURATION, at(3))), Some(1));
    }
}
