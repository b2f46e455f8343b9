//! Decides from readiness probes whether the server in use is lost, and tells a slow server from a dead one.
//!
//! A switch makes every watch list again. With fixed time limits, an overloaded machine would therefore switch without
//! end. So a probe that is late is not cancelled: its answer counts, and raises the limits for a while.

use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use tokio::time::Instant;

use crate::servers::Doubt;

/// How long a probe is waited for at most.
pub(crate) const LATEST: Duration = Duration::from_secs(4);
/// How long a slow answer raises the time limits.
const REMEMBERED: Duration = Duration::from_secs(15);

/// How long the recent answers of all servers took, and when they came; clones share them.
#[derive(Debug, Clone, Default)]
pub(crate) struct Latency(Arc<Mutex<Vec<(Duration, Instant)>>>);

impl Latency {
    fn recent(&self) -> MutexGuard<'_, Vec<(Duration, Instant)>> {
        let mut answers = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        answers.retain(|(_, at)| at.elapsed() < REMEMBERED);
        answers
    }

    /// The time limit `usual`, or twice the time of the slowest recent answer if that is more.
    pub(crate) fn limit(&self, usual: Duration) -> Duration {
        let slowest = self.recent().iter().map(|(took, _)| *took).max().unwrap_or_default();
        (2 * slowest).min(LATEST).max(usual)
    }
}

/// The result of one probe.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Verdict {
    Ready,
    /// There was no answer in time, which is not enough to leave the server.
    Missed,
    Lost,
}

/// The probes of one server.
pub(crate) struct Probes {
    latency: Latency,
    doubt: Doubt,
    /// Whether any probe was answered since the last verdict.
    answered: Arc<AtomicBool>,
}

impl Probes {
    pub(crate) fn new(latency: Latency) -> Self {
        Self { latency, doubt: Doubt::default(), answered: Arc::default() }
    }

    /// Runs `probe`, which ends within [`LATEST`] and says whether the server is ready. `connected` says that it needs no
    /// new connection.
    pub(crate) async fn send(
        &mut self,
        connected: bool,
        probe: impl Future<Output = bool> + Send + 'static,
    ) -> Verdict {
        let begun = Instant::now();
        let limit = self.latency.limit(self.doubt.patience(connected, begun.into_std()));
        let (latency, answered) = (self.latency.clone(), self.answered.clone());
        let task = tokio::spawn(async move {
            let ready = probe.await;
            if ready {
                latency.recent().push((begun.elapsed(), Instant::now()));
                answered.store(true, Ordering::Relaxed);
            }
            ready
        });
        let in_time = matches!(tokio::time::timeout(limit, task).await, Ok(Ok(true)));
        let answered = self.answered.swap(false, Ordering::Relaxed);
        match (self.doubt.lost(answered, begun.into_std(), Instant::now().into_std()), in_time) {
            (true, _) => Verdict::Lost,
            (false, true) => Verdict::Ready,
            (false, false) => Verdict::Missed,
        }
    }

    /// Whether a late answer has come since the last verdict.
    pub(crate) fn is_answered(&self) -> bool {
        self.answered.load(Ordering::Relaxed)
    }
}

#[cfg(test)]
mod tests {
    use tokio::time::sleep;

    use super::*;
    use crate::servers::{LOST, PROBE};

    async fn answer(after: Duration, ready: bool) -> bool {
        sleep(after).await;
        ready
    }

    /// The time until a server that answers nothing is lost.
    async fn time_to_lose(probes: &mut Probes) -> Duration {
        let begun = Instant::now();
        for connected in [true, false] {
            if probes.send(connected, answer(LATEST, false)).await == Verdict::Lost {
                return begun.elapsed();
            }
        }
        Duration::MAX
    }

    #[tokio::test(start_paused = true)]
    async fn slow_servers_are_left_once_at_most() {
        let (latency, slow) = (Latency::default(), Duration::from_millis(1500));
        let mut first = Probes::new(latency.clone());
        assert_eq!(first.send(false, answer(slow, true)).await, Verdict::Lost);
        assert!(!first.is_answered());
        sleep(slow).await;
        assert!(first.is_answered(), "before the others, which are as slow");

        let mut next = Probes::new(latency);
        for _ in 0..100 {
            assert_eq!(next.send(true, answer(slow, true)).await, Verdict::Ready);
            sleep(PROBE).await;
        }
    }

    #[tokio::test(start_paused = true)]
    async fn a_dead_server_is_lost_later_only_after_slow_answers() {
        let mut probes = Probes::new(Latency::default());
        assert_eq!(time_to_lose(&mut probes).await, LOST);
        probes.send(true, answer(Duration::from_secs(3), true)).await;
        sleep(LATEST).await;
        assert_eq!(probes.send(true, answer(Duration::ZERO, true)).await, Verdict::Ready);
        assert_eq!(time_to_lose(&mut probes).await, LATEST);
        sleep(REMEMBERED).await;
        assert_eq!(probes.send(true, answer(Duration::ZERO, true)).await, Verdict::Ready);
        assert_eq!(time_to_lose(&mut probes).await, LOST);
    }
}
