//! The copies that this node fetches from others for `litek8s volume move`. Each request names the step that is wanted, and
//! may be repeated. A copy outlives the command, and waits a while for the next one.

mod worker;

use std::collections::BTreeMap;
use std::net::{Shutdown, TcpStream};
use std::sync::atomic::Ordering;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError, mpsc};
use std::time::Duration;

use litek8s_protocol::local_path::transfer::{Pull, PullStatus, Step};
use litek8s_volume::archive::Counters;
use tokio::sync::watch;
use tokio::time::{Instant, timeout};

use super::store::Store;
use crate::peer::Link;

/// How long a request waits for its step.
const POLL_TIMEOUT: Duration = Duration::from_millis(500);
/// How long a copy that has done its step waits for a request, and its result is kept.
const IDLE_TIMEOUT: Duration = Duration::from_secs(300);

/// By volume.
#[derive(Default)]
pub(crate) struct Pulls(Mutex<BTreeMap<String, Arc<Job>>>);

struct Job {
    state: watch::Sender<State>,
    counters: Counters,
    /// Tells the worker of a request.
    wake: mpsc::SyncSender<()>,
}

#[derive(Default)]
struct State {
    /// The latest.
    request: Pull,
    /// While it is connected.
    socket: Option<TcpStream>,
    is_stopped: bool,
    pass: u64,
    waiting: Option<String>,
    /// The step that the copy is the result of.
    done: Option<Step>,
    ended: Option<Instant>,
    failure: Option<Failure>,
}

#[derive(Debug, thiserror::Error)]
enum Failure {
    #[error("{0:#}")]
    Interrupted(anyhow::Error),
    #[error("{0:#}")]
    Permanent(anyhow::Error),
}

impl Pulls {
    pub(crate) async fn poll(&self, store: Store, request: Pull) -> PullStatus {
        let step = request.step.clone();
        let job = self.job(store, request);
        job.wake.try_send(()).ok();
        let has_news = |state: &State| state.result(&step).is_some() || state.waiting.is_some();
        drop(timeout(POLL_TIMEOUT, job.state.subscribe().wait_for(has_news)).await);
        job.status(&step)
    }

    pub(crate) async fn stop(&self, volume: &str) {
        let Some(job) = self.jobs().get(volume).cloned() else { return };
        job.stop();
        drop(timeout(2 * POLL_TIMEOUT, job.state.subscribe().wait_for(|it| it.ended.is_some())).await);
    }

    fn job(&self, store: Store, request: Pull) -> Arc<Job> {
        let mut jobs = self.jobs();
        jobs.retain(|_, job| job.state.borrow().ended.is_none_or(|ended| ended.elapsed() < IDLE_TIMEOUT));
        if let Some(job) = jobs.get(&request.volume) {
            if job.state.borrow().answers(&request) {
                job.state.send_modify(|state| (state.request, state.waiting) = (request, None));
                return job.clone();
            }
            job.stop();
        }
        let ((wake, requests), volume) = (mpsc::sync_channel(1), request.volume.clone());
        let state = watch::Sender::new(State { request, ..State::default() });
        let job = Arc::new(Job { state, counters: Counters::default(), wake });
        jobs.insert(volume, job.clone());
        tokio::spawn(job.clone().start(store, requests));
        job
    }

    fn jobs(&self) -> MutexGuard<'_, BTreeMap<String, Arc<Job>>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl State {
    /// Whether a request is about this job, and not for a new one.
    fn answers(&self, request: &Pull) -> bool {
        let own = &self.request;
        let is_repeated = match &self.failure {
            Some(_) => own.ticket == request.ticket,
            None => self.done.as_ref() == Some(&request.step),
        };
        (&own.path, &own.source) == (&request.path, &request.source) && (self.ended.is_none() || is_repeated)
    }

    fn result(&self, step: &Step) -> Option<Result<(), String>> {
        let is_done = self.done.as_ref() == Some(step) || (*step == Step::Connect && self.socket.is_some());
        self.failure.as_ref().map(|failure| Err(failure.to_string())).or(is_done.then_some(Ok(())))
    }
}

impl Job {
    async fn start(self: Arc<Self>, store: Store, requests: mpsc::Receiver<()>) {
        let (ticket, job) = (self.state.borrow().request.ticket.clone(), self.clone());
        let started = Link::connect(&ticket).await.and_then(|link| {
            let socket = link.socket()?;
            job.state.send_modify(|state| state.socket = Some(socket));
            // Not a thread of the runtime, for which the agent's exit would wait.
            let thread = std::thread::Builder::new().name("volume-move".to_owned());
            Ok(thread.spawn(move || job.end(worker::run(&job, &store, &link, &requests)))?)
        });
        if let Err(error) = started {
            self.end(Err(Failure::Interrupted(error)));
        }
    }

    fn stop(&self) {
        self.state.send_modify(|state| {
            state.is_stopped = true;
            state.socket.iter().for_each(|socket| drop(socket.shutdown(Shutdown::Both)));
        });
        self.wake.try_send(()).ok();
    }

    /// `result` has the step that has published the copy.
    fn end(&self, result: Result<Step, Failure>) {
        self.state.send_modify(|state| {
            let Pull { volume, path, .. } = &state.request;
            match &result {
                Ok(_) => tracing::info!(volume, path, "received a volume"),
                Err(_) if state.is_stopped => tracing::info!(volume, "stopped receiving a volume"),
                Err(error) => tracing::warn!(volume, %error, "failed to receive a volume, stopping"),
            }
            (state.socket, state.ended) = (None, Some(Instant::now()));
            (state.done, state.failure) = (result.as_ref().ok().cloned(), result.err());
        });
    }

    fn status(&self, step: &Step) -> PullStatus {
        let (mut status, state) = (PullStatus::default(), self.state.borrow());
        status.progress = super::transfer::progress(&self.counters);
        status.progress.result = state.result(step);
        status.received_bytes = self.counters.received.load(Ordering::Relaxed);
        if state.pass == 1 {
            // The source's count arrives behind the data.
            status.progress.copied_bytes = status.progress.copied_bytes.max(status.received_bytes);
        }
        (status.pass, status.waiting) = (state.pass, state.waiting.clone());
        status.is_interrupted = matches!(state.failure, Some(Failure::Interrupted(_)));
        status
    }
}
