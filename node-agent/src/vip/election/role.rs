//! Whether this node holds one VIP, and how long it waits before it takes it. Pure.

use litek8s_liveness::probes::rounds_in;
use litek8s_protocol::reachability::{PeerState, Reachability};

use crate::probe_results::Round;
use crate::vip::candidates::{Candidate, OtherNode};
use crate::vip::connectivity::LOST_ROUNDS;

/// For how many rounds its own VIP must be silent before a node restores it.
const RESTORE_ROUNDS: u32 = 3;
/// The same for a successor. A holder that has lost its link has withdrawn the VIP by then.
const TAKEOVER_ROUNDS: u32 = 2 * LOST_ROUNDS;
/// The further rounds for each predecessor that is not absent. Nodes miss the API up to that long after each other.
const SKEW_ROUNDS: u32 = 8;
/// The further rounds for the one of two nodes in conflict that has the higher hardware address.
const TIE_BREAK_ROUNDS: u32 = 2;
/// After how many answers a VIP has found its holder.
const SETTLED_ROUNDS: u32 = 20;

#[derive(Debug)]
pub(super) enum Role {
    Holder {
        /// Whether the API or the election says so. If not, the role ends when the kernel lacks the address.
        is_confirmed: bool,
    },
    Standby(Standby),
}

/// What the probes show about a VIP that this node does not hold.
#[derive(Debug, Default)]
pub(super) struct Standby {
    /// The consecutive rounds in which the VIP answered, and those in which it did not.
    answered_rounds: u32,
    silent_rounds: u32,
    /// Whether the node of the VipAddress answered on this link in the last round; `None` if it never has.
    assigned_node_answers: Option<bool>,
    /// Whether the nodes may disagree on whose VIP it is, as they do when they boot with states of different age.
    is_unsettled: bool,
    lost_tie: bool,
    /// Whether this node withdrew the VIP because it heard nobody, and has heard no other holder since.
    pub(super) was_cut_off: bool,
}

impl Standby {
    /// The state of a node that held the VIP, or does not know who does.
    pub(super) fn unsettled() -> Self {
        Self { is_unsettled: true, ..Self::default() }
    }

    /// The state of a holder that hears nobody.
    pub(super) fn cut_off() -> Self {
        Self { was_cut_off: true, ..Self::unsettled() }
    }

    /// The state of a node that has left the VIP to another host, which may have done the same.
    pub(super) fn after_conflict(lost_tie: bool) -> Self {
        Self { answered_rounds: 1, lost_tie, ..Self::unsettled() }
    }

    /// Whether another host answered the last probe for the VIP.
    pub(super) fn is_held_elsewhere(&self) -> bool {
        self.answered_rounds > 0
    }

    /// Records a round, and returns whether to take the VIP now.
    pub(super) fn record(
        &mut self,
        candidate: &Candidate,
        round: &Round,
        is_up: bool,
        view: &Reachability,
    ) -> bool {
        let answer = |address| round.answer(&candidate.vip.interface, address);
        let mut addresses = candidate.assigned_node().into_iter().flat_map(|node| &node.addresses);
        self.assigned_node_answers = match addresses.any(|address| answer(*address) == Some(true)) {
            true => Some(true),
            false => self.assigned_node_answers.and(Some(false)),
        };
        (self.answered_rounds, self.silent_rounds) = match answer(candidate.vip.address()) {
            None => return false,
            Some(true) => (self.answered_rounds.saturating_add(1), 0),
            // A node that hears nobody would not hear the holder either.
            Some(false) if candidate.is_shared && !is_up => (0, 0),
            Some(false) => (0, self.silent_rounds.saturating_add(1)),
        };
        self.was_cut_off &= self.answered_rounds == 0;
        let answers = |node: &OtherNode| node.addresses.iter().any(|address| answer(*address) == Some(true));
        // The switch was silent: all nodes that could have taken the VIP are back, and none has it.
        if self.was_cut_off && self.silent_rounds > 0 && candidate.other_nodes().all(answers) {
            return true;
        }
        if candidate.is_anycast() {
            // While other nodes serve the VIP, this one's pods get time to start.
            return self.silent_rounds >= RESTORE_ROUNDS || self.answered_rounds >= SETTLED_ROUNDS;
        }
        if self.answered_rounds >= SETTLED_ROUNDS {
            (self.is_unsettled, self.lost_tie) = (false, false);
        }
        let Some(wait) = self.wait(candidate, view) else {
            // Otherwise all successors would be due at once when the node goes.
            self.silent_rounds = self.silent_rounds.min(LOST_ROUNDS);
            return false;
        };
        self.silent_rounds >= wait + if self.lost_tie { TIE_BREAK_ROUNDS } else { 0 }
    }

    /// After how many silent rounds this node takes the VIP. `None` while the node of the VipAddress is there: it may
    /// have an API server, and know that the VIP was deleted.
    fn wait(&self, candidate: &Candidate, view: &Reachability) -> Option<u32> {
        let Some(assigned) = candidate.assigned_node() else { return Some(RESTORE_ROUNDS) };
        let is = |node: &OtherNode, state| view.peer(&node.name).is_some_and(|peer| peer.state == state);
        let is_there = self.assigned_node_answers.unwrap_or_else(|| is(assigned, PeerState::Reachable));
        let live = candidate.predecessors.iter().filter(|node| !is(node, PeerState::Absent));
        let takeover = TAKEOVER_ROUNDS + rounds_in(candidate.failover_timeout);
        (self.is_unsettled || !is_there).then(|| takeover + live.map(|_| SKEW_ROUNDS).sum::<u32>())
    }
}
