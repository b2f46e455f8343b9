//! The daemon of the plugin `dhcp`, which renews leases. Like the pod, it outlives the agent.
//!
//! Each pod has its own: only by ending it can a sandbox be given up without releasing its leases.

use std::fs::File;
use std::os::fd::AsRawFd;
use std::process::Stdio;
use std::time::Duration;

use rustix::process::{Pid, Signal, kill_process};
use tokio::net::UnixStream;
use tokio::time::{Instant, sleep};

use crate::attachment::{Attachment, DHCP_SOCKET, addresses};
use crate::error::{AttachmentError, Result};
use crate::plugin::Plugins;

const PLUGIN: &str = "dhcp";
const START_TIMEOUT: Duration = Duration::from_secs(10);
const START_INTERVAL: Duration = Duration::from_millis(20);

/// The process that listens at the pod's socket.
async fn daemon(plugins: &Plugins) -> Option<Pid> {
    let directory = File::open(&plugins.directory).ok()?;
    let path = format!("/proc/self/fd/{}/{DHCP_SOCKET}", directory.as_raw_fd());
    Pid::from_raw(UnixStream::connect(path).await.ok()?.peer_cred().ok()?.pid()?)
}

/// Starts the daemon, if one is needed and none runs. Returns whether it did.
pub(crate) async fn start(plugins: &Plugins, all: &[Attachment]) -> Result<bool> {
    if all.iter().all(|one| one.with_ipam(PLUGIN).is_none()) || daemon(plugins).await.is_some() {
        return Ok(false);
    }
    stop(plugins).await;
    let mut command = plugins.command(PLUGIN)?;
    command.args(["daemon", "-socketpath", DHCP_SOCKET]);
    // It looks at a lease's end only between two series of requests, which by default take minutes.
    command.args(["-timeout", "5s", "-resendmax", "4s"]);
    // ipvlan delivers a unicast only to an interface that has its address already.
    if all.iter().any(|one| one.with_ipam(PLUGIN).is_some_and(|plugin| plugin["type"] == "ipvlan")) {
        command.arg("-broadcast");
    }
    command.stdin(Stdio::null()).stdout(Stdio::null()).stderr(Stdio::null());
    let mut child = command.spawn().map_err(|error| AttachmentError::Io("start the DHCP client", error))?;
    let deadline = Instant::now() + START_TIMEOUT;
    while daemon(plugins).await.is_none() {
        if let Ok(Some(status)) = child.try_wait() {
            return Err(AttachmentError::Plugin(
                PLUGIN.to_owned(),
                format!("the DHCP daemon exited with {status}"),
            ));
        }
        if Instant::now() > deadline {
            let _ = child.start_kill();
            return Err(AttachmentError::Timeout(PLUGIN.to_owned(), START_TIMEOUT.as_secs()));
        }
        sleep(START_INTERVAL).await;
    }
    Ok(true)
}

/// Ends the daemon. The server keeps the leases for the pod.
pub(crate) async fn stop(plugins: &Plugins) {
    if let Some(process) = daemon(plugins).await {
        let _ = kill_process(process, Signal::KILL);
    }
    let _ = tokio::fs::remove_file(plugins.directory.join(DHCP_SOCKET)).await;
}

/// Replaces a daemon that has died. The new one knows no lease, and must get the same addresses again.
pub(crate) async fn restore(plugins: &Plugins, all: &[Attachment]) -> Result<()> {
    if !start(plugins, all).await? {
        return Ok(());
    }
    for attachment in all {
        let Some(input) = attachment.with_ipam(PLUGIN) else { continue };
        match plugins.add(PLUGIN, attachment, input).await {
            Ok(result) if addresses(&result) == addresses(&attachment.result) => {}
            Ok(_) => return Err(AttachmentError::LeaseEnded(attachment.interface.clone())),
            Err(error) => {
                stop(plugins).await;
                return Err(AttachmentError::NoLease(Box::new(error)).of(&attachment.network));
            }
        }
    }
    Ok(())
}

/// Whether a plugin that asked for a lease has failed for lack of an answer.
pub(crate) fn is_unanswered(error: &AttachmentError) -> bool {
    matches!(error, AttachmentError::Timeout(..))
        || matches!(error, AttachmentError::Plugin(_, why) if why.contains("no more tries"))
}

/// Gives a lease back, which needs the interface.
pub(crate) async fn release(plugins: &Plugins, attachment: &Attachment) {
    if let Some(input) = attachment.with_ipam(PLUGIN)
        && daemon(plugins).await.is_some()
        && let Err(error) = plugins.delete(PLUGIN, attachment, input).await
    {
        tracing::warn!(network = attachment.network, %error, "failed to release a DHCP lease; it will expire");
    }
}
