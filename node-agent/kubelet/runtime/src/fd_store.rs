//! Has the parent of the supervisors keep up to three of the agent's file descriptors open, for the next agent.
//!
//! The parent lives as long as an agent or a pod does. It loses the descriptors when it is upgraded or killed, and the
//! running agent then stores them again.

use std::os::fd::{AsFd, OwnedFd};
use std::path::Path;
use std::time::Duration;

use litek8s_daemon::backoff::Retry;

use crate::channel::{Call, Channel, is_readable};
use crate::layout::StateDir;
use crate::protocol::{ParentRequest, Reply};

const FETCH_TIMEOUT: Duration = Duration::from_secs(5);
/// The first and the longest pause while there is no parent, or one of a release without a store.
const RETRY: Retry = Retry::new(Duration::from_millis(50), Duration::from_secs(5));

/// What the previous agent stored; empty if that is lost. Blocks. Call it before [`Runtime::open`](crate::Runtime::open),
/// which may upgrade the parent.
pub fn fetch(state_dir: &Path) -> Vec<OwnedFd> {
    let fetch = || {
        let channel = Channel::connect(&StateDir(state_dir.to_owned()).parent_socket()).ok()??;
        channel.send(&ParentRequest::FetchFds, &[]).ok()?;
        is_readable(&channel, FETCH_TIMEOUT).ok()?;
        channel.receive::<Reply>().ok()?.map(|(_, fds)| fds)
    };
    fetch().unwrap_or_default()
}

/// Stores `fds` with every parent that there is from now on, in place of what it had; never returns.
pub async fn store(state_dir: &Path, fds: &[OwnedFd]) {
    let socket = StateDir(state_dir.to_owned()).parent_socket();
    let fds: Vec<_> = fds.iter().map(AsFd::as_fd).collect();
    let mut retry = RETRY;
    loop {
        if let Ok(Some(call)) = Call::send_with(&socket, &ParentRequest::StoreFds, &fds)
            && let Ok(Some((Reply::Done, _))) = call.next().await
        {
            // Nothing more comes but the end of the connection.
            let _ = call.next().await;
            retry.reset();
        }
        tokio::time::sleep(retry.next_delay()).await;
    }
}
