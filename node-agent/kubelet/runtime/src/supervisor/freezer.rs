//! The process that freezes pods, and thaws them at the deadline or when the agent's connection ends.
//!
//! The parent forks one for each freeze. A pod's own supervisor would not do: it may be of a version that knows no
//! freeze, and it writes logs to the very disk that is being copied.

use std::time::{Duration, Instant};

use super::Resumer;
use crate::cgroup::Cgroup;
use crate::channel::{Channel, is_readable};
use crate::error::{Context, Result};
use crate::protocol::Reply;

/// The timeout of `ppoll` does not run while the process is stopped.
const CLOCK_INTERVAL: Duration = Duration::from_millis(100);

pub(super) fn run(agent: &Channel, pods: &[Cgroup], timeout: Duration) -> Result<()> {
    let _ = rustix::thread::set_name(c"litek8s-freezer");
    let (deadline, mut resumer) =
        (Instant::now() + timeout, Resumer::new().inspect_err(|error| agent.refuse(error))?);
    resumer.resume_after(timeout);
    let held = hold(agent, pods, deadline);
    pods.iter().for_each(Cgroup::thaw);
    held.inspect_err(|error| agent.refuse(error))
}

fn hold(agent: &Channel, pods: &[Cgroup], deadline: Instant) -> Result<()> {
    pods.iter().try_for_each(Cgroup::freeze)?;
    pods.iter().try_for_each(|pod| pod.wait_until_frozen(deadline))?;
    agent.reply(&Reply::Done);
    while let Some(left) = deadline.checked_duration_since(Instant::now()) {
        if is_readable(agent, left.min(CLOCK_INTERVAL)).context("poll")? {
            break;
        }
    }
    Ok(())
}
