//! Tests every data plane on Debian's kernel, which has WireGuard. `make test-vm` runs them in a virtual machine.

#![allow(
    clippy::unwrap_used,
    clippy::expect_used,
    clippy::panic,
    reason = "a test fails by panicking; clippy knows only functions marked as tests"
)]

#[path = "planes/node.rs"]
mod node;
#[path = "planes/offloads.rs"]
mod offloads;
#[path = "../../kernel/tests/namespaces/scratch.rs"]
mod scratch;
#[path = "planes/suite.rs"]
mod suite;

use litek8s_tunnel::Carrier::{Kernel, Userspace};

#[tokio::test]
async fn packets_go_by_the_networks_that_peers_are_allowed() {
    suite::packets_go_by_the_networks_that_peers_are_allowed(Kernel).await;
    suite::packets_go_by_the_networks_that_peers_are_allowed(Userspace).await;
}

#[tokio::test]
async fn a_change_of_one_pair_is_not_noticed_by_another() {
    suite::a_change_of_one_pair_is_not_noticed_by_another(Kernel).await;
    suite::a_change_of_one_pair_is_not_noticed_by_another(Userspace).await;
}

#[tokio::test]
async fn a_peer_is_followed_to_where_its_packets_come_from() {
    suite::a_peer_is_followed_to_where_its_packets_come_from(Kernel).await;
    suite::a_peer_is_followed_to_where_its_packets_come_from(Userspace).await;
}
