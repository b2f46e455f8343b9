//! How much of its log a new leader has in common with each voter, by their answers in its election.
//!
//! openraft finds that out by a binary search, in which each step sends hundreds of entries that the follower has. On a
//! slow path that takes far longer than the election, so those entries are left out. A wrong prefix commits nothing: it
//! has only entries of earlier terms, and the follower checks the first request that follows it.

use std::collections::BTreeMap;

use openraft::raft::{AppendEntriesRequest, VoteRequest, VoteResponse};

use crate::types::TypeConfig;

/// For each voter: the term of the election, and the index of the last common entry.
#[derive(Default)]
pub(crate) struct CommonPrefixes(BTreeMap<u64, (u64, u64)>);

impl CommonPrefixes {
    /// Of two logs that end in the same term, one is a prefix of the other (Log Matching, §5.3 of the Raft paper).
    pub(crate) fn record(
        &mut self,
        voter: u64,
        request: &VoteRequest<TypeConfig>,
        response: &VoteResponse<TypeConfig>,
    ) {
        if let Some((own, other)) = request.last_log_id.zip(response.last_log_id)
            && own.leader_id == other.leader_id
        {
            self.0.insert(voter, (request.vote.leader_id.term, own.index.min(other.index)));
        }
    }

    pub(crate) fn forget(&mut self, voter: u64) {
        self.0.remove(&voter);
    }

    /// Removes the entries that the voter has from a request. Returns whether there were any.
    pub(crate) fn trim(&self, voter: u64, request: &mut AppendEntriesRequest<TypeConfig>) -> bool {
        let Some(&(term, index)) =
            self.0.get(&voter).filter(|(term, _)| *term == request.vote.leader_id.term)
        else {
            return false;
        };
        let common = request
            .entries
            .partition_point(|entry| entry.log_id.index <= index && entry.log_id.leader_id.term < term);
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
    use crate::types::{LogId, RaftEntry, RaftVote};

    fn id(term: u64, index: u64) -> LogId {
        Position { term, index }.into()
    }

    #[test]
    fn only_entries_that_the_voter_had_in_this_election_are_left_out() {
        for (election, voter_has, previous, left) in [
            (5, id(3, 12), id(3, 12), 1),
            (5, id(3, 20), id(3, 12), 1),
            (5, id(3, 11), id(3, 11), 2),
            (5, id(2, 12), id(2, 9), 4),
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
