//! Keeps an answer that is expensive for the cluster, so that more tabs do not make more requests.

use std::time::Duration;

use bytes::Bytes;
use futures::future::BoxFuture;
use tokio::sync::Mutex;
use tokio::time::Instant;

use crate::reply::Failure;

struct Entry<T> {
    version: u64,
    made: Instant,
    answer: Result<T, Failure>,
}

/// One answer, successful or not.
pub(crate) struct Memo<T = Bytes> {
    max_age: Duration,
    entry: Mutex<Option<Entry<T>>>,
}

impl<T: Clone> Memo<T> {
    pub(crate) fn new(max_age: Duration) -> Self {
        Self { max_age, entry: Mutex::new(None) }
    }

    /// The kept answer if it is young enough and for this `version` of its inputs; else that of `compute`, for which
    /// concurrent callers wait.
    pub(crate) async fn get(
        &self,
        version: u64,
        compute: BoxFuture<'_, Result<T, Failure>>,
    ) -> Result<T, Failure> {
        let mut entry = self.entry.lock().await;
        if let Some(kept) =
            entry.as_ref().filter(|kept| kept.version == version && kept.made.elapsed() < self.max_age)
        {
            return kept.answer.clone();
        }
        let answer = compute.await;
        *entry = Some(Entry { version, made: Instant::now(), answer: answer.clone() });
        answer
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn an_answer_is_kept_until_it_is_old_or_its_inputs_change() {
        let memo: Memo = Memo::new(Duration::from_secs(10));
        let ask =
            |version, fresh: &'static str| memo.get(version, Box::pin(async move { Ok(Bytes::from(fresh)) }));
        assert_eq!(ask(1, "a").await.unwrap(), "a");
        assert_eq!(ask(1, "b").await.unwrap(), "a");
        assert_eq!(ask(2, "c").await.unwrap(), "c");
        tokio::time::advance(Duration::from_secs(10)).await;
        assert_eq!(ask(2, "d").await.unwrap(), "d");
    }
}
