//! Whether a server has answered since the agent's start. One deadline serves all components, so that a boot without a
//! server waits for it once, and not at each step.

use std::time::Duration;

use tokio::time::{Instant, sleep_until};
use tokio_util::sync::CancellationToken;

/// How long after the start saved state is held back for a server's answer.
const TIMEOUT: Duration = Duration::from_secs(1);

/// Clones share the state.
#[derive(Clone)]
pub(crate) struct FirstContact {
    deadline: Instant,
    made: CancellationToken,
}

impl FirstContact {
    pub(crate) fn new() -> Self {
        Self { deadline: Instant::now() + TIMEOUT, made: CancellationToken::new() }
    }

    pub(crate) fn record(&self) {
        self.made.cancel();
    }

    pub(crate) async fn unless_overdue<T>(&self, future: impl Future<Output = T>) -> Option<T> {
        tokio::select! {
            biased;
            output = future => Some(output),
            Some(()) = self.made.run_until_cancelled(sleep_until(self.deadline)) => None,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn a_silent_server_is_waited_for_once_and_one_that_has_answered_always() {
        let (contact, start) = (FirstContact::new(), Instant::now());
        let slow = || contact.unless_overdue(tokio::time::sleep(TIMEOUT * 5));
        assert_eq!([slow().await, slow().await], [None, None]);
        assert_eq!(start.elapsed(), TIMEOUT);
        contact.record();
        assert_eq!(slow().await, Some(()));
    }
}
