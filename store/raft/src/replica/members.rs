//! Changes of the cluster's membership, which the leader makes one server at a time, and the transfer of leadership.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use openraft::ChangeMembers;
use openraft::async_runtime::watch::WatchReceiver;
use openraft::errors::RaftError;
use tokio::time::{Instant, timeout};

use super::Replica;
use crate::error::ProposeError;
use crate::message::Request;
use crate::peer::Peer;

/// How long a new server may take to answer the first request.
const GREETING: Duration = Duration::from_secs(5);
/// How long a new server may take to receive the state before it becomes a voter.
const CATCH_UP: Duration = Duration::from_secs(120);
/// How long one membership change may take.
const CHANGE: Duration = Duration::from_secs(15);
/// How long the transfer of leadership may take.
const HAND_OVER: Duration = Duration::from_secs(5);

impl Replica {
    /// The members that this server knows of, witnesses and learners included.
    pub fn members(&self) -> Vec<Peer> {
        let membership = self.inner.raft.metrics().borrow_watched().membership_config.clone();
        membership.nodes().map(|(id, node)| Peer::of(*id, node)).collect()
    }

    /// The node ids of the voters. During a membership change (joint consensus) only servers that are voters in both
    /// the old and the new configuration count.
    pub fn voters(&self) -> BTreeSet<u64> {
        let metrics = self.inner.raft.metrics().borrow_watched().clone();
        let configs = metrics.membership_config.membership().get_joint_config();
        let everywhere = |id: &u64| configs.iter().all(|config| config.contains(id));
        metrics.membership_config.voter_ids().filter(everywhere).collect()
    }

    /// Adds a server to the cluster: first as a learner that receives the state, then as a voter. For a server that is
    /// a member already, this updates its name and address.
    ///
    /// # Errors
    /// When this server does not lead, or the other server cannot be reached or does not catch up.
    pub async fn add_server(&self, peer: Peer) -> Result<(), ProposeError> {
        let raft = &self.inner.raft;
        let (id, votes) = (peer.id, self.voters().contains(&peer.id));
        if !votes {
            // Checked first, so that the leader does not wait for, and the others send nothing to, a server that does
            // not answer.
            let greeted = self.inner.network.ask(&peer, &Request::Hello, GREETING).await;
            greeted.map_err(|error| ProposeError::NotApplied(format!("it does not answer: {error}")))?;
        }
        let known = self.members().into_iter().find(|member| member.id == id);
        if let Some(known) = known.filter(|known| *known != peer) {
            if known.address != peer.address {
                self.inner.network.moves(id, known.address, peer.address.clone());
            }
            let nodes = BTreeMap::from([(id, peer.node())]);
            self.change(ChangeMembers::SetNodes(nodes), true).await?;
        }
        if votes {
            return Ok(());
        }
        let learned = timeout(CATCH_UP, raft.add_learner(id, peer.node(), true)).await;
        let late =
            || ProposeError::Unknown(format!("{} did not receive the cluster's state in time", peer.name));
        learned.map_err(|_| late())?.map_err(refused)?;
        self.change(ChangeMembers::AddVoterIds(BTreeSet::from([id])), true).await
    }

    /// Removes a server from the cluster. Does nothing if it is not a member.
    ///
    /// # Errors
    /// When this server does not lead, or no quorum agrees.
    pub async fn remove_server(&self, id: u64) -> Result<(), ProposeError> {
        if !self.members().iter().any(|member| member.id == id) {
            return Ok(());
        }
        let ids = BTreeSet::from([id]);
        if self.status().voters.contains(&id) {
            return self.change(ChangeMembers::RemoveVoters(ids), false).await;
        }
        self.change(ChangeMembers::RemoveNodes(ids), false).await
    }

    async fn change(
        &self,
        change: ChangeMembers<u64, openraft::BasicNode>,
        retain: bool,
    ) -> Result<(), ProposeError> {
        let changed = timeout(CHANGE, self.inner.raft.change_membership(change, retain)).await;
        let late = || ProposeError::Unknown("no quorum agreed in time".to_owned());
        changed.map_err(|_| late())?.map(drop).map_err(refused)
    }

    /// Transfers leadership to the voter with the most complete log, among those with disk space if there are any, and
    /// returns when this server no longer leads.
    ///
    /// # Errors
    /// When no other voter answers, or it did not take over in time.
    pub async fn transfer_leadership(&self) -> Result<(), ProposeError> {
        let Some(successor) = self.successor(|_| true) else {
            return Err(ProposeError::NotApplied("no other server is reachable".to_owned()));
        };
        let failed = |error: String| ProposeError::NotApplied(error);
        self.inner.raft.trigger().transfer_leader(successor).await.map_err(|e| failed(e.to_string()))?;
        let mut leadership = self.inner.leadership.clone();
        let deadline = Instant::now() + HAND_OVER;
        let over = tokio::time::timeout_at(deadline, leadership.wait_for(|now| !now.leader)).await;
        over.map_err(|_| failed(format!("server {successor} did not take over in time")))?
            .map(drop)
            .map_err(|error| failed(error.to_string()))
    }

    /// The best of the `eligible` servers to lead after this one.
    pub(super) fn successor(&self, eligible: impl Fn(u64) -> bool) -> Option<u64> {
        let metrics = self.inner.raft.metrics().borrow_watched().clone();
        let voters: BTreeSet<u64> = metrics.membership_config.voter_ids().collect();
        let witness = |id: &u64| self.members().iter().any(|member| member.id == *id && member.witness);
        let (answering, acknowledged) = (self.leased_followers(), metrics.heartbeat?);
        let answers = |id: &u64| answering.contains(id) && acknowledged.get(id).is_some_and(Option::is_some);
        let nearly_full = self.inner.network.followers().nearly_full();
        metrics
            .replication?
            .into_iter()
            .filter(|(id, _)| eligible(*id) && voters.contains(id) && answers(id) && !witness(id))
            .max_by_key(|(id, matched)| (!nearly_full.contains(id), matched.map(|id| id.index)))
            .map(|(id, _)| id)
    }
}

fn refused<E: std::error::Error + 'static>(error: RaftError<crate::types::TypeConfig, E>) -> ProposeError {
    ProposeError::NotApplied(error.to_string())
}
