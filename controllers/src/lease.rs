//! Leader election among the replicas of the controllers: only the holder of a Lease writes anything.
//!
//! As in client-go, times written by other machines are never compared with the local clock: a Lease has expired when
//! it did not change for its duration, measured by the local monotonic clock.
//!
//! A holder writes only within [`TENURE`] of its last renewal. So when the agents show that its node is lost, a
//! candidate may take the Lease after [`TAKEOVER`], and a holder that lives after all has stopped writing by then.
//! A holder whose renewals are too slow for that does not name its node, and writes until the [`DEADLINE`].
//!
//! A holder's identity names its node and the controllers that it runs. Those inside an API server run the others
//! (`built_in`), and a candidate that takes the Lease gives them [`HANDOVER`] to stop.

mod built_in;
mod heartbeats;
pub(crate) mod record;
mod standby;
mod vacancy;

use std::future::Future;
use std::time::Duration;

use k8s_openapi::api::coordination::v1::Lease;
use kube::api::PostParams;
use kube::{Api, Client};
use litek8s_daemon::serve::Readiness;
use litek8s_reconcile::rtt::RttEstimator;
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;

use crate::kind::Kinds;
use crate::writes::Tenure;
pub(crate) use built_in::{Share, follow};
pub(crate) use heartbeats::receive_heartbeats;
use record::{Seen, Step};

pub use record::is_shared;
pub(crate) use standby::Standby;
pub(crate) use vacancy::await_vacant;

/// The name of the Lease.
pub const NAME: &str = "netwrangler-controllers";
/// How long the Lease is valid after its last renewal.
const DURATION: Duration = Duration::from_secs(15);
/// The holder stops its work when it could not renew for this long: well before another replica may take over.
const DEADLINE: Duration = Duration::from_secs(10);
/// How long the holder may write after it sent a renewal that succeeded. Later writes wait for the next one.
const TENURE: Duration = Duration::from_millis(2500);
/// How long the Lease of a holder on a lost node has to be unchanged. Beyond [`TENURE`], it allows for a write in flight.
const TAKEOVER: Duration = Duration::from_secs(3);
/// Interval between two renewals.
const RENEWAL: Duration = Duration::from_secs(1);
/// The longest interval between two attempts to take the Lease.
const PERIOD: Duration = Duration::from_secs(2);
/// Timeout of one attempt on a fast path: a dead connection may not report an error.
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
        tracing::warn!(error, retry = true, "failed to read the Lease, retrying");
        readiness.unready(&format!("the Lease: {error}"));
        tokio::time::sleep(PERIOD).await;
    }
}

/// The identity of this process, which runs these controllers on `node`.
pub(crate) fn identity(node: Option<&str>, kinds: &Kinds) -> String {
    let host = std::fs::read_to_string("/proc/sys/kernel/hostname").unwrap_or_default();
    let start = jiff::Timestamp::now().as_nanosecond();
    let process = format!("{}_{}_{start:x}", host.trim(), std::process::id());
    record::identity(&record::located(&process, node), kinds)
}

/// What one attempt leaves to the next.
#[derive(Debug)]
struct Progress {
    seen: Seen,
    /// The Lease as this process has just written it. A renewal needs no read then.
    written: Option<Lease>,
    /// When the last successful write was sent.
    renewed: Instant,
    /// How long the requests for the Lease take.
    latency: RttEstimator,
}

impl Progress {
    fn new() -> Self {
        Self {
            seen: Seen::new(TAKEOVER),
            written: None,
            renewed: Instant::now(),
            latency: RttEstimator::default(),
        }
    }
}

/// One replica's part in the election.
pub(crate) struct Election {
    api: Api<Lease>,
    identity: String,
    tenure: Tenure,
    /// Ready while the Lease can be read and written, whoever holds it.
    readiness: Readiness,
}

impl Election {
    /// The writes of `client` must not depend on `tenure`, which the election extends.
    pub(crate) fn new(
        client: Client,
        namespace: &str,
        identity: String,
        tenure: Tenure,
        readiness: Readiness,
    ) -> Self {
        Self { api: Api::namespaced(client, namespace), identity, tenure, readiness }
    }

    /// Runs `work` whenever this process holds the Lease. When the Lease is lost, the token passed to `work` is
    /// cancelled, and `work` is awaited before the next attempt.
    pub(crate) async fn lead<F, W>(
        &self,
        standby: &Standby,
        shutdown: CancellationToken,
        work: F,
    ) -> anyhow::Result<()>
    where
        F: Fn(CancellationToken) -> W,
        W: Future<Output = anyhow::Result<()>>,
    {
        let (mut progress, mut is_waiting) = (Progress::new(), false);
        // An attempt is completed even after `shutdown`, so that what it took is released.
        while !shutdown.is_cancelled() {
            match self.attempt(&mut progress, Some(standby)).await {
                Ok(true) => {
                    tracing::info!(identity = self.identity, "holds the Lease");
                    self.term(&mut progress, &shutdown, &work).await?;
                    (progress, is_waiting) = (Progress::new(), false);
                }
                Ok(false) if is_waiting => {}
                Ok(false) => {
                    tracing::info!("another replica holds the controllers' Lease; waiting for it");
                    is_waiting = true;
                }
                Err(error) => {
                    tracing::warn!(
                        %error,
                        retry = true,
                        "failed to read or write the controllers' Lease, retrying"
                    )
                }
            }
            shutdown.run_until_cancelled(standby.changed(&progress.seen)).await;
        }
        Ok(())
    }

    async fn term<F, W>(
        &self,
        progress: &mut Progress,
        shutdown: &CancellationToken,
        work: &F,
    ) -> anyhow::Result<()>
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
            () = self.renew(progress, &over) => over.cancel(),
        }
        let result = working.await;
        self.release().await;
        result
    }

    /// Renews the Lease until it is lost, could not be renewed within [`DEADLINE`], or `over` is cancelled.
    async fn renew(&self, progress: &mut Progress, over: &CancellationToken) {
        let mut started = progress.renewed;
        while over.run_until_cancelled(tokio::time::sleep_until(started + RENEWAL)).await.is_some() {
            started = Instant::now();
            let deadline = progress.renewed + DEADLINE;
            match tokio::time::timeout_at(deadline, self.attempt(progress, None)).await {
                Ok(Ok(true)) => {}
                Ok(Ok(false)) => {
                    tracing::warn!(
                        "another replica took the controllers' Lease; this replica is now on standby"
                    );
                    return;
                }
                Ok(Err(error)) => tracing::warn!(
                    %error,
                    retry = true,
                    "failed to renew the controllers' Lease, retrying"
                ),
                Err(_) => {
                    tracing::warn!(retry = true, "failed to renew the controllers' Lease in time, retrying")
                }
            }
            if progress.renewed.elapsed() >= DEADLINE {
                tracing::error!(
                    "failed to renew the controllers' Lease for {} s, standing by",
                    DEADLINE.as_secs()
                );
                return;
            }
        }
    }

    /// Tries to take or renew the Lease. Returns whether this process holds it now.
    async fn attempt(&self, progress: &mut Progress, standby: Option<&Standby>) -> anyhow::Result<bool> {
        // A read, a write, and the handover.
        let limit = PATIENCE.max(progress.latency.timeout(Duration::ZERO, PATIENCE) * 2 + HANDOVER);
        let result = match tokio::time::timeout(limit, self.attempt_once(progress, standby)).await {
            Ok(result) => result.map_err(anyhow::Error::from),
            Err(_) => Err(anyhow::anyhow!("the API did not answer in {} s", limit.as_secs())),
        };
        match &result {
            Ok(_) => self.readiness.ready(),
            Err(error) => self.readiness.unready(&format!("the Lease: {error}")),
        }
        result
    }

    async fn attempt_once(
        &self,
        progress: &mut Progress,
        standby: Option<&Standby>,
    ) -> Result<bool, kube::Error> {
        if let Some(written) = progress.written.take()
            && self.write(progress, Some(&written)).await?
        {
            return Ok(true);
        }
        let sent = Instant::now();
        let lease = self.api.get_opt(NAME).await?;
        progress.latency.record(sent.elapsed());
        let Some(lease) = lease else { return self.write(progress, None).await };
        let is_lost = |node: &str| standby.is_some_and(|standby| standby.is_lost(node));
        if progress.seen.step(&lease, &self.identity, Instant::now().into_std(), DURATION, is_lost)
            == Step::Wait
        {
            return Ok(false);
        }
        let holds = self.write(progress, Some(&lease)).await?;
        if holds && record::needs_handover(&lease, &self.identity) {
            tokio::time::sleep(HANDOVER).await;
        }
        Ok(holds)
    }

    /// Writes the Lease as ours, unless it has changed since `before`.
    async fn write(&self, progress: &mut Progress, before: Option<&Lease>) -> Result<bool, kube::Error> {
        let (sent, now, parameters) = (Instant::now(), jiff::Timestamp::now(), PostParams::default());
        let (identity, tenure) = if progress.latency.smoothed() > Some(RENEWAL) {
            (record::unlocated(&self.identity), DEADLINE)
        } else {
            // Candidates may act on this write even if its answer is lost.
            self.tenure.set_end(self.tenure.end().min(sent + TENURE));
            (self.identity.clone(), TENURE)
        };
        let result = match before {
            Some(before) => {
                self.api.replace(NAME, &parameters, &record::next(before, &identity, DURATION, now)).await
            }
            None => self.api.create(&parameters, &record::first(NAME, &identity, DURATION, now)).await,
        };
        progress.written = taken(result)?;
        progress.latency.record(sent.elapsed());
        if progress.written.is_some() {
            progress.renewed = sent;
            self.tenure.set_end(sent + tenure);
        }
        Ok(progress.written.is_some())
    }

    /// Releases the Lease, so that another replica need not wait for it to expire.
    async fn release(&self) {
        self.tenure.set_end(Instant::now());
        if tokio::time::timeout(PATIENCE, self.release_once()).await.is_err() {
            tracing::warn!(
                "failed to release the controllers' Lease in {} s; it will expire",
                PATIENCE.as_secs()
            );
        }
    }

    async fn release_once(&self) {
        let Ok(Some(lease)) = self.api.get_opt(NAME).await else { return };
        if record::is_held_by(&lease, &self.identity) {
            let released = record::next(&lease, "", DURATION, jiff::Timestamp::now());
            if let Err(error) = self.api.replace(NAME, &PostParams::default(), &released).await {
                tracing::warn!(%error, "failed to release the controllers' Lease; it will expire");
            }
        }
    }
}

/// Interprets a write of the Lease: `None` if another process changed or deleted it first.
fn taken(result: Result<Lease, kube::Error>) -> Result<Option<Lease>, kube::Error> {
    match result {
        Ok(lease) => Ok(Some(lease)),
        Err(kube::Error::Api(status)) if status.is_conflict() || status.is_already_exists() => Ok(None),
        // A 404 for another object means that the namespace is missing.
        Err(kube::Error::Api(status)) if status.is_not_found() && status.message.contains(NAME) => Ok(None),
        Err(error) => Err(error),
    }
}

#[cfg(test)]
mod tests {
    use std::sync::{Arc, Mutex};

    use kube::client::Body;

    use super::*;

    #[tokio::test(start_paused = true)]
    async fn a_holder_on_a_slow_path_may_always_write_and_is_not_replaced_early() {
        // The stored Lease, and the round trip.
        let state = Arc::new(Mutex::new((Lease::default(), Duration::ZERO)));
        let shared = state.clone();
        let api = tower::service_fn(move |request: http::Request<Body>| {
            let state = shared.clone();
            async move {
                if let Ok(written) = serde_json::from_slice(&request.into_body().collect_bytes().await?) {
                    state.lock().unwrap().0 = written;
                }
                let (lease, round_trip) = state.lock().unwrap().clone();
                tokio::time::sleep(round_trip).await;
                Ok::<_, tower::BoxError>(http::Response::new(Body::from(serde_json::to_vec(&lease)?)))
            }
        });
        let (client, identity) = (Client::new(api, "default"), "me;node=a;runs=vips".to_owned());
        let election = Election::new(client, "default", identity, Tenure::new(), Readiness::new("not yet"));
        let mut progress = Progress::new();
        for (millis, holder) in [(3000, "me;runs=vips"), (20, "me;node=a;runs=vips"), (2000, "me;runs=vips")]
        {
            state.lock().unwrap().1 = Duration::from_millis(millis);
            for _ in 0..15 {
                let _ = election.attempt(&mut progress, None).await;
            }
            let end = election.tenure.end();
            assert!(election.attempt(&mut progress, None).await.unwrap());
            assert!(Instant::now() < end, "the tenure has a gap at {millis} ms");
            assert_eq!(election.tenure.end() <= Instant::now() + TENURE, holder.contains("node="));
            let spec = state.lock().unwrap().0.spec.clone().unwrap();
            assert_eq!((spec.holder_identity.as_deref(), spec.lease_transitions), (Some(holder), Some(0)));
        }
    }

    #[tokio::test]
    async fn an_api_that_never_answers_is_not_waited_for() {
        let silent = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
        let url = format!("http://{}", silent.local_addr().unwrap()).parse().unwrap();
        let client = Client::try_from(kube::Config::new(url)).unwrap();
        let readiness = Readiness::new("not yet");
        let election = Election::new(client, "kube-system", "me".to_owned(), Tenure::new(), readiness);
        let (mut progress, started) = (Progress::new(), Instant::now());
        let (attempt, ()) = tokio::join!(election.attempt(&mut progress, None), election.release());
        assert_eq!(attempt.unwrap_err().to_string(), "the API did not answer in 5 s");
        assert!(started.elapsed() < 3 * PATIENCE);
    }
}
