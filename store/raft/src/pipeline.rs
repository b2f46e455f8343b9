//! Sends appends to a distant follower without waiting for the answers to earlier ones (§10.2.2 of the Raft
//! dissertation). Otherwise an entry, and then the news of its commit, would each wait for up to a round trip.
//!
//! A near follower gets one request at a time, which makes larger batches.

use std::collections::VecDeque;
use std::io;
use std::time::Duration;

use futures::future::BoxFuture;
use futures::stream::{BoxStream, FuturesOrdered};
use futures::{FutureExt, StreamExt};
use openraft::EntryPayload;
use openraft::errors::{NetworkError, RPCError};
use openraft::raft::{AppendEntriesRequest, AppendResult};
use tokio::time::{Instant, sleep_until};

use crate::message::{Appended, last_entry};
use crate::space::written;
use crate::types::{LogId, TypeConfig};

/// The shortest round trip at which requests overlap.
const MIN_ROUND_TRIP: Duration = Duration::from_millis(100);
/// The most requests in one round trip.
const REQUESTS_PER_ROUND_TRIP: u32 = 8;
/// The most requests under way.
const MAX_REQUESTS: usize = 16;
/// With so many bytes of objects under way, a further request would only wait in the line's queue.
const MAX_BYTES: usize = 64 << 10;

pub(crate) type Append = AppendEntriesRequest<TypeConfig>;
pub(crate) type Response = Result<Appended, RPCError<TypeConfig>>;
/// What openraft learns of one request.
pub(crate) type Progress = Result<AppendResult<TypeConfig>, RPCError<TypeConfig>>;

/// The receiver of a pipeline's requests.
pub(crate) trait Follower: Sync {
    /// The measured round trip.
    fn round_trip(&self) -> Option<Duration>;

    /// Sends one request. `overlaps` says that an earlier one is still under way.
    fn send(&self, request: Append, overlaps: bool, timeout: Duration) -> BoxFuture<'_, Response>;
}

/// A request whose result openraft does not have yet.
struct Pending {
    previous: Option<LogId>,
    last: Option<LogId>,
    bytes: usize,
    overlaps: bool,
    sent: Instant,
}

struct Pipeline<'a> {
    follower: &'a dyn Follower,
    timeout: Duration,
    /// `None` once they have ended.
    requests: Option<BoxStream<'static, Append>>,
    pending: VecDeque<Pending>,
    /// The responses to the first of `pending`, and the calls of the others.
    responses: VecDeque<Appended>,
    calls: FuturesOrdered<BoxFuture<'a, Response>>,
}

/// The results of `requests` in their order, up to the first that is not a full success.
pub(crate) fn run<'a>(
    follower: &'a dyn Follower,
    requests: BoxStream<'static, Append>,
    timeout: Duration,
) -> BoxStream<'a, Progress> {
    let (pending, responses, calls) = (VecDeque::new(), VecDeque::new(), FuturesOrdered::new());
    let pipeline = Pipeline { follower, timeout, requests: Some(requests), pending, responses, calls };
    Box::pin(futures::stream::unfold(pipeline, |mut pipeline| {
        async move { pipeline.next().await.map(|progress| (progress, pipeline)) }.boxed()
    }))
}

impl Pipeline<'_> {
    async fn next(&mut self) -> Option<Progress> {
        while !self.is_first_settled() {
            let (due, is_idle) = (self.next_overlap(), self.pending.is_empty());
            let has_room = self.requests.is_some() && (is_idle || due.is_some());
            let requests = self.requests.as_mut();
            let request = async move {
                if let Some(due) = due {
                    sleep_until(due).await;
                }
                requests?.next().await
            };
            tokio::select! {
                biased;
                Some(response) = self.calls.next() => match response {
                    Ok(response @ Appended::HigherVote(_)) => {
                        return Some(self.end(response.into_result(None, None)));
                    }
                    Ok(response) => self.responses.push_back(response),
                    Err(error) => return Some(self.end(Err(error))),
                },
                request = request, if has_room => match request {
                    Some(request) => self.send(request),
                    None => self.requests = None,
                },
                else => return None,
            }
        }
        let (request, response) = self.pending.pop_front().zip(self.responses.pop_front())?;
        if request.overlaps && response.is_conflict() {
            // It says nothing about the follower's log. openraft continues after the last success.
            let error = io::Error::other("an append may have overtaken the one before it");
            return Some(self.end(Err(RPCError::Network(NetworkError::new(&error)))));
        }
        let is_success = matches!(response, Appended::Success);
        let progress = response.into_result(request.previous, request.last);
        Some(if is_success { progress } else { self.end(progress) })
    }

    /// Whether the first request is answered, and the empty ones right behind it too. openraft takes a success for the
    /// answer to all of them, and would confirm reads with a request that the follower has not seen.
    fn is_first_settled(&self) -> bool {
        let Some(first) = self.pending.front() else { return false };
        self.pending.get(self.responses.len()).is_none_or(|unanswered| unanswered.last != first.last)
    }

    /// When a request may join those under way.
    fn next_overlap(&self) -> Option<Instant> {
        let newest = self.pending.back()?;
        let round_trip = self.follower.round_trip().filter(|time| *time >= MIN_ROUND_TRIP)?;
        let bytes: usize = self.pending.iter().map(|request| request.bytes).sum();
        (self.pending.len() < MAX_REQUESTS && bytes < MAX_BYTES)
            .then(|| newest.sent + round_trip / REQUESTS_PER_ROUND_TRIP)
    }

    fn send(&mut self, request: Append) {
        let sizes = request.entries.iter().map(|entry| match &entry.payload {
            EntryPayload::Normal(proposal) => written(&proposal.0.command),
            EntryPayload::Blank | EntryPayload::Membership(_) => 0,
        });
        let (previous, overlaps) = (request.prev_log_id, !self.pending.is_empty());
        let last = last_entry(&request);
        self.pending.push_back(Pending {
            previous,
            last,
            bytes: sizes.sum(),
            overlaps,
            sent: Instant::now(),
        });
        self.calls.push_back(self.follower.send(request, overlaps, self.timeout));
    }

    /// Makes this result the last one.
    fn end(&mut self, progress: Progress) -> Progress {
        (self.requests, self.calls) = (None, FuturesOrdered::new());
        self.pending.clear();
        progress
    }
}

#[cfg(test)]
mod tests {
    use openraft::entry::RaftEntry as _;

    use super::*;
    use crate::log::Position;
    use crate::types::{RaftEntry, RaftVote};

    /// Answers after its round trip, and lacks the entry 9.
    impl Follower for Duration {
        fn round_trip(&self) -> Option<Duration> {
            Some(*self)
        }

        fn send(&self, request: Append, _: bool, _: Duration) -> BoxFuture<'_, Response> {
            let lacks = request.prev_log_id.is_some_and(|id| id.index == 9);
            let response = if lacks { Appended::Conflict } else { Appended::Success };
            tokio::time::sleep(*self).map(|()| Ok(response)).boxed()
        }
    }

    /// The results of requests for the entries from one of the `bounds` to the next, each with its millisecond.
    async fn results(round_trip: u64, bounds: &'static [u64]) -> Vec<String> {
        let id = |index| LogId::from(Position { term: 1, index });
        let request = |pair: &[u64]| Append {
            vote: RaftVote::new_committed(1, 1),
            prev_log_id: Some(id(pair[0])),
            entries: (pair[0] + 1..=pair[1]).map(|at| RaftEntry::new(id(at), EntryPayload::Blank)).collect(),
            leader_commit: None,
        };
        let requests = futures::stream::iter(bounds.windows(2).map(request).collect::<Vec<_>>());
        let (follower, begun) = (Duration::from_millis(round_trip), Instant::now());
        let show = |progress: Progress| {
            let word = progress.map_or("retry", |result| result.map_or("conflict", |_| "ok"));
            format!("{word} {}", begun.elapsed().as_millis())
        };
        run(&follower, requests.boxed(), Duration::ZERO).map(show).collect().await
    }

    #[tokio::test(start_paused = true)]
    async fn requests_overlap_only_on_a_slow_path() {
        assert_eq!(results(40, &[1, 2, 3, 4]).await, ["ok 40", "ok 80", "ok 120"]);
        assert_eq!(results(800, &[1, 2, 3, 4]).await, ["ok 800", "ok 900", "ok 1000"]);
    }

    #[tokio::test(start_paused = true)]
    async fn a_success_waits_for_the_empty_requests_that_it_would_confirm() {
        assert_eq!(results(800, &[1, 2, 2, 3]).await, ["ok 900", "ok 900", "ok 1000"]);
    }

    #[tokio::test(start_paused = true)]
    async fn only_a_request_that_overtook_none_shows_a_conflict() {
        assert_eq!(results(800, &[8, 9, 10, 11]).await, ["ok 800", "retry 900"]);
        assert_eq!(results(800, &[9, 10, 11]).await, ["conflict 800"]);
    }
}
