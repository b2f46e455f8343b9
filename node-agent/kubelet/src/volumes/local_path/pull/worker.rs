//! The thread of one copy: it runs the passes that the wanted step needs. Everything here blocks.

use std::io;
use std::path::Path;
use std::sync::atomic::Ordering;
use std::sync::mpsc::Receiver;
use std::time::{Duration, Instant};

use anyhow::anyhow;
use litek8s_protocol::local_path::transfer::{Pull, Step};
use litek8s_volume::replica::Target;
use litek8s_volume::usage::Usage;

use super::{Failure, IDLE_TIMEOUT, Job};
use crate::peer::Link;
use crate::volumes::local_path::store::{Partial, Store};

/// What changes during a pass this short is left to the last one.
const SHORT_PASS: Duration = Duration::from_millis(500);
const MAX_PASSES: usize = 8;
/// A volume that has grown since it was measured fails when this would take from the disk's reserve.
const HEADROOM: Usage = Usage { bytes: 1 << 20, inodes: 1 };

/// Returns the step that has published the copy.
pub(super) fn run(job: &Job, store: &Store, link: &Link, requests: &Receiver<()>) -> Result<Step, Failure> {
    let Pull { volume, path, ticket, .. } = job.state.borrow().request.clone();
    let failure = |error: io::Error| match link.is_broken() {
        true => Failure::Interrupted(anyhow!("the connection to {} was lost or timed out", ticket.node)),
        false => Failure::Permanent(error.into()),
    };
    let mut step = next_step(job, requests)?;
    let lock = store.lock(&volume).map_err(Failure::Interrupted)?;
    let partial = lock.resume(Path::new(&path)).map_err(Failure::Permanent)?;
    let root = partial.as_ref().map_or(path.clone().into(), Partial::data);
    let target = Target::open(&root, &job.counters, (link, link)).map_err(failure)?;
    partial.iter().try_for_each(|partial| partial.reserve(target.sizes())).map_err(failure)?;
    let mut worker = Worker { job, target, partial };
    loop {
        if worker.perform(&step).map_err(failure)? {
            if matches!(step, Step::Publish(_)) {
                return Ok(step);
            }
            job.state.send_modify(|state| state.done = Some(step));
        }
        step = next_step(job, requests)?;
    }
}

/// Waits for a request that needs work.
fn next_step(job: &Job, requests: &Receiver<()>) -> Result<Step, Failure> {
    while requests.recv_timeout(IDLE_TIMEOUT).is_ok() {
        let state = job.state.borrow();
        if state.is_stopped {
            break;
        } else if state.result(&state.request.step).is_none() {
            return Ok(state.request.step.clone());
        }
    }
    Err(Failure::Interrupted(anyhow!("the copy was stopped, or no command is requesting it")))
}

struct Worker<'a> {
    job: &'a Job,
    target: Target<'a>,
    /// `None` if an earlier attempt has published the copy, which is then only compared.
    partial: Option<Partial<'a>>,
}

impl Worker<'_> {
    /// Returns whether the step is done, and need not wait for a pod.
    fn perform(&mut self, step: &Step) -> io::Result<bool> {
        let (Step::Last(started) | Step::Publish(started)) = step else {
            return self.catch_up().map(|()| true);
        };
        // Pods may have run since a last pass of another time.
        let is_equal = self.job.state.borrow().done == Some(Step::Last(started.clone()));
        if !is_equal && !self.pass(true)? {
            return Ok(false);
        }
        if let (Step::Publish(_), Some(partial)) = (step, &self.partial) {
            partial.publish()?;
        }
        Ok(true)
    }

    /// Each pass copies what has changed during the one before. It ends when they no longer get shorter.
    fn catch_up(&mut self) -> io::Result<()> {
        let (mut previous, received) = (Duration::MAX, &self.job.counters.received);
        for _ in 0..MAX_PASSES {
            let (began, before) = (Instant::now(), received.load(Ordering::Relaxed));
            self.pass(false)?;
            let took = began.elapsed();
            if took < SHORT_PASS || took > previous / 4 * 3 || received.load(Ordering::Relaxed) == before {
                break;
            }
            previous = took;
        }
        Ok(())
    }

    fn pass(&mut self, is_last: bool) -> io::Result<bool> {
        let waiting = self.target.request(is_last)?;
        let has_begun = waiting.is_none();
        self.job.state.send_modify(|state| {
            (state.done, state.waiting) = (None, waiting);
            state.pass += u64::from(has_begun);
        });
        match &self.partial {
            _ if !has_begun => {}
            Some(partial) => self.target.write(&|| partial.reserve((HEADROOM, Usage::default())))?,
            None => self.target.compare().map_err(|error| {
                io::Error::other(format!(
                    "an earlier attempt has finished its copy, and {error}: start again"
                ))
            })?,
        }
        Ok(has_begun)
    }
}
