//! The round trips to one server, which tell a slow server from a silent one.

use std::time::Duration;

use litek8s_reconcile::rtt::RttEstimator;
use tokio::sync::watch;
use tokio::time::{Instant, timeout};

/// How long one round trip may take on a fast path, which is less than the pause between two checks.
const MIN_TIMEOUT: Duration = Duration::from_millis(900);
/// How long it may take on any path.
pub(crate) const MAX_TIMEOUT: Duration = Duration::from_secs(5);

/// The path to a server; clones share it.
#[derive(Debug, Clone, Default)]
pub(crate) struct Path(watch::Sender<RttEstimator>);

impl Path {
    /// How long one round trip may take now.
    pub(crate) fn timeout(&self) -> Duration {
        self.0.borrow().timeout(MIN_TIMEOUT, MAX_TIMEOUT)
    }

    /// Runs and measures a step that takes one round trip.
    pub(crate) async fn round_trip<T, E: Into<anyhow::Error>>(
        &self,
        step: impl Future<Output = Result<T, E>>,
    ) -> anyhow::Result<T> {
        let begun = Instant::now();
        let output = timeout(MAX_TIMEOUT, step).await?.map_err(Into::<anyhow::Error>::into)?;
        self.0.send_modify(|estimator| estimator.record(begun.elapsed()));
        Ok(output)
    }

    /// The result of `work`, unless no round trip ends for a whole [`Self::timeout`]. The work then goes on, so that a
    /// late answer raises the timeout.
    pub(crate) async fn unless_silent<T: Send + 'static>(
        &self,
        work: impl Future<Output = T> + Send + 'static,
    ) -> Option<T> {
        let mut samples = self.0.subscribe();
        tokio::select! {
            biased;
            output = tokio::spawn(work) => output.ok(),
            () = async { while timeout(self.timeout(), samples.changed()).await.is_ok() {} } => None,
        }
    }
}

#[cfg(test)]
mod tests {
    use futures::FutureExt;

    use super::*;

    /// Whether a check of four round trips of so many milliseconds ends.
    async fn check(path: &Path, millis: u64) -> bool {
        let steps = path.clone();
        let work = async move {
            for _ in 0..4 {
                steps.round_trip(tokio::time::sleep(Duration::from_millis(millis)).map(anyhow::Ok)).await?;
            }
            anyhow::Ok(())
        };
        matches!(path.unless_silent(work).await, Some(Ok(())))
    }

    #[tokio::test(start_paused = true)]
    async fn a_slow_server_misses_checks_only_until_its_first_answer() {
        for (millis, expected) in [(300, 0), (1000, 1), (3000, 3)] {
            let (path, mut missed) = (Path::default(), 0);
            for millis in [[20; 20], [millis; 20], [20; 20]].concat() {
                missed += u32::from(!check(&path, millis).await);
            }
            assert_eq!(missed, expected, "{millis}");
            let begun = Instant::now();
            assert!(!check(&path, 60_000).await);
            assert_eq!(begun.elapsed(), MIN_TIMEOUT, "a dead one is noticed as soon as before");
        }
    }
}
