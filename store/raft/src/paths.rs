//! The round trips to the other members, and the timeouts that follow from them. The configured [`Timers`] are the
//! floor of each. Nothing here does I/O, and no timeout matters for safety.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::time::Duration;

use litek8s_reconcile::rtt::RttEstimator;

use crate::config::Timers;

/// The longest that one round trip is waited for.
pub(crate) const MAX_ROUND_TRIP: Duration = Duration::from_secs(5);
/// How many samples of a path are kept.
const SAMPLES: usize = 8;
/// How many samples in a row make a path slow or fast.
pub(crate) const STEADY_SAMPLES: usize = 3;

/// The paths from this server to the others. Times are those of the [`crate::uptime::Uptime`].
pub(crate) struct Paths {
    own: u64,
    timers: Timers,
    members: BTreeMap<u64, Path>,
}

#[derive(Default)]
struct Path {
    estimator: RttEstimator,
    /// The last round trips, newest first.
    samples: VecDeque<Duration>,
    /// When the member last answered any request.
    answered: Option<Duration>,
    /// The member's own [`Paths::quorum_round_trip`], if it offers to lead.
    offer: Option<Duration>,
}

impl Path {
    /// The shortest and the longest of the last round trips.
    fn range(&self) -> Option<(Duration, Duration)> {
        let last = || self.samples.iter().take(STEADY_SAMPLES).copied();
        last().min().zip(last().max()).filter(|_| self.samples.len() >= STEADY_SAMPLES)
    }
}

/// Whether those that `count` are a majority in each set of voters.
pub(crate) fn is_quorum(voters: &[BTreeSet<u64>], counts: impl Fn(u64) -> bool) -> bool {
    voters.iter().all(|set| set.iter().filter(|id| counts(**id)).count() > set.len() / 2)
}

impl Paths {
    pub(crate) fn new(own: u64, timers: Timers) -> Self {
        Self { own, timers, members: BTreeMap::new() }
    }

    pub(crate) fn record_answer(&mut self, member: u64, now: Duration) {
        self.members.entry(member).or_default().answered = Some(now);
    }

    /// Records the answer to a probe. A single slow one has waited for a connection or for the end of an outage, and
    /// must not delay the next failover. So a sample counts only as far as another recent one confirms it.
    pub(crate) fn record_probe(&mut self, member: u64, round_trip: Duration, offer: Option<Duration>) {
        let path = self.members.entry(member).or_default();
        if let Some(slowest) = path.samples.iter().max() {
            path.estimator.record(round_trip.min(*slowest));
        }
        path.samples.push_front(round_trip);
        path.samples.truncate(SAMPLES);
        path.offer = offer;
    }

    /// Forgets the servers that are no longer members.
    pub(crate) fn retain(&mut self, is_member: impl Fn(u64) -> bool) {
        self.members.retain(|id, _| is_member(*id));
    }

    fn estimator(&self, member: u64) -> RttEstimator {
        self.members.get(&member).map(|path| path.estimator).unwrap_or_default()
    }

    /// The smoothed round trip, once it is measured.
    pub(crate) fn round_trip(&self, member: u64) -> Option<Duration> {
        self.estimator(member).smoothed()
    }

    /// How long one round trip may take; zero before it is measured.
    pub(crate) fn timeout(&self, member: u64) -> Duration {
        self.estimator(member).timeout(Duration::ZERO, MAX_ROUND_TRIP)
    }

    /// How long a leader and its follower rely on each other after a message.
    pub(crate) fn lease(&self, member: u64) -> Duration {
        self.timeout(member).max(self.timers.election_max)
    }

    /// After this long without contact, this server and the member are out of touch.
    pub(crate) fn contact_timeout(&self, member: u64) -> Duration {
        (self.lease(member) + self.timers.election_max) * 2
    }

    /// Whether this is the member, or it has answered lately. A leader needs a quorum of these to stay. The limit is
    /// above the [`Self::contact_timeout`], because an election costs more than a moment without readiness.
    pub(crate) fn is_reachable(&self, member: u64, now: Duration) -> bool {
        let limit = self.contact_timeout(member) + self.timers.election_max * 2;
        let answered = self.members.get(&member).and_then(|path| path.answered);
        member == self.own || answered.is_some_and(|at| now.saturating_sub(at) <= limit)
    }

    /// How long a round of votes may take if the nearest member has failed.
    pub(crate) fn vote_timeout(&self) -> Duration {
        let mut timeouts: Vec<_> = self.members.keys().map(|id| self.timeout(*id)).collect();
        timeouts.sort();
        let needed = timeouts.len().div_ceil(2);
        timeouts.get(needed).or(timeouts.last()).copied().unwrap_or_default()
    }

    /// The longest that this server has lately needed to reach a quorum; `None` if it reaches none.
    pub(crate) fn quorum_round_trip(&self, voters: &[BTreeSet<u64>], now: Duration) -> Option<Duration> {
        self.to_quorum(voters, now, |(_, longest)| longest)
    }

    /// The members that reach a quorum in far less time than this server does even at its best.
    pub(crate) fn better_leaders(&self, voters: &[BTreeSet<u64>], now: Duration) -> BTreeSet<u64> {
        let own = self.to_quorum(voters, now, |(shortest, _)| shortest).unwrap_or_default();
        let limit = own.saturating_sub(self.timers.election_min / 2) / 2;
        let better = self.members.iter().filter(|(_, path)| path.offer.is_some_and(|offer| offer < limit));
        better.map(|(id, _)| *id).collect()
    }

    fn to_quorum(
        &self,
        voters: &[BTreeSet<u64>],
        now: Duration,
        pick: fn((Duration, Duration)) -> Duration,
    ) -> Option<Duration> {
        let time = |id: u64| self.members.get(&id)?.range().filter(|_| self.is_reachable(id, now)).map(pick);
        let suffices = |limit: &Duration| {
            is_quorum(voters, |id| id == self.own || time(id).is_some_and(|time| time <= *limit))
        };
        self.members.keys().filter_map(|id| time(*id)).filter(suffices).min()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The paths of server 1 after these round trips to the servers 2 and 3, which offer `offer`; all in milliseconds.
    fn paths(samples: [&[u64]; 2], offer: u64) -> Paths {
        let mut paths = Paths::new(1, Timers::default());
        for (member, samples) in (2..).zip(samples) {
            paths.record_answer(member, Duration::ZERO);
            for sample in samples {
                paths.record_probe(
                    member,
                    Duration::from_millis(*sample),
                    Some(Duration::from_millis(offer)),
                );
            }
        }
        paths
    }

    #[test]
    fn a_lease_grows_on_a_slow_or_flapping_path_but_not_after_one_outage() {
        let lease = |samples| paths([samples, &[]], 0).lease(2).as_millis();
        assert_eq!([lease(&[]), lease(&[3000, 20]), lease(&[20, 20, 3000, 20])], [450; 3]);
        assert_eq!(lease(&[1000; 30]), 1500);
        assert!(lease(&[20, 2000, 20, 20, 2000]) > 2000);
    }

    #[test]
    fn another_leader_is_better_only_if_this_one_stays_far_from_a_quorum() {
        let better =
            |samples, offer| paths(samples, offer).better_leaders(&[[1, 2, 3].into()], Duration::ZERO).len();
        assert_eq!(better([&[300; 3], &[300; 3]], 40), 2);
        assert_eq!(better([&[300; 3], &[40; 3]], 40), 0, "one follower is slow");
        assert_eq!(better([&[1000; 3], &[1000; 3]], 600), 0, "all lines are slow");
        assert_eq!(better([&[40, 900, 900], &[40, 900, 900]], 40), 0, "it may pass");
        assert_eq!(better([&[100; 3], &[100; 3]], 1), 0, "there is little to gain");
    }
}
