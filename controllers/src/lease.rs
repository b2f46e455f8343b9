//! Leader election among the replicas of the controllers: only the holder of a Lease writes anything.
//!
//! As in client-go, times written by other machines are never compared with the local clock: a Lease has expired when
//! it did not change for its duration, measured by the local monotonic clock.
//!
//! A holder's identity names the controllers that it runs. Those inside an API server run the others (`built_in`), and
//! a candidate that takes the Lease gives them [`HANDOVER`] to stop.

mod built_in;
mod record;
mod vacancy;

use std::future::Future;
use std::time::Duration;

use k8s_openapi::api::coordination::v1::Lease;
use kube::api::PostParams;
use kube::{Api, Client};
use litek8s_daemon::serve::Readiness;
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;

use crate::kind::Kinds;
pub(crate) use built_in::{Share, follow};
use record::{Seen, Step};
pub(crate) use vacancy::await_vacant;

/// The name of the Lease.
const NAME: &str = "netwrangler-controllers";
/// How long the Lease is valid after its last renewal.
const DURATION: Duration = Duration::from_secs(15);
/// The holder stops its work when it could not renew for this long: well before another replica may take over.
const DEADLINE: Duration = Duration::from_secs(10);
/// Interval between two attempts to take or renew the Lease.
const PERIOD: Duration = Duration::from_secs(2);
/// Timeout of one attempt: a dead connection may not report an error.
const PATIENCE: Duration = Duration::from_secs(5);
/// How long a candidate waits after it took a Lease that the built-in controllers watch. It counts as part of the attempt.
const HANDOVER: Duration = Duration::from_secs(2);

/// The namespace of the Lease: `given`, unless the cluster has built-in controllers and this client may see that. With
/// a Lease elsewhere, both would work at once.
pub(crate) async fn namespace<'a>(client: &Client, given: &'a str, readiness: &Readiness) -> &'a str {
    if given == built_in::NAMESPACE {
        return given;
    }
    let api = Api::<Lease>::namespaced(client.clone(), built_in::NAMESPACE);
    loop {
        let error = match tokio::time::timeout(PATIENCE, api.get_opt(NAME)).await {
            Ok(Ok(Some(lease))) if record::is_shared(&lease) => {
                tracing::info!(
                    given,
                    "the API servers run controllers too; using their Lease in kube-system"
                );
                return built_in::NAMESPACE;
            }
            Ok(Ok(_)) => return given,
            Ok(Err(kube::Error::Api(status))) if status.is_forbidden() => return given,
            Ok(Err(error)) => error.to_string(),
            Err(_) => format!("the API did not answer in {} s", PATIENCE.as_secs()),
        };
        tracing::warn!(error, "failed to read the Lease, retrying");
        readiness.unready(&format!("the Lease: {error}"));
        tokio::time::sleep(PERIOD).await;
    }
}

/// One replica's part in the election.
pub(crate) struct Election {
    api: Api<Lease>,
    identity: String,
    /// Ready while the Lease can be read and written, whoever holds it.
    readiness: Readiness,
}

impl Election {
    pub(crate) fn new(client: Client, namespace: &str, kinds: &Kinds, readiness: Readiness) -> Self {
        let host = std::fs::read_to_string("/proc/sys/kernel/hostname").unwrap_or_default();
        let start = jiff::Timestamp::now().as_nanosecond();
        let identity = record::identity(&format!("{}_{}_{start:x}", host.trim(), std::process::id()), kinds);
        Self { api: Api::namespaced(client, namespace), identity, readiness }
    }

    /// Runs `work` whenever this process holds the Lease. When the Lease is lost, the token passed to `work` is
    /// cancelled, and `work` is awaited before the next attempt.
    pub(crate) async fn lead<F, W>(&self, shutdown: CancellationToken, work: F) -> anyhow::Result<()>
    where
        F: Fn(CancellationToken) -> W,
        W: Future<Output = anyhow::Result<()>>,
    {
        let mut seen = Seen::default();
        // An attempt is completed even after `shutdown`, so that what it took is released.
        while !shutdown.is_cancelled() {
            match self.attempt(&mut seen).await {
                Ok(true) => {
                    tracing::info!(identity = self.identity, "holds the Lease");
                    self.term(&mut seen, &shutdown, &work).await?;
                }
                Ok(false) => {}
                Err(error) => tracing::warn!(%error, "the Lease could not be read or written"),
            }
            tokio::select! {
                () = shutdown.cancelled() => {}
                () = tokio::time::sleep(PERIOD) => {}
            }
        }
        Ok(())
    }

    async fn term<F, W>(&self, seen: &mut Seen, shutdown: &CancellationToken, work: &F) -> anyhow::Result<()>
    where
        F: Fn(CancellationToken) -> W,
        W: Future<Output = anyhow::Result<()>>,
    {
        let over = shutdown.child_token();
        let working = work(over.clone());
        tokio::pin!(working);
        tokio::select! {
            result = &mut working => {
                self.release().await;
                return result;
            }
            () = self.renew(seen, &over) => over.cancel(),
        }
        let result = working.await;
        self.release().await;
        result
    }

    /// Renews the Lease until it is lost, could not be renewed within [`DEADLINE`], or `over` is cancelled.
    async fn renew(&self, seen: &mut Seen, over: &CancellationToken) {
        let mut renewed = Instant::now();
        loop {
            tokio::select! {
                () = over.cancelled() => return,
                () = tokio::time::sleep(PERIOD) => {}
            }
            let started = Instant::now();
            match tokio::time::timeout(DEADLINE.saturating_sub(renewed.elapsed()), self.attempt(seen)).await {
                Ok(Ok(true)) => renewed = started,
                Ok(Ok(false)) => {
                    tracing::warn!("another controller took the Lease");
                    return;
                }
                Ok(Err(error)) => tracing::warn!(%error, "the Lease could not be renewed"),
                Err(_) => tracing::warn!("the Lease could not be renewed in time"),
            }
            if renewed.elapsed() >= DEADLINE {
                tracing::error!("stops working, the Lease was not renewed for {} s", DEADLINE.as_secs());
                return;
            }
        }
    }

    /// Tries to take or renew the Lease. Returns whether this process holds it now.
    async fn attempt(&self, seen: &mut Seen) -> anyhow::Result<bool> {
        let result = match tokio::time::timeout(PATIENCE, self.attempt_once(seen)).await {
            Ok(result) => result.map_err(anyhow::Error::from),
            Err(_) => Err(anyhow::anyhow!("the API did not answer in {} s", PATIENCE.as_secs())),
        };
        match &result {
            Ok(_) => self.readiness.ready(),
            Err(error) => self.readiness.unready(&format!("the Lease: {error}")),
        }
        result
    }

    async fn attempt_once(&self, seen: &mut Seen) -> Result<bool, kube::Error> {
        let Some(lease) = self.api.get_opt(NAME).await? else {
            let lease = record::first(NAME, &self.identity, DURATION, jiff::Timestamp::now());
            return taken(self.api.create(&PostParams::default(), &lease).await);
        };
        match seen.step(&lease, &self.identity, Instant::now().into_std(), DURATION) {
            Step::Wait => Ok(false),
            Step::Write => {
                let next = record::next(&lease, &self.identity, DURATION, jiff::Timestamp::now());
                let holds = taken(self.api.replace(NAME, &PostParams::default(), &next).await)?;
                if holds && record::needs_handover(&lease, &self.identity) {
                    tokio::time::sleep(HANDOVER).await;
                }
                Ok(holds)
            }
        }
    }

    /// Releases the Lease, so that another replica need not wait for it to expire.
    async fn release(&self) {
        if tokio::time::timeout(PATIENCE, self.release_once()).await.is_err() {
            tracing::warn!("the Lease was not released: the API did not answer in {} s", PATIENCE.as_secs());
        }
    }

    async fn release_once(&self) {
        let Ok(Some(lease)) = self.api.get_opt(NAME).await else { return };
        if record::holder(&lease) == Some(&self.identity) {
            let released = record::next(&lease, "", DURATION, jiff::Timestamp::now());
            if let Err(error) = self.api.replace(NAME, &PostParams::default(), &released).await {
                tracing::warn!(%error, "the Lease was not released");
            }
        }
    }
}

/// Interprets a write of the Lease: a conflict means that another replica wrote first.
fn taken(result: Result<Lease, kube::Error>) -> Result<bool, kube::Error> {
    match result {
        Ok(_) => Ok(true),
        Err(kube::Error::Api(status)) if status.is_conflict() || status.is_already_exists() => Ok(false),
        Err(error) => Err(error),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn an_api_that_never_answers_is_not_waited_for() {
        let silent = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
        let url = format!("http://{}", silent.local_addr().unwrap()).parse().unwrap();
        let client = Client::try_from(kube::Config::new(url)).unwrap();
        let readiness = Readiness::new("not yet");
        let election = Election::new(client, "kube-system", &Kinds::new(), readiness);
        let (mut seen, started) = (Seen::default(), Instant::now());
        let (attempt, ()) = tokio::join!(election.attempt(&mut seen), election.release());
        assert_eq!(attempt.unwrap_err().to_string(), "the API did not answer in 5 s");
        assert!(started.elapsed() < 3 * PATIENCE);
    }
}
