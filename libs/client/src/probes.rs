//! Decides from readiness probes whether the server in use is lost, and tells a slow server from a dead one.
//!
//! A switch makes every watch list again. With fixed time limits, an overloaded machine would therefore switch without
//! end. So a probe that is late is not cancelled: its answer counts, and raises the limits for a while.

use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use litek8s_reconcile::rtt::RttEstimator;
use tokio::time::Instant;

use crate::servers::Doubt;

/// How long one round trip is waited for at most.
pub(crate) const MAX_ROUND_TRIP: Duration = Duration::from_secs(4);
/// The round trips of a request on a new connection: TCP, TLS and HTTP.
const FIRST_ROUND_TRIPS: u32 = 3;
/// How long a probe is waited for at most.
pub(crate) const LATEST: Duration = MAX_ROUND_TRIP.saturating_mul(FIRST_ROUND_TRIPS);

/// How long the answers of the servers in use took; clones share it.
#[derive(Debug, Clone, Default)]
pub(crate) struct Latency(Arc<Mutex<RttEstimator>>);

impl Latency {
    fn estimator(&self) -> MutexGuard<'_, RttEstimator> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// The time limit for a request, at least `usual`. `connected` says that it needs no new connection.
    pub(crate) fn limit(&self, connected: bool, usual: Duration) -> Duration {
        let round_trips = if connected { 1 } else { FIRST_ROUND_TRIPS };
        usual.max(self.estimator().timeout(Duration::ZERO, MAX_ROUND_TRIP) * round_trips)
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
        let limit = self.latency.limit(connected, self.doubt.patience(connected, begun.into_std()));
        let (latency, answered) = (self.latency.clone(), self.answered.clone());
        let task = tokio::spawn(async move {
            let ready = probe.await;
            if ready {
                latency.estimator().record(begun.elapsed());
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
    async fn probes_return_to_one_connection_when_the_round_trip_grows_to_three_seconds() {
        let (mut probes, mut connected, mut connections) = (Probes::new(Latency::default()), false, 0);
        for millis in [[20; 50], [3000; 50]].concat() {
            connections += u32::from(!connected);
            let took = Duration::from_millis(millis) * if connected { 1 } else { FIRST_ROUND_TRIPS };
            connected = probes.send(connected, answer(took, true)).await == Verdict::Ready;
        }
        assert!(connected && connections <= 8, "{connections}");
    }

    #[tokio::test(start_paused = true)]
    async fn a_dead_server_is_lost_later_only_after_slow_answers() {
        let mut probes = Probes::new(Latency::default());
        assert_eq!(time_to_lose(&mut probes).await, LOST);
        probes.send(true, answer(Duration::from_secs(3), true)).await;
        sleep(LATEST).await;
        assert_eq!(probes.send(true, answer(Duration::ZERO, true)).await, Verdict::Ready);
        assert_eq!(time_to_lose(&mut probes).await, MAX_ROUND_TRIP);
        for _ in 0..50 {
            assert_eq!(probes.send(true, answer(Duration::ZERO, true)).await, Verdict::Ready);
        }
        assert_eq!(time_to_lose(&mut probes).await, LOST);
    }
}
