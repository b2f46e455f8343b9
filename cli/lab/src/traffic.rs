//! A client that sends requests continuously while a test does something else.

use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::sync::{Arc, Mutex, PoisonError};
use std::thread::JoinHandle;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, bail};
use k8s_openapi::jiff::Timestamp;

use crate::request::{Request, connect, request};
use crate::{Lab, Member, eventually};

/// A client that repeatedly requests one URL and counts the results.
///
/// In addition, it opens connections without a request. These are accepted by the kernel of the other end, so that a
/// late one means a lost packet, and not a server that waits for CPU time.
#[derive(Debug)]
pub struct Traffic {
    stop: Arc<AtomicBool>,
    answered: Arc<AtomicUsize>,
    late: Arc<AtomicUsize>,
    failed: Arc<Mutex<Vec<String>>>,
    thread: Option<JoinHandle<()>>,
}

/// The pause between two requests.
const PAUSE: Duration = Duration::from_millis(5);
/// The time limit of a request.
const ANSWER: Duration = Duration::from_secs(20);
/// The pause between two connections without a request.
const KNOCK: Duration = Duration::from_millis(20);
/// The time limit for such a connection. It is shorter than TCP's retransmission timeout, so every packet has to
/// arrive.
const LIMIT: Duration = Duration::from_millis(1000);
/// The same limit for a patient client, which allows for a lost packet: TCP retransmits the first packet of a
/// connection after one second (RFC 6298), and again two seconds later.
const PATIENCE: Duration = Duration::from_millis(2900);
/// The number of failures whose description is kept.
const MOST_FAILURES: usize = 1000;

impl Traffic {
    /// Starts to send requests from a member.
    ///
    /// # Errors
    /// When the member does not exist, or the URL is invalid.
    pub fn start(lab: &Lab, from: &Member, url: &str, source: Option<&str>) -> Result<Self> {
        Self::with_limit(lab, from, url, source, LIMIT)
    }

    /// The same with a client that tolerates a lost packet, like every application that uses TCP.
    ///
    /// # Errors
    /// When the member does not exist, or the URL is invalid.
    pub fn patient(lab: &Lab, from: &Member, url: &str, source: Option<&str>) -> Result<Self> {
        Self::with_limit(lab, from, url, source, PATIENCE)
    }

    fn with_limit(
        lab: &Lab,
        from: &Member,
        url: &str,
        source: Option<&str>,
        limit: Duration,
    ) -> Result<Self> {
        let namespace = lab.namespace(from)?;
        let source = source.map(str::parse).transpose()?;
        let asked = Request { url: url.parse()?, source, timeout: ANSWER };
        let (stop, answered) = (Arc::new(AtomicBool::new(false)), Arc::new(AtomicUsize::new(0)));
        let (late, failed) = (Arc::new(AtomicUsize::new(0)), Arc::<Mutex<Vec<String>>>::default());
        let counters = (stop.clone(), answered.clone(), late.clone(), failed.clone());
        let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
        let ask = move || {
            let (stop, answered, late, failed) = counters;
            // This thread stays in the namespace until it ends.
            if let Err(error) = namespace.enter() {
                note(&failed, Timestamp::now(), &error.into());
                return;
            }
            let asking = async {
                while !stop.load(Ordering::SeqCst) {
                    let (began, sent) = (Timestamp::now(), Instant::now());
                    match request(&asked).await {
                        Ok(_) => {
                            answered.fetch_add(1, Ordering::SeqCst);
                            late.fetch_add(usize::from(sent.elapsed() >= LIMIT), Ordering::SeqCst);
                        }
                        Err(error) => note(&failed, began, &error),
                    }
                    tokio::time::sleep(PAUSE).await;
                }
            };
            let knocking = async {
                while !stop.load(Ordering::SeqCst) {
                    let began = Timestamp::now();
                    if let Err(error) = knock(&asked, limit).await {
                        note(&failed, began, &error);
                    }
                    tokio::time::sleep(KNOCK).await;
                }
            };
            runtime.block_on(async { tokio::join!(asking, knocking) });
        };
        Ok(Self { stop, answered, late, failed, thread: Some(std::thread::spawn(ask)) })
    }

    /// The number of answered requests so far.
    pub fn answered(&self) -> usize {
        self.answered.load(Ordering::SeqCst)
    }

    /// The number of requests that were answered only after a second, because a packet was lost.
    pub fn late(&self) -> usize {
        self.late.load(Ordering::SeqCst)
    }

    /// Waits until `more` further requests have been answered.
    ///
    /// # Errors
    /// When they are not answered in time.
    pub fn await_answers(&self, more: usize) -> Result<()> {
        let goal = self.answered() + more;
        eventually("more answers", || match self.answered() {
            count if count >= goal => Ok(()),
            count => bail!("{count} of {goal}"),
        })
    }

    /// Stops the client. Returns the number of answered requests, and each failure with the time at which its request
    /// began.
    pub fn stop(mut self) -> (usize, Vec<String>) {
        self.end();
        (self.answered(), std::mem::take(&mut *self.failed.lock().unwrap_or_else(PoisonError::into_inner)))
    }

    fn end(&mut self) {
        self.stop.store(true, Ordering::SeqCst);
        if let Some(thread) = self.thread.take() {
            let _ = thread.join();
        }
    }
}

/// Opens a connection within the time limit and resets it, so that neither end keeps any state of it.
async fn knock(asked: &Request, limit: Duration) -> Result<()> {
    let connected = tokio::time::timeout(limit, connect(asked)).await;
    let stream = connected.with_context(|| format!("no connection in {} ms", limit.as_millis()))??;
    Ok(stream.set_zero_linger()?)
}

fn note(failed: &Mutex<Vec<String>>, began: Timestamp, error: &anyhow::Error) {
    let mut failed = failed.lock().unwrap_or_else(PoisonError::into_inner);
    if failed.len() < MOST_FAILURES {
        failed.push(format!("{began}: {error:#}"));
    }
}

impl Drop for Traffic {
    fn drop(&mut self) {
        self.end();
    }
}
