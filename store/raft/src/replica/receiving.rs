//! Handles the requests of the other servers.

use std::io;
use std::sync::Arc;
use std::sync::atomic::Ordering;

use bytes::Bytes;
use litek8s_store::Entry;
use openraft::errors::{ClientWriteError, RaftError};

use super::Replica;
use crate::machine::blocking;
use crate::message::{
    self, Forwarded, Piece, Request, Superseded, write_appended, write_forwarded, write_vote, write_voted,
};
use crate::snapshot::SnapshotFile;
use crate::types::{Proposal, RaftVote, Snapshot};

impl Replica {
    /// Answers a request that another server sent through its [`crate::Transport`].
    pub async fn receive(&self, request: Bytes) -> Bytes {
        let identity = self.inner.identity;
        if let Some(at) = message::cluster_of(&request).and_then(|cluster| self.succeeded(cluster)) {
            return message::recovered(at);
        }
        if self.inner.network.is_fenced() {
            return message::failure(&Superseded.to_string());
        }
        let (request, sender, address) = match Request::decode(request, identity.cluster, identity.node) {
            Ok(decoded) => decoded,
            Err(error) => return message::failure(&error.to_string()),
        };
        self.inner.network.note(sender, address, || {
            let members = self.members();
            members.into_iter().find(|member| member.id == sender).map(|member| member.address)
        });
        // Only the leader judges this, because other servers may not know of a new member yet.
        let leads = self.inner.leadership.borrow().leader;
        if leads && request.is_for_members() && !self.members().iter().any(|member| member.id == sender) {
            return message::sent_away();
        }
        let answered = self.answer(request).await;
        answered.unwrap_or_else(|error| message::failure(&error.to_string()))
    }

    /// Answers a request of a server that the transport knows to be a former member. It is not carried out.
    pub fn refuse(&self, request: &Bytes) -> Bytes {
        let cluster = message::cluster_of(request);
        match cluster.and_then(|cluster| self.succeeded(cluster)) {
            Some(at) => message::recovered(at),
            None if cluster == Some(self.inner.identity.cluster) => message::sent_away(),
            None => message::failure("a message of another cluster"),
        }
    }

    async fn answer(&self, request: Request) -> io::Result<Bytes> {
        let raft = &self.inner.raft;
        Ok(match request {
            Request::Append(append) => {
                self.check_not_forked(append.vote.leader_id().term).await?;
                self.record_leader(&append.vote);
                let last = message::last_entry(&append);
                let result = raft.append_entries(append).await.map_err(io::Error::other)?;
                let answered = message::Appended::from_result(result, last);
                let now = u64::try_from(self.inner.clock.now().as_millis()).unwrap_or(u64::MAX);
                self.inner.heard.store(now.max(1), Ordering::Relaxed);
                self.inner.network.sent_away.store(false, Ordering::Relaxed);
                self.bound_log().await;
                message::answer(|to| {
                    write_appended(to, &answered).and_then(|()| to.tag(self.is_nearly_full().into()))
                })
            }
            Request::Vote(vote) => {
                let voted = self.answer_vote(vote).await.map_err(io::Error::other)?;
                message::answer(|to| write_voted(to, &voted))
            }
            Request::PreVote(vote) => {
                let voted = self.answer_pre_vote(vote).await.map_err(io::Error::other)?;
                message::answer(|to| write_voted(to, &voted))
            }
            Request::Piece(piece) => {
                let vote = self.take_piece(piece).await?;
                message::answer(|to| write_vote(to, &vote))
            }
            Request::Transfer(transfer) => {
                let handled =
                    raft.handle_transfer_leader(transfer.clone()).await.map_err(io::Error::other)?;
                handled.map_err(io::Error::other)?;
                if *transfer.to_node_id() == self.inner.identity.node {
                    self.inner.network.prefixes().record_transfer(&transfer);
                }
                message::answer(|_| Ok(()))
            }
            Request::Hello => message::answer(|to| self.offer().map_or(Ok(()), |millis| to.number(millis))),
            Request::Propose(entry) => {
                let forwarded = match self.inner.witness {
                    // A witness has no store, so it could not return the outcome.
                    true => Forwarded::NotLeading,
                    false => self.append_for(entry).await,
                };
                message::answer(|to| write_forwarded(to, &forwarded))
            }
            Request::ReadIndex => {
                let leads = self.inner.leadership.borrow().leader && !self.inner.witness;
                let index = if leads { self.read_index().await } else { None };
                let index = index.ok_or_else(|| io::Error::other("this server is not the leader"))?;
                message::answer(|to| to.number(index))
            }
        })
    }

    /// Appends the proposal of another server, if this one leads.
    async fn append_for(&self, entry: Entry) -> Forwarded {
        if self.is_behind() {
            return Forwarded::NotLeading;
        }
        let leads = self.inner.leadership.borrow().leader;
        if leads && let Err(why) = self.admit(&entry.command) {
            return Forwarded::Refused(why);
        }
        if !self.holds_lease() {
            return Forwarded::NotLeading;
        }
        let written = self.inner.raft.client_write(Proposal(Arc::new(entry))).await;
        self.bound_log().await;
        match written {
            Ok(response) => match response.data.0 {
                Some(outcome) => Forwarded::Applied(response.log_id.index, outcome),
                None => Forwarded::Unknown("an entry without outcome".to_owned()),
            },
            Err(RaftError::APIError(ClientWriteError::ForwardToLeader(_))) => Forwarded::NotLeading,
            Err(error) => Forwarded::Unknown(error.to_string()),
        }
    }

    /// Stores a piece of a snapshot. The last piece installs the snapshot.
    async fn take_piece(&self, piece: Piece) -> io::Result<RaftVote> {
        let (vote, inner) = (piece.vote, self.inner.clone());
        let received = self.inner.write_files(move || inner.arriving.take(&inner.disk, &piece));
        let Some(snapshot) = received.await? else { return Ok(vote) };
        let installed = self.install(vote, snapshot.clone()).await;
        snapshot.discard()?;
        installed
    }

    async fn install(&self, vote: RaftVote, snapshot: SnapshotFile) -> io::Result<RaftVote> {
        let (limits, witness) = (self.inner.history, self.inner.witness);
        // Decoded before openraft gets it, because openraft shuts down when a snapshot cannot be read.
        let (meta, snapshot) = blocking(self.inner.flushing, move || {
            let state = snapshot.read(limits)?;
            Ok((state.clone().kept_by(witness, limits)?.meta(), snapshot.holding(state)))
        })
        .await?;
        let installed = self.inner.raft.install_full_snapshot(vote, Snapshot { meta, snapshot }).await;
        Ok(installed.map_err(io::Error::other)?.vote)
    }
}
