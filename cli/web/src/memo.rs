//! Keeps an answer that is expensive for the cluster, so that more tabs do not make more requests. It is renewed in the
//! background: a browser has few connections to one host, and a slow answer must not hold one of them.

use std::time::Duration;

use futures::future::BoxFuture;
use tokio::sync::watch;
use tokio::time::{Instant, timeout};

use crate::reply::Failure;

/// An answer that has been due for longer than this is not shown while the next one is computed.
const GRACE: Duration = Duration::from_secs(20);
/// How long a request waits for the first answer.
const PATIENCE: Duration = Duration::from_millis(500);

/// The work that makes an answer.
pub(crate) type Computation<T> = BoxFuture<'static, Result<T, Failure>>;

struct Entry<T> {
    version: u64,
    due: Instant,
    answer: Result<T, Failure>,
}

struct State<T> {
    entry: Option<Entry<T>>,
    is_computing: bool,
}

/// One answer, successful or not.
pub(crate) struct Memo<T> {
    max_age: Duration,
    /// A successful answer is also kept for this many times as long as it took.
    rest: u32,
    state: watch::Sender<State<T>>,
}

impl<T: Clone + Send + Sync + 'static> Memo<T> {
    pub(crate) fn new(max_age: Duration) -> Self {
        Self { max_age, rest: 0, state: watch::Sender::new(State { entry: None, is_computing: false }) }
    }

    /// The same, but computing for at most a twentieth of the time.
    pub(crate) fn sparing(self) -> Self {
        Self { rest: 20, ..self }
    }

    /// The kept answer, or [`Failure::pending`]. If the answer is due, or was made for another `version` of its inputs,
    /// `compute` is started. It gets the kept answer if that is of this version.
    pub(crate) fn peek(
        &self,
        version: u64,
        compute: impl FnOnce(Option<&T>) -> Computation<T>,
    ) -> Result<T, Failure> {
        let mut answer = None;
        self.state.send_if_modified(|state| {
            let now = Instant::now();
            let current = |kept: &&Entry<T>| kept.version == version;
            if !state.is_computing && state.entry.as_ref().filter(current).is_none_or(|kept| kept.due <= now)
            {
                state.entry.take_if(|kept| kept.due + GRACE <= now);
                state.is_computing = true;
                let earlier = state.entry.as_ref().filter(current).and_then(|kept| kept.answer.as_ref().ok());
                self.start(version, compute(earlier));
            }
            answer = state.entry.as_ref().map(|kept| kept.answer.clone());
            false
        });
        answer.unwrap_or_else(|| Err(Failure::pending()))
    }

    /// Like [`Self::peek`], but waits a moment for the first answer.
    pub(crate) async fn get(
        &self,
        version: u64,
        compute: impl FnOnce(Option<&T>) -> Computation<T>,
    ) -> Result<T, Failure> {
        drop(self.peek(version, compute));
        let mut changes = self.state.subscribe();
        let state = timeout(PATIENCE, changes.wait_for(|state| state.entry.is_some())).await;
        let answer = state.ok().and_then(|state| Some(state.ok()?.entry.as_ref()?.answer.clone()));
        answer.unwrap_or_else(|| Err(Failure::pending()))
    }

    fn start(&self, version: u64, computation: Computation<T>) {
        let (state, max_age, rest, started) = (self.state.clone(), self.max_age, self.rest, Instant::now());
        tokio::spawn(async move {
            // In a task of its own, so that a panic becomes an answer too.
            let answer = tokio::spawn(computation).await.map_err(Failure::unavailable).flatten();
            let pause = if answer.is_ok() { max_age.max(started.elapsed() * rest) } else { max_age };
            let entry = Some(Entry { version, due: Instant::now() + pause, answer });
            state.send_replace(State { entry, is_computing: false });
        });
    }
}

#[cfg(test)]
mod tests {
    use tokio::time::sleep;

    use super::*;

    const MAX_AGE: Duration = Duration::from_secs(10);
    const WORK: Duration = Duration::from_secs(2);

    /// The answer is `fresh`, after the earlier one that the computation was given.
    async fn ask(memo: &Memo<String>, version: u64, fresh: &str) -> Option<String> {
        let compute = |earlier: Option<&String>| -> Computation<String> {
            let answer = earlier.cloned().unwrap_or_default() + fresh;
            Box::pin(async move {
                sleep(WORK).await;
                Ok(answer)
            })
        };
        let answer = memo.get(version, compute).await.ok();
        sleep(WORK * 2).await;
        answer
    }

    #[tokio::test(start_paused = true)]
    async fn an_answer_is_renewed_in_the_background_and_never_shown_when_it_is_far_too_old() {
        let memo = Memo::new(MAX_AGE);
        assert_eq!(ask(&memo, 1, "a").await, None);
        assert_eq!(ask(&memo, 1, "unused").await.unwrap(), "a");
        assert_eq!(ask(&memo, 2, "b").await.unwrap(), "a");
        sleep(MAX_AGE).await;
        assert_eq!(ask(&memo, 2, "c").await.unwrap(), "b");
        assert_eq!(ask(&memo, 2, "unused").await.unwrap(), "bc");
        sleep(MAX_AGE + GRACE).await;
        assert_eq!(ask(&memo, 2, "d").await, None);
    }

    #[tokio::test(start_paused = true)]
    async fn slow_work_is_repeated_less_often() {
        let memo = Memo::new(MAX_AGE).sparing();
        ask(&memo, 1, "a").await;
        sleep(MAX_AGE).await;
        ask(&memo, 1, "unused").await;
        assert_eq!(ask(&memo, 1, "unused").await.unwrap(), "a");
    }
}
