//! The value that subscribers read. It changes only when the state of a peer does.

use std::collections::BTreeMap;
use std::time::Instant;

/// What the probes of one peer show.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum PeerState {
    /// No probe has been answered or given up yet.
    Unknown,
    /// Probes on the route of its pods are answered.
    Reachable,
    /// Probes on the route of its pods are lost. It may be alive behind a failed line.
    Unreachable,
    /// It is unreachable, and silent on a LAN that it shares with this node, while another host there answers.
    Absent,
}

/// One other node.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Peer {
    /// What its probes show.
    pub state: PeerState,
    /// When `state` last changed.
    pub since: Instant,
    /// Whether it was last seen on a LAN of this node. An equal subnet in another home does not count.
    pub on_link: bool,
}

impl Peer {
    /// A peer that has been in `state` since `since`.
    pub fn new(state: PeerState, since: Instant, on_link: bool) -> Self {
        Self { state, since, on_link }
    }
}

/// The other nodes by name. The default knows none, and so avoids none.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Reachability(BTreeMap<String, Peer>);

impl Reachability {
    /// `None` for this node, and for one that is not probed.
    pub fn peer(&self, node: &str) -> Option<&Peer> {
        self.0.get(node)
    }

    /// All peers, ordered by name.
    pub fn peers(&self) -> impl Iterator<Item = (&str, &Peer)> {
        self.0.iter().map(|(name, peer)| (name.as_str(), peer))
    }

    /// Whether traffic should avoid `node` while there is any other choice.
    pub fn is_unreachable(&self, node: &str) -> bool {
        self.peer(node).is_some_and(|peer| matches!(peer.state, PeerState::Unreachable | PeerState::Absent))
    }
}

impl FromIterator<(String, Peer)> for Reachability {
    fn from_iter<I: IntoIterator<Item = (String, Peer)>>(peers: I) -> Self {
        Self(peers.into_iter().collect())
    }
}
