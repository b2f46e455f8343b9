//! A clock that stands still while this process does. A server measures the silence of others by it, so that it does not
//! take its own stall for their failure.

use std::sync::{Mutex, PoisonError};
use std::time::Duration;

use tokio::time::{Instant, sleep};

/// The time for which a replica has been running.
pub(crate) struct Uptime {
    tick: Duration,
    /// The last tick, and the uptime then.
    last: Mutex<(Instant, Duration)>,
}

impl Uptime {
    /// A stall counts as two ticks at most.
    pub(crate) fn new(tick: Duration) -> Self {
        Self { tick, last: Mutex::new((Instant::now(), Duration::ZERO)) }
    }

    pub(crate) fn now(&self) -> Duration {
        let (at, uptime) = *self.last.lock().unwrap_or_else(PoisonError::into_inner);
        uptime + at.elapsed().min(self.tick * 2)
    }

    /// Advances the clock; never returns.
    pub(crate) async fn run(&self) {
        loop {
            let now = (Instant::now(), self.now());
            *self.last.lock().unwrap_or_else(PoisonError::into_inner) = now;
            sleep(self.tick).await;
        }
    }
}
