//! What a target knows of its copies, and the reports and metrics that follow from it.
//!
//! # Metrics: The kubelet port
//!
//! - `litek8s_standby_age_seconds`: On the node of a PVC's standby copy: for how long the volume has had writes that the copy
//!   may lack. It is 0 while nothing changes, and absent until the first copy is complete.
//! - `litek8s_standby_pause_seconds_total`: On the node of a PVC's volume: how long its pods were paused for the standby copy.

use std::collections::BTreeMap;
use std::fmt;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::{Duration, Instant};

use k8s_openapi::jiff::Timestamp;
use litek8s_command::output::describe_size;
use litek8s_protocol::local_path::standby::node::{Member, Report, Step};
use litek8s_volume::archive::Counters;

use super::Standbys;
use crate::exposition::{Exposition, Labels};
use crate::volumes::local_path::Label;

/// How often an idle volume is looked at. That costs next to nothing, and its first write should not wait for long.
pub(crate) const IDLE_INTERVAL: Duration = Duration::from_secs(4);
/// For how long an idle round shows that nothing has changed.
const IDLE_TIMEOUT: Duration = IDLE_INTERVAL.saturating_mul(2);
/// A standby whose rounds are further apart is behind.
const MAX_GAP: Duration = Duration::from_secs(45);
/// A failure that passes within this time, such as the restart of an agent, is not reported.
const FAILURE_DELAY: Duration = Duration::from_secs(5);
/// A round that takes longer reports its progress, this often.
const PROGRESS_INTERVAL: Duration = Duration::from_secs(15);

/// What a target knows of one group.
#[derive(Clone, Default)]
pub(crate) struct Kept {
    /// Whether the disk has been read.
    pub(crate) is_loaded: bool,
    pub(crate) label: Label,
    pub(crate) moment: Option<Timestamp>,
    pub(crate) done: Option<Step>,
    /// The text of the handover whose last round the copies have.
    pub(crate) last: Option<String>,
    pub(crate) link: Option<LinkState>,
    /// Since when it has kept failing, and the latest cause.
    pub(crate) failure: Option<(Instant, String)>,
    pub(crate) missing_image: Option<String>,
}

#[derive(Clone)]
pub(crate) struct LinkState {
    /// The end of its last round, or else its beginning.
    pub(crate) since: Instant,
    /// The time between its last two rounds.
    pub(crate) gap: Duration,
    /// The first moment since which every round has been idle.
    pub(crate) idle_since: Option<Timestamp>,
    /// Why the source runs no round.
    pub(crate) cause: Option<String>,
    pub(crate) counters: Arc<Counters>,
    pub(crate) progress: Option<Progress>,
}

/// A sample of a long round's counters, so that the report does not change with every byte.
#[derive(Clone, Copy)]
pub(crate) struct Progress {
    time: Instant,
    /// In bytes.
    done: u64,
    total: u64,
    /// Whether the sample before was the same.
    is_stalled: bool,
}

impl fmt::Display for Progress {
    /// Exact, because the server takes a switch back whose report stands still.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(
            f,
            "{} bytes were copied or compared, and the volumes have {}",
            self.done,
            describe_size(self.total)
        )
    }
}

impl LinkState {
    pub(crate) fn new(now: Instant, counters: Arc<Counters>) -> Self {
        Self { since: now, gap: Duration::ZERO, idle_since: None, cause: None, counters, progress: None }
    }

    fn next_sample(&self) -> Instant {
        self.progress.map_or(self.since, |it| it.time) + PROGRESS_INTERVAL
    }

    fn sample(&mut self, now: Instant) {
        if now >= self.next_sample() {
            let Counters { total, copied, verified, received } = &*self.counters;
            let [total, copied, verified, received] =
                [total, copied, verified, received].map(|it| it.load(Ordering::Relaxed));
            let done = verified + copied.max(received);
            let is_stalled = self.progress.is_some_and(|before| before.done == done);
            self.progress = Some(Progress { time: now, done, total, is_stalled });
        }
    }
}

impl Kept {
    fn report(&self, now: Instant) -> Report {
        let link = self.link.as_ref();
        let silence = link.map(|link| now - link.since);
        let idle_since =
            link.filter(|it| it.cause.is_none() && silence < Some(IDLE_TIMEOUT)).and_then(|it| it.idle_since);
        // A link that has lasted has got past the cause, even if its first round is long.
        let failed_until = link.map_or(now, |link| link.since);
        let failure = self
            .failure
            .as_ref()
            .filter(|(since, _)| failed_until - *since >= FAILURE_DELAY && silence < Some(MAX_GAP));
        let late = link.filter(|link| link.gap.max(now - link.since) >= MAX_GAP);
        let behind = failure.map(|(_, cause)| cause.clone()).or_else(|| self.explain_delay(late?));
        let progress = link.filter(|link| link.cause.is_none()).and_then(|link| link.progress);
        let progress = progress.map(|progress| progress.to_string());
        Report {
            source: self.label.source.clone(),
            volumes: self
                .label
                .volumes
                .iter()
                .map(|member| (member.name.clone(), member.generation))
                .collect(),
            moment: idle_since.or(self.moment),
            is_idle: idle_since.is_some(),
            is_behind: behind.is_some(),
            message: behind.or(progress).or(self.missing_image.clone()).unwrap_or_default(),
            done: self.done.clone(),
        }
    }

    /// The next time at which the report may change by itself.
    fn valid_until(&self, now: Instant) -> Option<Instant> {
        let of_link =
            self.link.iter().flat_map(|it| [it.since + IDLE_TIMEOUT, it.since + MAX_GAP, it.next_sample()]);
        let of_failure = self.failure.as_ref().map(|(since, _)| *since + FAILURE_DELAY);
        of_link.chain(of_failure).filter(|time| *time > now).min()
    }

    /// `None` for a first copy, which may take as long as it needs.
    fn explain_delay(&self, link: &LinkState) -> Option<String> {
        let slow = "rounds take long, because the volume changes faster than the link or a disk can follow";
        let guess = match link.progress {
            Some(Progress { is_stalled: true, .. }) => {
                format!("no round advances: {} or the link to it is down, or a disk hangs", self.label.source)
            }
            Some(progress) => format!("{slow}; {progress}"),
            None => slow.to_owned(),
        };
        link.cause.clone().or(self.moment.map(|_| guess))
    }
}

impl Standbys {
    /// The reports by group, and the next time at which one may change by itself.
    pub(crate) fn reports(&self) -> (BTreeMap<String, Report>, Option<Instant>) {
        let now = Instant::now();
        self.kept.send_if_modified(|all| {
            all.values_mut().filter_map(|kept| kept.link.as_mut()).for_each(|link| link.sample(now));
            false
        });
        let all = self.kept.borrow();
        let reports = all.iter().map(|(group, kept)| (group.clone(), kept.report(now))).collect();
        (reports, all.values().filter_map(|kept| kept.valid_until(now)).min())
    }

    /// Its part of `/metrics`.
    pub(crate) fn write_metrics(&self, out: &mut Exposition) {
        let labels = |member: &Member| {
            let (namespace, name) = member.claim.split_once('/').unwrap_or_default();
            Labels::of(&[("namespace", namespace), ("persistentvolumeclaim", name)])
        };
        let (mut ages, mut pauses) = (BTreeMap::new(), BTreeMap::new());
        for kept in self.kept.borrow().values().filter(|kept| kept.done.is_none()) {
            let Report { moment: Some(moment), is_idle, .. } = kept.report(Instant::now()) else { continue };
            let age =
                if is_idle { 0.0 } else { Timestamp::now().duration_since(moment).as_secs_f64().max(0.0) };
            ages.extend(kept.label.volumes.iter().map(|member| (labels(member), age)));
        }
        for sent in self.sent.borrow().values() {
            pauses.extend(
                sent.group.assignment.volumes.iter().map(|it| (labels(it), sent.paused.as_secs_f64())),
            );
        }
        out.family("litek8s_standby_age_seconds", &ages);
        out.family("litek8s_standby_pause_seconds_total", &pauses);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn at(second: i64) -> Option<Timestamp> {
        Timestamp::from_second(second).ok()
    }

    fn following(now: Instant) -> Kept {
        Kept { moment: at(100), link: Some(LinkState::new(now, Arc::default())), ..Kept::default() }
    }

    #[test]
    fn an_idle_standby_repeats_its_report_until_the_source_falls_silent() {
        let now = Instant::now();
        let mut kept = following(now);
        kept.link.as_mut().unwrap().idle_since = at(20);
        let seen = |kept: &Kept, after| {
            let report = kept.report(now + after);
            (report.moment, report.is_idle, report.is_behind)
        };
        assert_eq!(seen(&kept, IDLE_INTERVAL), (at(20), true, false));
        assert_eq!(seen(&kept, IDLE_TIMEOUT), (at(100), false, false));
        assert_eq!(seen(&kept, MAX_GAP * 2), (at(100), false, true));
        kept.link = None;
        assert_eq!(seen(&kept, Duration::ZERO), (at(100), false, false));
    }

    #[test]
    fn a_standby_is_behind_when_rounds_keep_failing_or_are_far_apart() {
        let now = Instant::now();
        let failing =
            Kept { link: None, failure: Some((now, "the disk is full".to_owned())), ..following(now) };
        assert!(!failing.report(now).is_behind);
        assert_eq!(failing.report(now + FAILURE_DELAY).message, "the disk is full");

        let mut slow = following(now);
        slow.link.as_mut().unwrap().gap = MAX_GAP * 2;
        assert!(slow.report(now).message.starts_with("rounds take long"));
        (1..=2).for_each(|count| slow.link.as_mut().unwrap().sample(now + PROGRESS_INTERVAL * count));
        assert!(slow.report(now).message.starts_with("no round advances"));
        slow.link.as_mut().unwrap().cause = Some("the pause".to_owned());
        assert_eq!(slow.report(now).message, "the pause");
    }

    #[test]
    fn a_report_changes_only_at_the_times_that_it_has_announced() {
        let start = Instant::now();
        let mut idle = following(start);
        idle.link.as_mut().unwrap().idle_since = at(20);
        let failing = Kept { failure: Some((start, "the disk is full".to_owned())), ..following(start) };
        assert_eq!(idle.valid_until(start), Some(start + IDLE_TIMEOUT));
        for mut kept in [idle, Kept { link: None, ..failing.clone() }, failing, Kept::default()] {
            let (mut report, mut valid_until) = (kept.report(start), kept.valid_until(start));
            for now in (1..100).map(|second| start + Duration::from_secs(second)) {
                kept.link.iter_mut().for_each(|link| link.sample(now));
                if valid_until.is_some_and(|time| time <= now) {
                    (report, valid_until) = (kept.report(now), kept.valid_until(now));
                }
                assert_eq!(kept.report(now), report, "after {:?}", now - start);
            }
        }
    }

    #[test]
    fn a_long_first_copy_shows_its_progress_and_is_not_behind() {
        let now = Instant::now();
        let mut kept = Kept { moment: None, ..following(now) };
        let link = kept.link.as_mut().unwrap();
        link.counters.received.store(7, Ordering::Relaxed);
        link.sample(now + MAX_GAP * 2);
        let report = kept.report(now + MAX_GAP * 2);
        assert!(report.message.starts_with("7 bytes") && !report.is_behind && report.moment.is_none());
    }
}
