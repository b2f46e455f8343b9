//! What a leader knows of its followers beyond openraft: whose disk is nearly full, and who has lost entries that it
//! acknowledged, as after an older copy of its directory was put back. Nothing here does I/O.
//!
//! A follower that lost entries may have forgotten a vote too. If that was for the leader of a later term, its answers
//! would let this leader commit beside that one. So they do not count until the *other* voters have confirmed this
//! term, which proves that there is no later one. Then the follower gets the entries again, like any that is behind.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use tokio::time::Instant;

/// How long the confirmation of all other voters is awaited before that of a majority suffices. A voter that does not
/// answer may be a candidate that holds the forgotten vote, until its election times out.
const ELECTIONS: Duration = Duration::from_secs(10);

/// The followers of the newest term in which this server has led.
pub(crate) struct Followers {
    own: u64,
    term: u64,
    /// The number of requests so far, which orders them.
    requests: u64,
    members: BTreeMap<u64, Follower>,
}

struct Follower {
    /// The index of the last entry that it has reported as durable.
    acknowledged: Option<u64>,
    /// The number of the newest request that it has answered.
    answered: u64,
    /// When it last answered, or was first sent a request.
    heard: Instant,
    nearly_full: bool,
    /// The number of the last request before its loss was noticed.
    lost_at: u64,
    /// Since when it waits for the others to confirm the term.
    suspended: Option<Instant>,
}

/// A request to append entries that is on its way.
pub(crate) struct Sent {
    to: u64,
    term: u64,
    number: u64,
    /// What the follower had acknowledged before. Answers can overtake each other, so later ones prove nothing.
    acknowledged: Option<u64>,
}

/// The answer of a follower that accepts the term.
#[derive(Clone, Copy)]
pub(crate) enum Answer {
    /// It has stored the entries of the request, up to this index.
    Stored(Option<u64>),
    /// It does not have the entry at this index.
    Lacks(Option<u64>),
}

impl Followers {
    pub(crate) fn new(own: u64) -> Self {
        Self { own, term: 0, requests: 0, members: BTreeMap::new() }
    }

    /// Records a request of the leader of `term`.
    pub(crate) fn send(&mut self, to: u64, term: u64, now: Instant) -> Sent {
        if term > self.term {
            (self.term, self.members) = (term, BTreeMap::new());
        }
        self.requests += 1;
        let new = Follower {
            acknowledged: None,
            answered: 0,
            heard: now,
            nearly_full: false,
            lost_at: 0,
            suspended: None,
        };
        let acknowledged = self.members.entry(to).or_insert(new).acknowledged;
        Sent { to, term, number: self.requests, acknowledged }
    }

    /// Records an answer, and returns whether Raft may see it. `voters` are the sets of the membership.
    pub(crate) fn counts(
        &mut self,
        name: &str,
        sent: &Sent,
        answer: Answer,
        now: Instant,
        voters: impl FnOnce() -> Vec<BTreeSet<u64>>,
    ) -> bool {
        let Some(follower) = self.members.get_mut(&sent.to).filter(|_| sent.term == self.term) else {
            return true;
        };
        (follower.answered, follower.heard) = (follower.answered.max(sent.number), now);
        if sent.number <= follower.lost_at {
            return false;
        }
        match answer {
            Answer::Stored(last) => follower.acknowledged = follower.acknowledged.max(last),
            Answer::Lacks(Some(entry)) if Some(entry) <= sent.acknowledged => {
                tracing::warn!(
                    server = name,
                    entry,
                    "a server has lost entries that it acknowledged: its data directory was restored from an \
                     older copy, or its disk loses writes. The entries are sent again once the other servers \
                     have confirmed this leader"
                );
                (follower.acknowledged, follower.lost_at, follower.suspended) =
                    (None, self.requests, Some(now));
            }
            Answer::Lacks(_) => {}
        }
        let (Some(since), lost_at) = (follower.suspended, follower.lost_at) else { return true };
        if !self.is_confirmed(sent.to, lost_at, now - since >= ELECTIONS, &voters()) {
            return false;
        }
        tracing::info!(server = name, "the server that lost entries gets them again");
        self.members.entry(sent.to).and_modify(|follower| follower.suspended = None);
        true
    }

    /// Whether the voters other than `without` have answered requests after the one with the number `after`: all of
    /// them or, once it is `late`, a majority of the cluster.
    fn is_confirmed(&self, without: u64, after: u64, late: bool, voters: &[BTreeSet<u64>]) -> bool {
        let confirms =
            |id: &&u64| **id == self.own || self.members.get(id).is_some_and(|other| other.answered > after);
        voters.iter().all(|set| {
            let others = || set.iter().filter(|id| **id != without);
            let confirmed = others().filter(confirms).count();
            confirmed == others().count() || (late && confirmed > set.len() / 2)
        })
    }

    /// The number of the last request.
    pub(crate) fn requests(&self) -> u64 {
        self.requests
    }

    /// Whether this is the member, or it has accepted `term` in a request after the one with the number `after`.
    pub(crate) fn confirms(&self, member: u64, term: u64, after: u64) -> bool {
        let follower = self.members.get(&member).filter(|_| self.term == term);
        member == self.own || follower.is_some_and(|it| it.answered > after && it.suspended.is_none())
    }

    /// Records what a follower has said about its disk.
    pub(crate) fn set_nearly_full(&mut self, sent: &Sent, nearly_full: bool) {
        self.members.entry(sent.to).and_modify(|follower| follower.nearly_full = nearly_full);
    }

    /// The followers whose disks are nearly full.
    pub(crate) fn nearly_full(&self) -> BTreeSet<u64> {
        self.members.iter().filter(|(_, follower)| follower.nearly_full).map(|(id, _)| *id).collect()
    }

    /// The followers that were heard within the `limit` of each.
    pub(crate) fn heard_within(&self, limit: impl Fn(u64) -> Duration, now: Instant) -> BTreeSet<u64> {
        let heard = self.members.iter().filter(|(id, follower)| now - follower.heard <= limit(**id));
        heard.map(|(id, _)| *id).collect()
    }

    /// The followers that have space, and were heard within the `limit` of each.
    pub(crate) fn with_space(&self, limit: impl Fn(u64) -> Duration, now: Instant) -> BTreeSet<u64> {
        &self.heard_within(limit, now) - &self.nearly_full()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The leader 1 of a cluster, whose followers have acknowledged the entry 10.
    struct Leader(Followers, u64, Instant);

    impl Leader {
        fn of(size: u64) -> Self {
            let mut leader = Self(Followers::new(1), size, Instant::now());
            for follower in 2..=size {
                assert!(leader.hears(follower, Answer::Stored(Some(10))));
            }
            leader
        }

        fn counts(&mut self, sent: &Sent, answer: Answer) -> bool {
            self.0.counts("n", sent, answer, self.2, || vec![(1..=self.1).collect()])
        }

        fn hears(&mut self, follower: u64, answer: Answer) -> bool {
            let sent = self.0.send(follower, 1, self.2);
            self.counts(&sent, answer)
        }
    }

    const LOST: Answer = Answer::Lacks(Some(10));

    #[test]
    fn a_follower_that_lost_entries_counts_after_a_later_answer_of_the_third() {
        let mut leader = Leader::of(3);
        let (early, stale) = (leader.0.send(3, 1, leader.2), leader.0.send(2, 1, leader.2));
        assert!(!leader.hears(2, LOST));
        assert!(leader.counts(&early, Answer::Stored(None)));
        leader.2 += ELECTIONS * 2;
        assert!(!leader.hears(2, LOST), "the third may have led with its vote");
        assert!(leader.hears(3, Answer::Stored(None)));
        assert!(leader.hears(2, LOST));
        assert!(!leader.counts(&stale, Answer::Stored(Some(11))), "it was given before the loss");
    }

    #[test]
    fn of_two_servers_the_leader_alone_confirms() {
        assert!(Leader::of(2).hears(2, LOST));
    }

    #[test]
    fn of_five_servers_one_may_stay_silent() {
        let mut leader = Leader::of(5);
        assert!(!leader.hears(2, LOST));
        assert!(leader.hears(3, Answer::Stored(None)) && leader.hears(4, Answer::Stored(None)));
        assert!(!leader.hears(2, LOST));
        leader.2 += ELECTIONS;
        assert!(leader.hears(2, LOST));
    }

    #[test]
    fn an_answer_that_was_overtaken_is_no_loss() {
        let mut leader = Leader::of(3);
        let slow = leader.0.send(2, 1, leader.2);
        assert!(leader.hears(2, Answer::Stored(Some(12))));
        assert!(leader.counts(&slow, Answer::Lacks(Some(11))));
    }
}
