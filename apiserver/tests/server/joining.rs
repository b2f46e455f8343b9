//! Starts the servers of a cluster.

use crate::client::Running;

pub(crate) const RAFT: [&str; 2] = ["--raft-listen", "127.0.0.1:0"];

/// The first server of a cluster.
pub(crate) async fn first() -> Running {
    let flags = ["--cluster-init", "--node-name", "s1"];
    Running::start_with_flags(&[&flags[..], &RAFT].concat()).await
}

/// The flags with which a server joins another one.
pub(crate) fn joining<'a>(name: &'a str, url: &'a str, token: &'a str) -> Vec<&'a str> {
    let flags = ["--node-name", name, "--server", url, "--token-file", token];
    [&flags[..], &RAFT].concat()
}

/// Starts a server that joins another one.
pub(crate) async fn join(name: &str, to: &Running) -> Running {
    let (url, token) = (to.url(), to.path("server-token"));
    Running::start_with_flags(&joining(name, &url, token.to_str().unwrap())).await
}
