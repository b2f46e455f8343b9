//! Repeats a request for a join or a snapshot while the cluster refuses it for a reason that may pass. It never waits silently.

use std::time::Duration;

use tokio::time::{Instant, sleep};

const PAUSE: Duration = Duration::from_secs(1);
/// How often an unchanged reason is reported again.
const REMINDER: Duration = Duration::from_secs(30);

/// How long an answer with this status code is waited out.
fn timeout(code: u16) -> Duration {
    match code {
        // The Lease of a dead server with this name may not have expired yet.
        409 => Duration::from_secs(60),
        // The cluster has no leader or no quorum, is overloaded, or waits for its clock to be set.
        429 | 503 | 504 => Duration::from_secs(300),
        _ => Duration::ZERO,
    }
}

/// Calls `send` until its answer is final or has lasted too long, and passes the reasons for waiting to `report`.
pub(crate) async fn until_final<T, F: Future<Output = kube::Result<T>>>(
    mut send: impl FnMut() -> F,
    mut report: impl FnMut(&str),
) -> kube::Result<T> {
    let begun = Instant::now();
    let mut reported: Option<(String, Instant)> = None;
    loop {
        let why = match send().await {
            Err(kube::Error::Api(status)) if begun.elapsed() < timeout(status.code) => status.message.clone(),
            answer => return answer,
        };
        if reported.as_ref().is_none_or(|(last, at)| *last != why || at.elapsed() >= REMINDER) {
            report(&why);
            reported = Some((why, Instant::now()));
        }
        sleep(PAUSE).await;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Whether the join succeeds and what it reports, if the server refuses so many times with each code and reason.
    async fn join(refusals: &[(usize, u16, &str)]) -> (bool, Vec<String>) {
        let mut answers = refusals.iter().flat_map(|&(times, code, message)| {
            let status = kube::core::Status { code, message: message.to_owned(), ..Default::default() };
            std::iter::repeat_n(status, times).map(|status| Err(kube::Error::Api(status.into())))
        });
        let mut reports = Vec::new();
        let send = || std::future::ready(answers.next().unwrap_or_else(|| Ok(String::new())));
        let answer = until_final(send, |why| reports.push(why.to_owned())).await;
        (answer.is_ok(), reports)
    }

    #[tokio::test(start_paused = true)]
    async fn each_reason_for_waiting_is_reported_and_the_wait_ends() {
        let (joined, reports) = join(&[(40, 503, "no quorum"), (2, 409, "the name is in use")]).await;
        assert!(joined);
        assert_eq!(reports, ["no quorum", "no quorum", "the name is in use"]);
        assert!(!join(&[(400, 503, "no quorum")]).await.0);
        assert_eq!(join(&[(1, 401, "a wrong token")]).await, (false, Vec::new()));
    }
}
