//! The task of a group whose standbys this node has, or is to have. It reads the disk, decides, acts, and begins again. It
//! ends when there is neither a copy nor an assignment.

mod decide;
mod receiver;

use std::sync::Arc;
use std::time::{Duration, Instant};

use anyhow::{bail, ensure};
use litek8s_client::Backoff;
use litek8s_protocol::local_path::standby::node::{Assignment, Step};
use tokio::sync::watch;
use tokio::time::sleep;

use super::images::{self, IMAGES, Wanted};
use super::room::Room;
use super::{HANDOVER, copies, dial};
use crate::disk::read_json;
use crate::host::Host;
use crate::standby_table::{Group, Groups, Kept};
use crate::volumes::local_path::{Found, Label, StandbyCopies};
use crate::volumes::pod_dir::blocking;
use decide::{Action, Facts, decide};

/// The delays after failures. A source that has returned should soon have its standby again.
const BACKOFF: Backoff = Backoff::new(Duration::from_millis(250), Duration::from_secs(8));
/// The longest further delay after an attempt that has read the volumes in vain.
const MAX_REST: Duration = Duration::from_mins(10);
/// How often copies that have their names are checked for having become the volumes.
const NAMED_INTERVAL: Duration = Duration::from_secs(5);

#[derive(Clone)]
struct Target {
    host: Arc<Host>,
    name: String,
    copies: StandbyCopies,
    room: Room,
    images: watch::Sender<Vec<Wanted>>,
}

/// When to look again, unless the assignment changes earlier.
enum Again {
    Now,
    After(Duration),
    Never,
    /// The task is over.
    End,
}

pub(super) async fn run(host: Arc<Host>, room: Room, name: &str) {
    let (images, wanted) = watch::channel(Vec::new());
    let target =
        Target { host: host.clone(), name: name.to_owned(), copies: copies(&host, name), room, images };
    tokio::select! {
        () = target.follow() => {}
        () = images::hold(&host, &target.room, name, wanted, |cause| target.update(|kept| kept.missing_image = cause)) => {}
    }
    host.standbys.kept.send_modify(|all| drop(all.remove(name)));
}

impl Target {
    async fn follow(&self) {
        let (mut groups, mut backoff) = (self.host.standbys.changes(), BACKOFF);
        loop {
            let group = self.group(&groups.borrow_and_update());
            let delay = match self.reconcile(group.as_ref()).await {
                Ok(again) => {
                    self.update(|kept| kept.failure = None);
                    match again {
                        Again::Now => continue,
                        Again::After(delay) => Some(delay),
                        Again::Never => None,
                        Again::End => return,
                    }
                }
                Err(error) => {
                    let rest = error.downcast_ref::<receiver::Futile>().map(|it| it.took.min(MAX_REST));
                    if self.fail(format!("{error:#}")) {
                        backoff.reset();
                    }
                    Some(backoff.next_delay() + rest.unwrap_or_default())
                }
            };
            tokio::select! {
                () = async { drop(groups.wait_for(|all| self.group(all) != group).await) } => {}
                () = sleep(delay.unwrap_or_default()), if delay.is_some() => {}
            }
        }
    }

    async fn reconcile(&self, group: Option<&Group>) -> anyhow::Result<Again> {
        let assignment = group.map(|group| &group.assignment);
        let found = match self.inspect().await {
            // Nothing but the owner's request helps against damage.
            Err(_) if assignment.is_some_and(|it| it.step == Step::Discard) => Some(Found::default()),
            found => found?,
        };
        let members =
            assignment.iter().flat_map(|it| &it.volumes).chain(found.iter().flat_map(|it| &it.label.volumes));
        let (volumes, store) =
            (Vec::from_iter(members.map(|it| it.name.clone())), self.host.local_volumes.clone());
        let recorded = move |volume: String| store.generation("", &volume).map(|it| (volume, it.number));
        let recorded = blocking(move || volumes.into_iter().filter_map(recorded).collect()).await;
        let (last, done) = self.read(|kept| (kept.last.clone(), kept.done.clone()));
        let action = decide(&Facts { assignment, found: found.as_ref(), recorded: &recorded, last, done });
        let (copies, label) = (self.copies.clone(), assignment.map(Label::of).unwrap_or_default());
        match action {
            Action::End => return Ok(Again::End),
            Action::Keep => {
                let is_named = found.is_some_and(|it| it.named.is_some());
                return Ok(if is_named { Again::After(NAMED_INTERVAL) } else { Again::Never });
            }
            Action::Refuse(cause) => bail!(cause),
            Action::Done(step) => self.update(|kept| kept.done = Some(step)),
            Action::Name(step) => {
                let named = step.clone();
                blocking(move || copies.name(&label, &named)).await?;
                tracing::info!(group = self.name, ?step, "a standby is ready to become the volume");
                self.update(|kept| kept.done = Some(step));
            }
            Action::Hide => {
                self.update(|kept| (kept.done, kept.last) = (None, None));
                self.check_unused(group)?;
                blocking(move || copies.hide()).await?;
            }
            Action::Erase => {
                let files =
                    [IMAGES, HANDOVER].map(|extension| self.host.standbys.file(&self.name, extension));
                self.update(|kept| *kept = Kept { is_loaded: true, ..Kept::default() });
                self.images.send_replace(Vec::new());
                blocking(move || copies.erase(&label, &files)).await?;
            }
            Action::Receive => {
                let Some(group) = group else { return Ok(Again::End) };
                self.update(|kept| kept.done = None);
                self.receive(group).await?;
            }
        }
        Ok(Again::Now)
    }

    /// Reads the disk, and reports no more than that has.
    async fn inspect(&self) -> anyhow::Result<Option<Found>> {
        let copies = self.copies.clone();
        let found = blocking(move || copies.inspect()).await;
        let Found { label, moment, .. } = found.as_ref().ok().cloned().flatten().unwrap_or_default();
        self.update(|kept| {
            (kept.is_loaded, kept.label, kept.moment) = (true, label, moment);
            kept.last.take_if(|_| moment.is_none());
        });
        found
    }

    /// Returns when the assignment asks for something else.
    async fn receive(&self, group: &Group) -> anyhow::Result<()> {
        if group.assignment.volumes.iter().any(|member| member.is_returned) {
            // The directories that return as standbys may still be read, or synced.
            let mut sources = self.host.standbys.sent.subscribe();
            tokio::select! {
                () = async { drop(sources.wait_for(|all| !all.contains_key(&self.name)).await) } => {}
                () = self.interruption(group) => return Ok(()),
            }
            self.check_unused(Some(group))?;
        }
        let (copies, label) = (self.copies.clone(), Label::of(&group.assignment));
        let handover = self.host.standbys.file(&self.name, HANDOVER);
        let place = blocking(move || {
            let place = copies.prepare(&label, read_json(&handover).ok().flatten())?;
            std::fs::remove_file(handover).ok();
            anyhow::Ok(place)
        })
        .await?;
        self.inspect().await?;
        let link = tokio::select! {
            link = dial::connect(&self.host, &self.name, group) => link?,
            () = self.interruption(group) => return Ok(()),
        };
        let (thread, ended) = receiver::start(self, &group.assignment, place, link)?;
        let result = tokio::select! {
            biased;
            () = self.interruption(group) => Ok(()),
            ended = ended => Err(ended.unwrap_or_else(anyhow::Error::from)),
        };
        thread.stop().await;
        self.update(|kept| kept.link = None);
        result
    }

    /// Returns when a link for `group` is of no more use.
    async fn interruption(&self, group: &Group) {
        let (mut groups, mut kept) = (self.host.standbys.changes(), self.host.standbys.kept.subscribe());
        loop {
            let now = self.group(&groups.borrow()).filter(|now| now.is_same_copy(group));
            match now.map(|now| now.assignment) {
                Some(Assignment { step: Step::Follow, .. }) => {}
                Some(Assignment { step: Step::HandOver(text), .. }) => {
                    if self.read(|kept| kept.last.as_ref() == Some(&text)) {
                        return;
                    }
                }
                Some(_) | None => return,
            }
            tokio::select! {
                _ = groups.changed() => {}
                _ = kept.changed() => {}
            }
        }
    }

    /// A directory with a volume's name is never hidden under a pod.
    fn check_unused(&self, group: Option<&Group>) -> anyhow::Result<()> {
        let pods = self.host.table.users(&group.map(Group::claims).unwrap_or_default());
        let is_mounted = pods.iter().any(|view| view.sandbox.is_some());
        ensure!(!is_mounted, "a pod on the standby's node is using the volume: see `litek8s doctor`");
        Ok(())
    }

    /// The group, if this node is its target.
    fn group(&self, all: &Groups) -> Option<Group> {
        all.get(&self.name).filter(|group| group.assignment.target == self.host.client.node_name()).cloned()
    }

    /// Returns whether this is the first failure since a success.
    fn fail(&self, cause: String) -> bool {
        let before = self.read(|kept| kept.failure.clone());
        if before.as_ref().is_none_or(|(_, known)| *known != cause) {
            tracing::warn!(
                group = self.name,
                error = cause,
                retry = true,
                "failed to update a standby, retrying"
            );
        }
        let since = before.as_ref().map_or_else(Instant::now, |(since, _)| *since);
        self.update(|kept| kept.failure = Some((since, cause)));
        before.is_none()
    }

    fn read<T: Default>(&self, part: impl FnOnce(&Kept) -> T) -> T {
        self.host.standbys.kept.borrow().get(&self.name).map(part).unwrap_or_default()
    }

    fn update(&self, change: impl FnOnce(&mut Kept)) {
        self.host.standbys.kept.send_modify(|all| change(all.entry(self.name.clone()).or_default()));
    }
}
