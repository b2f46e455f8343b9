//! The daemons' side of `Type=notify` (`sd_notify(3)`).

use std::io;
use std::time::Duration;

use litek8s_daemon::health::Unhealthy;
use sd_notify::NotifyState;

const POLL_INTERVAL: Duration = Duration::from_millis(50);

/// Tells systemd why `check` fails until it succeeds, and then that the service is ready. Without systemd it sends
/// nothing.
pub async fn report_readiness(check: impl FnMut() -> Result<(), Unhealthy>) {
    if let Err(error) = report(sd_notify::notify, check).await {
        tracing::warn!(%error, "failed to notify systemd, which will not see this service as ready");
    }
}

async fn report(
    mut notify: impl FnMut(&[NotifyState<'_>]) -> io::Result<()>,
    mut check: impl FnMut() -> Result<(), Unhealthy>,
) -> io::Result<()> {
    let mut reported = String::new();
    while let Err(Unhealthy(reason)) = check() {
        if reason != reported {
            // A line break would begin another assignment.
            notify(&[NotifyState::Status(&reason.replace('\n', " "))])?;
            reported = reason;
        }
        tokio::time::sleep(POLL_INTERVAL).await;
    }
    // The status is not kept current from here on, so it is cleared.
    notify(&[NotifyState::Ready, NotifyState::Status("")])
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn each_reason_is_sent_once_and_then_readiness() {
        let mut reasons = ["a", "a", "b\nREADY=1"].into_iter();
        let check = || reasons.next().map_or(Ok(()), |reason| Err(Unhealthy(reason.to_owned())));
        let mut sent = Vec::new();
        let notify = |states: &[NotifyState<'_>]| {
            sent.push(Vec::from_iter(states.iter().map(ToString::to_string)).join("\n"));
            Ok(())
        };
        report(notify, check).await.unwrap();
        assert_eq!(sent, ["STATUS=a", "STATUS=b READY=1", "READY=1\nSTATUS="]);
    }
}
