//! The task of a group whose volumes this node has. It takes the target's link, and tells that link's thread when to run a
//! round. It ends when the assignment is about another copy, and a new task begins.

mod roots;
mod sender;

use std::sync::Arc;
use std::sync::atomic::AtomicU64;
use std::time::{Duration, Instant};

use futures::future::OptionFuture;
use litek8s_protocol::local_path::standby::node::Step;
use tokio::sync::mpsc;
use tokio::time::sleep;

use super::images::Offer;
use super::link::Note;
use super::pace::{Facts, Next, Outcome, Pace};
use super::takeover;
use crate::host::Host;
use crate::peer::Link;
use crate::standby_table::{Group, Sent, Standing};
use crate::volumes::pod_dir::blocking;
use roots::Roots;
use sender::Sender;

/// How often a source that runs no round shows that it is alive. The target waits 60 s.
const NOTE_INTERVAL: Duration = Duration::from_secs(10);

struct Source<'a> {
    host: &'a Arc<Host>,
    name: &'a str,
    group: &'a Group,
    written: Arc<AtomicU64>,
}

pub(super) async fn run(host: Arc<Host>, name: &str) {
    let (standbys, mut changes) = (&host.standbys, host.standbys.changes());
    let is_own = |group: &Group| group.assignment.source == host.client.node_name();
    let Some(group) = changes.borrow().get(name).cloned().filter(is_own) else { return };
    let ((links, mut accepted), written) = (mpsc::channel(1), Arc::<AtomicU64>::default());
    let sent = Sent {
        group: group.clone(),
        links,
        is_connected: false,
        heard: Instant::now(),
        failures: 0,
        written: written.clone(),
        paused: Duration::ZERO,
        handed_over: None,
        standing: Standing::Unknown,
    };
    standbys.sent.send_modify(|all| drop(all.insert(name.to_owned(), sent)));
    let (source, mut sender) = (Source { host: &host, name, group: &group, written }, None);
    let is_current = |now: &Group| now.is_same_copy(&group) && now.assignment.step != Step::Discard;
    tokio::select! {
        () = async { drop(changes.wait_for(|all| !all.get(name).is_some_and(is_current)).await) } => {}
        () = source.serve(&mut accepted, &mut sender) => {}
        () = takeover::prevent_second_writer(&host, name, &group) => {}
    }
    let stopped = OptionFuture::from(sender.as_ref().map(Sender::stop));
    tokio::join!(stopped, takeover::stop_pods_if_superseded(&host, &group));
    let (roots, is_over) = (Roots::new(&host, name, &group), !changes.borrow().get(name).is_some_and(is_own));
    blocking(move || roots.clean_up(is_over)).await;
    standbys.sent.send_modify(|all| drop(all.remove(name)));
}

impl Source<'_> {
    /// Serves one link after another. A new one replaces the old one, whose end this node may not have noticed.
    async fn serve(&self, accepted: &mut mpsc::Receiver<Link>, current: &mut Option<Sender>) {
        let (mut pace, mut next) = (Pace::new(Instant::now()), accepted.recv().await);
        while let Some(link) = next.take() {
            let roots = Roots::new(self.host, self.name, self.group);
            match Sender::start(self.host, self.group, roots, link, self.written.clone()) {
                Ok(sender) => {
                    let sender = &*current.insert(sender);
                    self.update(|sent| {
                        (sent.is_connected, sent.standing, sent.heard) =
                            (true, Standing::Following, Instant::now());
                    });
                    pace.connect(Instant::now());
                    tokio::select! {
                        link = accepted.recv() => next = link,
                        () = self.run_rounds(sender, &mut pace) => {}
                    }
                    self.update(|sent| (sent.is_connected, sent.failures) = (false, sent.failures + 1));
                    sender.stop().await;
                }
                Err(error) => {
                    tracing::warn!(group = self.name, %error, "failed to serve a standby, disconnecting")
                }
            }
            *current = None;
            if next.is_none() {
                next = accepted.recv().await;
            }
        }
    }

    /// Returns when the link has ended.
    async fn run_rounds(&self, sender: &Sender, pace: &mut Pace) {
        let (host, claims, mut offer) = (self.host, self.group.claims(), Offer::default());
        let (mut groups, mut pods, mut node) =
            (host.standbys.changes(), host.table.subscribe(), host.client.node());
        let (mut said, mut said_at) = (None, Instant::now());
        loop {
            let step = groups.borrow_and_update().get(self.name).map(|group| group.assignment.step.clone());
            let (step, users) = (step.unwrap_or(Step::Discard), host.table.users(&claims));
            let facts = Facts { step: &step, has_pods: !users.is_empty(), is_cordoned: is_cordoned(host) };
            let last = match pace.next(&facts, Instant::now()) {
                Next::Round => None,
                Next::Last(text) => Some(text),
                Next::Wait(delay) => {
                    if said.as_ref() != pace.cause() || said_at.elapsed() >= NOTE_INTERVAL {
                        (said, said_at) = (pace.cause().cloned(), Instant::now());
                        sender.note(Note::Waiting(said.clone()));
                    }
                    tokio::select! {
                        () = sleep(delay.min(NOTE_INTERVAL.saturating_sub(said_at.elapsed()))) => {}
                        Ok(()) = groups.changed() => {}
                        Ok(()) = pods.changed() => {}
                        Ok(()) = node.changed() => {}
                        () = sender.ended() => return,
                    }
                    continue;
                }
            };
            if let Some(images) = offer.news(users).await {
                sender.note(Note::Images(images));
            }
            let start = Instant::now();
            let Some((pause, outcome)) = sender.round(last.clone()).await else { return };
            let has_failed = matches!(outcome, Outcome::Failed(_));
            if !has_failed {
                (said, said_at) = (None, Instant::now());
            }
            self.update(|sent| {
                sent.paused += pause;
                sent.failures += u64::from(has_failed && last.is_some());
                sent.handed_over = last.clone().filter(|_| !has_failed).map(Step::HandOver);
                if !has_failed {
                    sent.heard = said_at;
                }
            });
            pace.record(last, (start, Instant::now()), pause, outcome);
        }
    }

    fn update(&self, change: impl FnOnce(&mut Sent)) {
        // Every group's task wakes, so a mere round is no news.
        let news = |sent: &Sent| (sent.is_connected, sent.standing, sent.failures, sent.handed_over.clone());
        self.host.standbys.sent.send_if_modified(|all| {
            all.get_mut(self.name).is_some_and(|sent| {
                let before = news(sent);
                change(sent);
                news(sent) != before
            })
        });
    }
}

pub(super) fn is_cordoned(host: &Host) -> bool {
    let node = host.client.node().borrow().clone();
    node.is_some_and(|node| node.spec.as_ref().is_some_and(|spec| spec.unschedulable == Some(true)))
}
