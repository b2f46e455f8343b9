//! The thread of a source's link. It runs the rounds that it is asked for, and freezes the pods for them.

use std::cell::Cell;
use std::collections::BTreeSet;
use std::io;
use std::sync::atomic::AtomicU64;
use std::sync::{Arc, mpsc};
use std::time::{Duration, Instant};

use anyhow::ensure;
use litek8s_daemon::files;
use litek8s_volume::replica::{self, Freeze, Volume};
use tokio::runtime;
use tokio::sync::oneshot;

use super::roots::Roots;
use crate::freeze;
use crate::host::Host;
use crate::peer::Link;
use crate::standby::link::{FrameWriter, LinkThread, Note};
use crate::standby::pace::Outcome;
use crate::standby_table::Group;

/// The task's handle on the thread.
pub(super) struct Sender {
    thread: LinkThread,
    commands: mpsc::Sender<Command>,
}

enum Command {
    Note(Note),
    /// With the text of the handover whose last round it is. The answer has the pause.
    Round(Option<String>, oneshot::Sender<(Duration, Outcome)>),
    Stop,
}

struct Worker {
    host: Arc<Host>,
    runtime: runtime::Handle,
    roots: Roots,
    claims: BTreeSet<String>,
    /// Of the current round, even if it fails.
    paused: Cell<Duration>,
}

impl Sender {
    pub(super) fn start(
        host: &Arc<Host>,
        group: &Group,
        roots: Roots,
        link: Link,
        written: Arc<AtomicU64>,
    ) -> io::Result<Self> {
        let (target, (commands, received)) = (group.assignment.target.clone(), mpsc::channel());
        let worker = Worker {
            host: host.clone(),
            runtime: runtime::Handle::current(),
            roots,
            claims: group.claims(),
            paused: Cell::default(),
        };
        let thread = LinkThread::spawn(link, move |link| {
            let mut out = FrameWriter(link, &written);
            if let Err(error) = worker.run(link, out, &received) {
                // The target reports it, and connects again.
                tracing::debug!(claims = ?worker.claims, %error, "stopped sending to the standby on {target}");
                let cause = format!("on {}: {error:#}", worker.host.client.node_name());
                out.note(&Note::Failed(cause)).ok();
            }
        })?;
        Ok(Self { thread, commands })
    }

    pub(super) fn note(&self, note: Note) {
        // The caller learns of the thread's end by itself.
        self.commands.send(Command::Note(note)).ok();
    }

    /// Returns the pause and the outcome, or `None` if the link has ended.
    pub(super) async fn round(&self, last: Option<String>) -> Option<(Duration, Outcome)> {
        let (answer, answered) = oneshot::channel();
        self.commands.send(Command::Round(last, answer)).ok()?;
        answered.await.ok()
    }

    pub(super) async fn ended(&self) {
        self.thread.ended().await;
    }

    pub(super) async fn stop(&self) {
        self.commands.send(Command::Stop).ok();
        self.thread.stop().await;
    }
}

impl Worker {
    fn run<'a>(
        &self,
        link: &'a Link,
        mut out: FrameWriter<'a, &'a Link>,
        commands: &mpsc::Receiver<Command>,
    ) -> anyhow::Result<()> {
        let (volumes, spool) = (self.roots.check()?, self.roots.spool());
        files::private_directory(&spool)?;
        let mut sender = replica::Sender::connect(&volumes, &spool, (link, out))?;
        for command in commands {
            let (last, answer) = match command {
                Command::Round(last, answer) => (last, answer),
                Command::Note(note) => {
                    out.note(&note)?;
                    continue;
                }
                Command::Stop => break,
            };
            self.confirm(&volumes)?;
            if let Some(text) = &last {
                self.roots.forget_handover()?;
                out.note(&Note::Last(text.clone()))?;
            }
            let result = sender.round(&Pods { worker: self, volumes: &volumes }, last.is_some());
            let outcome = match &result {
                Ok(round) if round.is_idle => Outcome::Idle,
                Ok(_) => Outcome::Sent,
                Err(error) => Outcome::Failed(format!("on {}: {error}", self.host.client.node_name())),
            };
            answer.send((self.paused.take(), outcome)).ok();
            match result {
                Err(error) if sender.is_broken() => return Err(error.into()),
                Ok(round) if last.is_some() => self.roots.record_handover(&volumes, round.moment)?,
                Ok(_) | Err(_) => {}
            }
        }
        Ok(())
    }

    fn confirm(&self, volumes: &[Volume]) -> anyhow::Result<()> {
        let is_same = self.roots.check()?.iter().zip(volumes).all(|(now, before)| now.root == before.root);
        ensure!(is_same, "a volume's directory has been renamed");
        Ok(())
    }

    /// A task, because a timer on this thread would panic when the runtime ends.
    fn wait_for<T: Send + 'static>(&self, work: impl Future<Output = T> + Send + 'static) -> io::Result<T> {
        Ok(self.runtime.block_on(self.runtime.spawn(work))?)
    }
}

/// The pods that write to the volumes.
struct Pods<'a> {
    worker: &'a Worker,
    volumes: &'a [Volume],
}

impl Freeze for Pods<'_> {
    fn while_frozen(&self, work: &mut dyn FnMut() -> io::Result<()>) -> io::Result<()> {
        let Self { worker, volumes } = self;
        let (host, claims) = (worker.host.clone(), worker.claims.clone());
        let frozen =
            worker.wait_for(async move { freeze::freeze(&host, &claims, replica::MAX_PAUSE).await })?;
        let (frozen, start) = (frozen.map_err(io::Error::other)?, Instant::now());
        let (result, worked) = (work(), start.elapsed().min(replica::MAX_PAUSE));
        let thawed = worker.wait_for(frozen.thaw())?;
        worker.paused.set(worker.paused.get() + *thawed.as_ref().unwrap_or(&worked));
        result.and(thawed.map_err(io::Error::other))?;
        worker.confirm(volumes).map_err(io::Error::other)
    }
}
