//! Runs the common test suite of all data planes with the userspace process. `vm.rs` runs it with the kernel's
//! WireGuard.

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

use std::os::unix::fs::PermissionsExt;
use std::time::Duration;

use litek8s_tunnel::Carrier::Userspace;
use litek8s_tunnel::{KeyPair, Settings};

#[tokio::test]
async fn packets_go_by_the_networks_that_peers_are_allowed() {
    suite::packets_go_by_the_networks_that_peers_are_allowed(Userspace).await;
}

#[tokio::test]
async fn a_change_of_one_pair_is_not_noticed_by_another() {
    suite::a_change_of_one_pair_is_not_noticed_by_another(Userspace).await;
}

#[tokio::test]
async fn a_peer_is_followed_to_where_its_packets_come_from() {
    suite::a_peer_is_followed_to_where_its_packets_come_from(Userspace).await;
}

/// Otherwise `litek8s agent | head` would never end.
#[tokio::test]
async fn the_process_holds_nothing_open_that_was_given_to_its_agent() {
    let place = scratch::Scratch::new();
    let settings = Settings {
        device: litek8s_plan::mesh::DEVICE.to_owned(),
        key_file: place.file("key"),
        socket: place.file("tunnel.sock"),
        program: place.file("program"),
    };
    // In `$(…)`, so that the redirection of the output does not count as the shell's own.
    let program =
        "#!/bin/sh\nopen=$(readlink /proc/$$/fd/0 /proc/$$/fd/1 /proc/$$/fd/2)\necho \"$open\" >&2\n";
    std::fs::write(&settings.program, program).unwrap();
    std::fs::set_permissions(&settings.program, PermissionsExt::from_mode(0o700)).unwrap();
    let key = KeyPair::at(&settings.key_file).unwrap();
    let log = place.file("tunnel.log");
    let expected = format!("/dev/null\n/dev/null\n{}\n", log.display());
    let said = async {
        while std::fs::read_to_string(&log).unwrap_or_default() != expected {
            tokio::time::sleep(Duration::from_millis(10)).await;
        }
    };
    // The started program does not listen on the socket, so `open` fails after a while.
    tokio::select! {
        () = said => {}
        _ = litek8s_tunnel::open(place.reopen(), &settings, &key, Some(Userspace)) => {
            panic!("the log says {:?}, not {expected:?}", std::fs::read_to_string(&log));
        }
    }
}
