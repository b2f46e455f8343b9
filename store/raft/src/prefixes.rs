//! How much of its log a new leader has in common with each voter, by their answers in or after its election.
//!
//! openraft finds that out by a binary search, with two round trips for each step. On a slow path that takes far longer
//! than the election, so the steps within the common part are answered without the follower. A wrong prefix commits
//! nothing: it has only entries of earlier terms, and the follower checks the first request that follows it.

use std::collections::BTreeMap;

use openraft::raft::{AppendEntriesRequest, TransferLeaderRequest, VoteRequest, VoteResponse};

use crate::types::{LogId, TypeConfig};

/// What is known of the logs at the last election.
#[derive(Default)]
pub(crate) struct CommonPrefixes {
    /// The term in which this server last asked for votes, and the end of its log then.
    candidacy: (u64, Option<LogId>),
    voters: BTreeMap<u64, Prefix>,
}

struct Prefix {
    /// The term of the election.
    term: u64,
    /// The end of the follower's log; `None` if that is empty, or has turned out to differ.
    end: Option<LogId>,
    /// Of two logs that end in the same term, one is a prefix of the other (Log Matching, §5.3 of the Raft paper).
    /// Otherwise that is only likely.
    is_certain: bool,
}

impl CommonPrefixes {
    pub(crate) fn record_candidacy(&mut self, request: &VoteRequest<TypeConfig>) {
        self.candidacy = (request.vote.leader_id.term, request.last_log_id);
    }

    /// The end of this server's log when it was elected in `term`.
    pub(crate) fn own_end(&self, term: u64) -> Option<LogId> {
        self.candidacy.1.filter(|_| self.candidacy.0 == term)
    }

    pub(crate) fn record(
        &mut self,
        voter: u64,
        request: &VoteRequest<TypeConfig>,
        response: &VoteResponse<TypeConfig>,
    ) {
        let (term, end) = (request.vote.leader_id.term, response.last_log_id);
        let is_certain =
            request.last_log_id.zip(end).is_some_and(|(own, other)| own.leader_id == other.leader_id);
        self.voters.insert(voter, Prefix { term, end, is_certain });
    }

    /// Records a transfer to this server, which it accepts only when it has the leader's whole log.
    pub(crate) fn record_transfer(&mut self, transfer: &TransferLeaderRequest<TypeConfig>) {
        let (leader, end) = (transfer.from_leader().leader_id, transfer.last_log_id().copied());
        self.voters.insert(leader.voted_for, Prefix { term: leader.term + 1, end, is_certain: true });
    }

    pub(crate) fn forget(&mut self, voter: u64) {
        self.voters.entry(voter).and_modify(|prefix| prefix.end = None);
    }

    fn get(&self, voter: u64, term: u64) -> Option<&Prefix> {
        self.voters.get(&voter).filter(|prefix| prefix.term == term)
    }

    pub(crate) fn has_answered(&self, voter: u64, term: u64) -> bool {
        self.get(voter, term).is_some()
    }

    pub(crate) fn is_certain(&self, voter: u64, term: u64) -> bool {
        self.get(voter, term).is_some_and(|prefix| prefix.is_certain && prefix.end.is_some())
    }

    /// Removes the entries that the voter has from a request. Returns whether there were any.
    pub(crate) fn trim(&self, voter: u64, request: &mut AppendEntriesRequest<TypeConfig>) -> bool {
        let term = request.vote.leader_id.term;
        let Some(end) = self.get(voter, term).and_then(|prefix| prefix.end) else { return false };
        let is_common = |id: LogId| id <= end && id.index <= end.index && id.leader_id.term < term;
        let common = request.entries.partition_point(|entry| is_common(entry.log_id));
        let last = request.entries.drain(..common).next_back();
        request.prev_log_id = last.map(|entry| entry.log_id).or(request.prev_log_id);
        common > 0
    }
}

#[cfg(test)]
mod tests {
    use openraft::EntryPayload;
    use openraft::entry::RaftEntry as _;

    use super::*;
    use crate::log::Position;
    use crate::types::{RaftEntry, RaftVote};

    fn id(term: u64, index: u64) -> LogId {
        Position { term, index }.into()
    }

    #[test]
    fn only_entries_that_the_voter_had_in_this_election_are_left_out() {
        for (election, voter_has, previous, left) in [
            (5, id(3, 12), id(3, 12), 1),
            (5, id(3, 20), id(3, 12), 1),
            (5, id(3, 11), id(3, 11), 2),
            (5, id(2, 12), id(2, 10), 3),
            (4, id(3, 12), id(2, 9), 4),
        ] {
            let (mut prefixes, vote) = (CommonPrefixes::default(), RaftVote::new(election, 1));
            prefixes.record(
                2,
                &VoteRequest::new(vote, Some(id(3, 12))),
                &VoteResponse::new(vote, Some(voter_has), true),
            );
            let entries = [id(2, 10), id(3, 11), id(3, 12), id(5, 13)]
                .map(|id| RaftEntry::new(id, EntryPayload::Blank));
            let mut request = AppendEntriesRequest::<TypeConfig> {
                vote: RaftVote::new_committed(5, 1),
                prev_log_id: Some(id(2, 9)),
                entries: entries.into(),
                leader_commit: None,
            };
            assert_eq!(prefixes.trim(2, &mut request), left < 4);
            assert_eq!((request.prev_log_id, request.entries.len()), (Some(previous), left));
        }
    }
}
