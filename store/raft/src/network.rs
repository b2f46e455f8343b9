//! openraft's network: sends its requests to the other servers through the [`Transport`], in the encoding of
//! [`crate::message`]. It also tracks servers whose address differs from that in the membership.

use std::collections::{BTreeMap, BTreeSet};
use std::future::Future;
use std::io;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, OnceLock, PoisonError};
use std::time::{Duration, SystemTime};

use bytes::Bytes;
use futures::StreamExt;
use futures::future::BoxFuture;
use futures::stream::{BoxStream, FuturesUnordered, Stream};
use litek8s_store::DecodeError;
use litek8s_store::codec::Reader;
use openraft::async_runtime::watch::WatchReceiver;
use openraft::errors::{NetworkError, RPCError, ReplicationClosed, StreamingError, Unreachable};
use openraft::network::RPCOption;
use openraft::raft::{AppendEntriesRequest, SnapshotResponse, VoteRequest, VoteResponse};
use openraft::raft::{TransferLeaderRequest, TransferLeaderResponse};
use openraft::type_config::alias::WatchReceiverOf;
use openraft::{BasicNode, OptionalSend, RaftMetrics, RaftNetworkFactory, RaftNetworkV2};
use tokio::sync::watch;
use tokio::time::Instant;

use crate::followers::{Answer, Followers};
use crate::identity::Identity;
use crate::message::{
    self, Appended, Envelope, Piece, Recovered, Request, SentAway, Superseded, last_entry, read_appended,
    read_vote, read_voted,
};
use crate::paths::Paths;
use crate::peer::{Peer, Transport, leads_home};
use crate::pipeline::{self, Append, Follower, Progress, Response};
use crate::prefixes::CommonPrefixes;
use crate::snapshot::{SnapshotFile, notes};
use crate::types::{LogId, RaftVote, Snapshot, SnapshotMeta, TypeConfig};
use crate::uptime::Uptime;

/// The size of the pieces in which a snapshot is sent, in bytes.
const PIECE: usize = 1 << 20;
/// The timeout for appending entries, long enough for a disk that is busy with other writes.
const APPEND_TIME: Duration = Duration::from_secs(10);
/// The timeout for a piece of a snapshot. The last piece is answered only after the receiver has read the whole
/// snapshot and installed it.
const PIECE_TIME: Duration = Duration::from_secs(60);

type AppendResult = Result<(Appended, bool), RPCError<TypeConfig>>;

/// Creates the links to the other servers. Clones share their state.
#[derive(Clone)]
pub(crate) struct Network {
    pub(crate) transport: Option<Arc<dyn Transport>>,
    pub(crate) identity: Identity,
    pub(crate) random: Arc<dyn Fn() -> u128 + Send + Sync>,
    /// The address at which the others reach this server.
    pub(crate) address: Arc<Mutex<String>>,
    /// The current addresses of servers that moved, by node id. They are used before the membership has them, because
    /// changing the membership may need the vote of the server that moved.
    pub(crate) heard: Arc<Mutex<BTreeMap<u64, Whereabouts>>>,
    /// Whether this server is a witness, which has no state to send.
    pub(crate) witness: bool,
    /// The time of the recovery, once another server says that the cluster was recovered without this one.
    pub(crate) superseded: Arc<watch::Sender<Option<SystemTime>>>,
    /// Whether this server has accepted that, and therefore sends no requests any more.
    pub(crate) fenced: Arc<AtomicBool>,
    /// Whether a leader answered that this server is not a member, and no leader has been heard of since.
    pub(crate) sent_away: Arc<AtomicBool>,
    /// What the others have answered while this server leads.
    pub(crate) followers: Arc<Mutex<Followers>>,
    pub(crate) prefixes: Arc<Mutex<CommonPrefixes>>,
    /// The round trips to the others. No other lock is taken while this one is held.
    pub(crate) paths: Arc<Mutex<Paths>>,
    pub(crate) uptime: Arc<Uptime>,
    /// The interval at which an unanswered heartbeat is sent again.
    pub(crate) resend_interval: Duration,
    /// The last term that is known to be over. openraft learns of that only when its disk has taken the next vote.
    pub(crate) ended_term: Arc<watch::Sender<u64>>,
    /// openraft's state, once it runs.
    pub(crate) metrics: Arc<OnceLock<WatchReceiverOf<TypeConfig, RaftMetrics<TypeConfig>>>>,
}

/// The current address of a server that the membership has, or had, at another one.
pub(crate) struct Whereabouts {
    at: String,
    /// Former addresses. A link keeps the address that it was created with, which is replaced if it is among these.
    left: BTreeSet<String>,
}

/// The link to one server.
pub(crate) struct Link {
    network: Network,
    to: Peer,
    /// The last entry of the previous request, if that was a step of the search and the follower has it.
    searched: Mutex<Option<LogId>>,
}

impl Network {
    /// Sends a request to a server at its current address.
    pub(crate) async fn ask(&self, to: &Peer, request: &Request, timeout: Duration) -> io::Result<Reader> {
        let to = &self.present(to);
        self.send(to, request, |transport, request| transport.call(to, request, timeout)).await
    }

    /// Sends a request to a server at exactly the address in `to`.
    pub(crate) async fn ask_there(
        &self,
        to: &Peer,
        request: &Request,
        timeout: Duration,
    ) -> io::Result<Reader> {
        self.send(to, request, |transport, request| transport.call_at_address(to, request, timeout)).await
    }

    async fn send(
        &self,
        to: &Peer,
        request: &Request,
        call: impl FnOnce(&dyn Transport, Bytes) -> BoxFuture<'static, io::Result<Bytes>>,
    ) -> io::Result<Reader> {
        let Some(transport) = &self.transport else {
            let text = format!(
                "this server is not configured to connect to other servers, so it cannot reach {}",
                to.name
            );
            return Err(io::Error::new(io::ErrorKind::NotConnected, text));
        };
        if self.is_fenced() {
            return Err(io::Error::other(Superseded));
        }
        let (sender, address) = (self.identity.node, self.address().clone());
        let envelope = Envelope { cluster: self.identity.cluster, receiver: to.id, sender, address };
        let request: Bytes = request.encode(&envelope);
        let answer = message::body(call(&**transport, request).await?);
        if answer.is_ok() {
            self.paths().record_answer(to.id, self.uptime.now());
        }
        answer.inspect_err(|error| {
            if let Some(told) = error.get_ref().and_then(|error| error.downcast_ref::<Recovered>()) {
                self.superseded.send_replace(Some(told.at));
            }
            if error.get_ref().is_some_and(|error| error.is::<SentAway>()) {
                self.sent_away.store(true, Ordering::Relaxed);
            }
        })
    }

    pub(crate) fn address(&self) -> MutexGuard<'_, String> {
        self.address.lock().unwrap_or_else(PoisonError::into_inner)
    }

    pub(crate) fn followers(&self) -> MutexGuard<'_, Followers> {
        self.followers.lock().unwrap_or_else(PoisonError::into_inner)
    }

    pub(crate) fn paths(&self) -> MutexGuard<'_, Paths> {
        self.paths.lock().unwrap_or_else(PoisonError::into_inner)
    }

    pub(crate) fn prefixes(&self) -> MutexGuard<'_, CommonPrefixes> {
        self.prefixes.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Records that this server does not lead in `term` or an earlier one.
    pub(crate) fn end_term(&self, term: u64) {
        self.ended_term.send_if_modified(|ended| std::mem::replace(ended, term.max(*ended)) < term);
    }

    /// Whether the leader of `term` still has a reason to send heartbeats.
    fn is_current(&self, term: u64) -> bool {
        let runs = self.metrics.get().is_some_and(|metrics| {
            let metrics = metrics.borrow_watched();
            metrics.running_state.is_ok() && metrics.current_term <= term
        });
        runs && *self.ended_term.borrow() < term
    }

    /// The sets of voters: one, or two during a membership change.
    pub(crate) fn voters(&self) -> Vec<BTreeSet<u64>> {
        let Some(metrics) = self.metrics.get() else { return Vec::new() };
        metrics.borrow_watched().membership_config.membership().get_joint_config().clone()
    }

    pub(crate) fn is_fenced(&self) -> bool {
        self.fenced.load(Ordering::Relaxed)
    }

    /// The server with its current address, unless the address in `to` is newer than the last known move.
    fn present(&self, to: &Peer) -> Peer {
        let heard = self.heard.lock().unwrap_or_else(PoisonError::into_inner);
        match heard.get(&to.id) {
            Some(now) if now.left.contains(&to.address) => Peer { address: now.at.clone(), ..to.clone() },
            Some(_) | None => to.clone(),
        }
    }

    /// The members whose current address differs from that in the membership.
    pub(crate) fn moved(&self, members: Vec<Peer>) -> Vec<Peer> {
        let elsewhere = |member: Peer| Some(self.present(&member)).filter(|now| *now != member);
        members.into_iter().filter_map(elsewhere).collect()
    }

    /// Records the address that a server gave in a request. `listed` returns its address in the membership.
    pub(crate) fn note(&self, sender: u64, address: String, listed: impl FnOnce() -> Option<String>) {
        let heard = self.heard.lock().unwrap_or_else(PoisonError::into_inner);
        if address.is_empty() || heard.get(&sender).is_some_and(|now| now.at == address) {
            return;
        }
        // A machine that started before its network gives a loopback address, which is of no use to others.
        if let Some(listed) = listed().filter(|listed| !leads_home(&address) || leads_home(listed)) {
            drop(heard);
            self.moves(sender, listed, address);
        }
    }

    /// Records that a server has moved from one address to another.
    pub(crate) fn moves(&self, server: u64, from: String, to: String) {
        let mut heard = self.heard.lock().unwrap_or_else(PoisonError::into_inner);
        let before = heard.remove(&server).map(|before| (before.left, before.at));
        let (mut left, at) = before.unwrap_or_default();
        left.extend([from, at]);
        left.remove(&to);
        heard.insert(server, Whereabouts { at: to, left });
    }
}

impl RaftNetworkFactory<TypeConfig> for Network {
    type Network = Link;

    async fn new_client(&mut self, target: u64, node: &BasicNode) -> Link {
        Link { network: self.clone(), to: Peer::of(target, node), searched: Mutex::default() }
    }
}

impl Link {
    async fn ask<T>(
        &self,
        request: Request,
        timeout: Duration,
        read: impl FnOnce(&mut Reader) -> Result<T, DecodeError>,
    ) -> Result<T, RPCError<TypeConfig>> {
        let answered = self.network.ask(&self.to, &request, timeout).await;
        let mut from = answered.map_err(|error| {
            // openraft repeats a request at once after a network error, and backs off when a server is unreachable.
            let passing = matches!(error.kind(), io::ErrorKind::TimedOut | io::ErrorKind::WouldBlock);
            if passing {
                RPCError::Network(NetworkError::new(&error))
            } else {
                RPCError::Unreachable(Unreachable::new(&error))
            }
        })?;
        read(&mut from).map_err(|error| RPCError::Network(NetworkError::new(&error)))
    }

    /// Returns the response, and whether the follower's disk is nearly full.
    async fn append(&self, rpc: AppendEntriesRequest<TypeConfig>, timeout: Duration) -> AppendResult {
        let read = |from: &mut Reader| Ok((read_appended(from)?, from.tag().is_ok_and(|tag| tag == 1)));
        self.ask(Request::Append(rpc), timeout, read).await
    }

    /// Repeats a heartbeat until any copy is answered. openraft sends the next one only then, and a follower has to hear
    /// its leader more often than once in a long round trip.
    async fn heartbeat(&self, rpc: AppendEntriesRequest<TypeConfig>, timeout: Duration) -> AppendResult {
        let mut copies = FuturesUnordered::new();
        loop {
            if copies.is_empty() || self.network.is_current(rpc.vote.leader_id().term) {
                copies.push(self.append(rpc.clone(), timeout));
            }
            if let Ok(Some(result)) = tokio::time::timeout(self.network.resend_interval, copies.next()).await
            {
                return result;
            }
        }
    }

    /// Handles one request of openraft, and shortens its search for the end of the follower's log: see
    /// [`crate::prefixes`].
    async fn replicate(&self, mut rpc: Append, overlaps: bool, timeout: Duration) -> Response {
        let term = rpc.vote.leader_id().term;
        let searched = || self.searched.lock().unwrap_or_else(PoisonError::into_inner);
        let is_certain = || self.network.prefixes().is_certain(self.to.id, term);
        let follows_step = searched().take().is_some_and(|id| Some(id) == rpc.prev_log_id);
        if follows_step && rpc.entries.is_empty() && is_certain() {
            // It only tells what is committed, so the next step need not wait for its answer.
            let (network, to) = (self.network.clone(), self.to.clone());
            drop(crate::runtime::spawn(async move {
                network.ask(&to, &Request::Append(rpc), timeout).await.is_ok()
            }));
            return Ok(Appended::Success);
        }
        if rpc.entries.first().is_none_or(|entry| entry.log_id.leader_id.term == term) {
            return self.deliver(rpc, overlaps, timeout).await;
        }
        self.ask_for_prefix(term, timeout).await?;
        let last = rpc.entries.last().map(|entry| entry.log_id);
        let trimmed = self.network.prefixes().trim(self.to.id, &mut rpc);
        let response = match rpc.entries.is_empty() && is_certain() {
            true => Appended::Success,
            false => self.deliver(rpc, overlaps, timeout).await?,
        };
        if trimmed && response.is_conflict() {
            let error = io::Error::other("its log is not what it seemed at the election");
            return Err(RPCError::Network(NetworkError::new(&error)));
        }
        *searched() = last.filter(|_| matches!(response, Appended::Success));
        Ok(response)
    }

    /// Asks a follower whose vote has not arrived where its log ends. A pre-vote tells that, and changes nothing.
    async fn ask_for_prefix(&self, term: u64, timeout: Duration) -> Result<(), RPCError<TypeConfig>> {
        if self.network.prefixes().has_answered(self.to.id, term) {
            return Ok(());
        }
        let own_end = self.network.prefixes().own_end(term);
        let request = VoteRequest::new(RaftVote::new(term, self.network.identity.node), own_end);
        let response = self.ask(Request::PreVote(request.clone()), timeout, read_voted).await?;
        self.network.prefixes().record(self.to.id, &request, &response);
        Ok(())
    }

    /// Sends entries or a heartbeat, and records the answer.
    async fn deliver(&self, rpc: Append, overlaps: bool, timeout: Duration) -> Response {
        let term = rpc.vote.leader_id().term;
        let (previous, last) =
            (rpc.prev_log_id.map(|id| id.index), rpc.entries.last().map(|entry| entry.log_id.index));
        let sent = self.network.followers().send(self.to.id, term, Instant::now());
        let (response, nearly_full) = match last {
            None if !overlaps => self.heartbeat(rpc, timeout).await?,
            Some(_) | None => self.append(rpc, APPEND_TIME).await?,
        };
        if response.is_conflict() {
            self.network.prefixes().forget(self.to.id);
        }
        let answer = match &response {
            Appended::Success => Answer::Stored(last),
            Appended::PartialSuccess(_) => Answer::Stored(None),
            Appended::Conflict => Answer::Lacks(previous),
            Appended::HigherVote(_) => return Ok(response),
        };
        let mut followers = self.network.followers();
        followers.set_nearly_full(&sent, nearly_full);
        if followers.counts(&self.to.name, &sent, answer, Instant::now(), || self.network.voters()) {
            return Ok(response);
        }
        let error = io::Error::other("it has lost entries that it acknowledged, and does not count yet");
        Err(RPCError::Unreachable(Unreachable::new(&error)))
    }
}

impl Follower for Link {
    fn round_trip(&self) -> Option<Duration> {
        self.network.paths().round_trip(self.to.id)
    }

    fn send(&self, request: Append, overlaps: bool, timeout: Duration) -> BoxFuture<'_, Response> {
        Box::pin(self.replicate(request, overlaps, timeout))
    }
}

impl RaftNetworkV2<TypeConfig> for Link {
    type SnapshotData = SnapshotFile;

    async fn append_entries(&mut self, rpc: Append, option: RPCOption) -> Progress {
        let (previous, last) = (rpc.prev_log_id, last_entry(&rpc));
        self.replicate(rpc, false, option.hard_ttl()).await?.into_result(previous, last)
    }

    fn stream_append<'s, S>(
        &'s mut self,
        input: S,
        option: RPCOption,
    ) -> BoxFuture<'s, Result<BoxStream<'s, Progress>, RPCError<TypeConfig>>>
    where
        S: Stream<Item = Append> + OptionalSend + Unpin + 'static,
    {
        Box::pin(std::future::ready(Ok(pipeline::run(&*self, input.boxed(), option.hard_ttl()))))
    }

    async fn vote(
        &mut self,
        rpc: VoteRequest<TypeConfig>,
        option: RPCOption,
    ) -> Result<VoteResponse<TypeConfig>, RPCError<TypeConfig>> {
        self.network.prefixes().record_candidacy(&rpc);
        let voted = self.ask(Request::Vote(rpc.clone()), option.hard_ttl(), read_voted).await;
        voted.inspect(|response| self.network.prefixes().record(self.to.id, &rpc, response))
    }

    async fn pre_vote(
        &mut self,
        rpc: VoteRequest<TypeConfig>,
        option: RPCOption,
    ) -> Result<VoteResponse<TypeConfig>, RPCError<TypeConfig>> {
        let voted = self.ask(Request::PreVote(rpc.clone()), option.hard_ttl(), read_voted).await;
        voted.inspect(|response| self.network.prefixes().record(self.to.id, &rpc, response))
    }

    async fn full_snapshot(
        &mut self,
        vote: RaftVote,
        snapshot: Snapshot,
        cancel: impl Future<Output = ReplicationClosed> + OptionalSend + 'static,
        _option: RPCOption,
    ) -> Result<SnapshotResponse<TypeConfig>, StreamingError<TypeConfig>> {
        if self.network.witness {
            let error = io::Error::other("this server lacks more than the witness keeps");
            return Err(RPCError::Unreachable(Unreachable::new(&error)).into());
        }
        let sending = async {
            match self.to.witness {
                true => self.send_notes(vote, &snapshot.meta).await,
                false => self.send_snapshot(vote, snapshot.snapshot).await,
            }
        };
        tokio::select! {
            biased;
            sent = sending => Ok(sent?),
            closed = cancel => Err(StreamingError::Closed(closed)),
        }
    }

    async fn transfer_leader(
        &mut self,
        rpc: TransferLeaderRequest<TypeConfig>,
        option: RPCOption,
    ) -> Result<TransferLeaderResponse<TypeConfig>, RPCError<TypeConfig>> {
        // A refusal has the same effect as no answer: this server remains the leader.
        self.ask(Request::Transfer(rpc), option.hard_ttl(), |_| Ok(Ok(()))).await
    }
}

impl Link {
    /// Sends a witness the metadata of a snapshot, which is all that it keeps.
    async fn send_notes(
        &self,
        vote: RaftVote,
        meta: &SnapshotMeta,
    ) -> Result<SnapshotResponse<TypeConfig>, RPCError<TypeConfig>> {
        let bytes = notes(meta).map_err(|error| RPCError::Unreachable(Unreachable::new(&error)))?.into();
        let piece = Piece { vote, transfer: (self.network.random)(), offset: 0, last: true, bytes };
        let seen = self.ask(Request::Piece(piece), PIECE_TIME, read_vote).await?;
        Ok(SnapshotResponse::new(seen))
    }

    async fn send_snapshot(
        &self,
        vote: RaftVote,
        file: SnapshotFile,
    ) -> Result<SnapshotResponse<TypeConfig>, RPCError<TypeConfig>> {
        let unreadable = |error: io::Error| RPCError::Unreachable(Unreachable::new(&error));
        let opened = crate::runtime::reading(|| file.open().and_then(|file| Ok((file.size()?, file))));
        let (size, file) = opened.map_err(unreadable)?;
        let (transfer, mut offset) = ((self.network.random)(), 0);
        loop {
            let length = usize::try_from(size - offset).map_or(PIECE, |left| left.min(PIECE));
            let mut bytes = vec![0; length];
            crate::runtime::reading(|| file.read_at(offset, &mut bytes)).map_err(unreadable)?;
            let end = offset + length as u64;
            let last = end == size;
            let piece = Piece { vote, transfer, offset, last, bytes: bytes.into() };
            let seen = self.ask(Request::Piece(piece), PIECE_TIME, read_vote).await?;
            // A higher vote in the answer ends the transfer; openraft handles it.
            if last || seen > vote {
                return Ok(SnapshotResponse::new(seen));
            }
            offset = end;
        }
    }
}
