//! When a node without a session gives up its VIPs, in virtual time.

use super::*;

const DOWN: [bool; 2] = [false; 2];

/// A node with one VipNetwork and two routers.
struct Node {
    sessions: Sessions,
    start: Instant,
    has_vip: bool,
    others_have_session: bool,
    restart_timeout: Duration,
}

impl Node {
    fn new() -> Self {
        let (sessions, start) = (Sessions::default(), Instant::now());
        Self { sessions, start, has_vip: true, others_have_session: true, restart_timeout: Duration::ZERO }
    }

    fn is_lost(&mut self, second: u64, established: [bool; 2]) -> bool {
        let (all, none) = (BTreeSet::from(["routed".to_owned()]), BTreeSet::new());
        let peers = ["a", "b"].into_iter().zip(established).map(|(name, established)| {
            let session =
                BgpSession::new(established, 0, (!established).then(|| finding("Refused", String::new())));
            let (networks, restart_timeout) = (all.clone(), self.restart_timeout);
            (name.to_owned(), PeerStatus { session, networks, restart_timeout, ..PeerStatus::default() })
        });
        let unserved = if self.others_have_session { &none } else { &all };
        let networks =
            Networks { all: &all, unserved, in_use: self.has_vip.then_some("routed").into_iter().collect() };
        self.sessions.update(peers.collect(), &networks, true, self.start + Duration::from_secs(second));
        !self.sessions.lost().is_empty()
    }
}

#[test]
fn vips_outlast_a_short_interruption_and_one_session_is_enough() {
    assert!(Node { has_vip: false, ..Node::new() }.is_lost(0, DOWN), "a node without VIPs gets none");
    let mut node = Node::new();
    assert!(!node.is_lost(0, [false, true]) && !node.is_lost(10, [false, true]));
    assert_eq!([20, 24, 25].map(|second| node.is_lost(second, DOWN)), [false, false, true]);
}

#[test]
fn vips_stay_during_a_graceful_restart() {
    let mut node = Node { restart_timeout: MAX_RESTART_TIMEOUT, ..Node::new() };
    assert!(!node.is_lost(0, DOWN) && !node.is_lost(29, DOWN));
    assert_eq!(node.sessions.deadline(), Some(node.start + MAX_RESTART_TIMEOUT));
    assert!(node.is_lost(30, DOWN));
}

#[test]
fn vips_stay_while_the_router_is_down_and_do_not_follow_the_first_node_that_reconnects() {
    let mut node = Node::new();
    assert!(!node.is_lost(0, DOWN));
    node.others_have_session = false;
    assert!(!node.is_lost(1, DOWN) && node.sessions.deadline().is_none());
    node.others_have_session = true;
    assert_eq!([600, 604, 605].map(|second| node.is_lost(second, DOWN)), [false, false, true]);
}
