//! The thread of a target's link. It applies rounds until the link ends, and reports each one after it is on the disk.

use std::cell::RefCell;
use std::convert::Infallible;
use std::io;
use std::path::Path;
use std::sync::Arc;
use std::time::{Duration, Instant};

use anyhow::{anyhow, ensure};
use k8s_openapi::jiff::Timestamp;
use litek8s_protocol::local_path::standby::node::Assignment;
use litek8s_volume::archive::Counters;
use litek8s_volume::replica::{Applied, Receiver};
use litek8s_volume::usage::Usage;
use tokio::sync::oneshot;

use super::Target;
use crate::peer::Link;
use crate::standby::link::{FrameReader, LinkThread, Note};
use crate::standby_table::LinkState;
use crate::volumes::local_path::{Label, Place};

/// How often the moment of an idle standby is stored. After a power cut, the standby seems this much older than it is.
const IDLE_RECORD_INTERVAL: Duration = Duration::from_mins(10);

/// The error of a link that was intact, but has brought no round. The next one reads the volumes again, perhaps in vain.
#[derive(Debug, thiserror::Error)]
#[error("{cause}")]
pub(super) struct Futile {
    cause: String,
    pub(super) took: Duration,
}

/// The channel gets the reason for the thread's end.
pub(super) fn start(
    target: &Target,
    assignment: &Assignment,
    place: Place,
    link: Link,
) -> io::Result<(LinkThread, oneshot::Receiver<anyhow::Error>)> {
    let (counters, start, (end, ended)) = (Arc::<Counters>::default(), Instant::now(), oneshot::channel());
    target.update(|kept| kept.link = Some(LinkState::new(start, counters.clone())));
    let mut worker =
        Worker { target: target.clone(), label: Label::of(assignment), place, stored: None, idle: None };
    let thread = LinkThread::spawn(link, move |link| {
        let Err(error) = worker.run(link, &counters);
        worker.record_idle();
        let is_cut =
            error.downcast_ref::<io::Error>().is_some_and(|it| it.kind() == io::ErrorKind::UnexpectedEof);
        let error = match link.is_broken() || is_cut {
            true => anyhow!("the connection to {} was lost or timed out", worker.label.source),
            false if worker.stored.is_some() => error,
            false => Futile { cause: format!("{error:#}"), took: start.elapsed() }.into(),
        };
        end.send(error).ok();
    });
    Ok((thread.inspect_err(|_| target.update(|kept| kept.link = None))?, ended))
}

struct Worker {
    target: Target,
    label: Label,
    place: Place,
    /// The moment of the last round that the disk has, and that of the last idle one after it.
    stored: Option<Timestamp>,
    idle: Option<Timestamp>,
}

impl Worker {
    fn run(&mut self, link: &Link, counters: &Counters) -> anyhow::Result<Infallible> {
        let (target, announced) = (self.target.clone(), RefCell::new(None));
        let input = FrameReader::new(link, |note| match note {
            Note::Images(images) => drop(target.images.send_replace(images)),
            Note::Waiting(cause) => {
                target.update(|kept| kept.link.iter_mut().for_each(|it| it.cause.clone_from(&cause)))
            }
            Note::Last(text) => drop(announced.replace(Some(text))),
            Note::Failed(_) => {}
        });
        let (Place { volumes, state }, label) = (&self.place, serde_json::to_string(&self.label)?);
        let mut receiver = Receiver::open(volumes, state, &label, counters, (input, link))?;
        let check_room = |path: &Path, needed: Usage| target.room.make(path, needed);
        let mut recorded_at = Instant::now();
        loop {
            let applied = receiver.next(&check_room)?;
            // An idle round does not touch the disk.
            let lost = self.place.volumes.iter().find(|volume| !volume.root.is_dir());
            ensure!(lost.is_none(), "the standby's directory has disappeared");
            self.report(&applied, announced.take().filter(|_| applied.is_last));
            let is_first = self.stored.is_none();
            if is_first || applied.is_last || !applied.is_idle {
                (self.stored, self.idle) = (Some(applied.moment), None);
            } else {
                self.idle = Some(applied.moment);
            }
            if is_first {
                target.copies.prune(&self.place)?;
            }
            if recorded_at.elapsed() >= IDLE_RECORD_INTERVAL {
                self.record_idle();
                recorded_at = Instant::now();
            }
        }
    }

    fn report(&self, applied: &Applied, last: Option<String>) {
        let now = Instant::now();
        self.target.update(|kept| {
            (kept.label, kept.moment) = (self.label.clone(), Some(applied.moment));
            (kept.last, kept.failure) = (last, None);
            let Some(link) = &mut kept.link else { return };
            link.gap =
                if self.stored.is_some() && !applied.is_idle { now - link.since } else { Duration::ZERO };
            link.idle_since = applied.is_idle.then(|| link.idle_since.unwrap_or(applied.moment));
            (link.since, link.cause, link.progress) = (now, None, None);
        });
    }

    fn record_idle(&self) {
        if let Some((stored, until)) = self.stored.zip(self.idle)
            && let Err(error) = self.target.copies.record_idle(stored, until)
        {
            tracing::warn!(%error, "failed to record a standby's moment, so it seems older than it is");
        }
    }
}
