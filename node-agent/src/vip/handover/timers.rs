//! How long a former holder drains a VIP, and how long a new one waits for its report. Pure: times are arguments.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;
use std::time::{Duration, SystemTime};

use litek8s_plan::{Mac, Vip};
use serde::{Deserialize, Serialize};
use tokio::time::Instant;

use super::report::REPORT_INTERVAL;
use crate::resets::SILENCE_TIMEOUT;
use crate::vip::contest::Place;

/// How long connections outlive the move of their VIP.
pub(super) const DRAIN_TIMEOUT: Duration = Duration::from_secs(3600);
/// After how long without a VipAddress a VIP counts as deleted. A move deletes one before it creates the next.
pub(super) const UNPLACED_TIMEOUT: Duration = Duration::from_secs(5);
/// How long a former holder may be silent while none of its clients is seen waiting, and no neighbour is absent. Perhaps
/// only its agent has stopped.
pub(super) const IDLE_SILENCE_TIMEOUT: Duration = Duration::from_secs(40);
/// How long a node has been silent when its VIP fails over at the earliest.
const FAILOVER_DELAY: Duration = Duration::from_secs(1);
/// The shortest grace period, however long the former holder has been absent.
const MIN_GRACE_PERIOD: Duration = Duration::from_secs(2);
/// The time in which every live former holder is heard.
pub(super) const REPORT_TIMEOUT: Duration = REPORT_INTERVAL.saturating_add(Duration::from_secs(1));
/// An agent that meets a deadline this much later did not run, and has not read the reports.
const MAX_LATENESS: Duration = Duration::from_secs(1);

/// A VIP that has left this node while its connections may go on.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub(crate) struct Drain {
    pub(crate) vip: Vip,
    pub(super) released: SystemTime,
    /// When it ends, unless the VIP gets a VipAddress.
    #[serde(skip)]
    pub(super) unplaced_deadline: Option<Instant>,
}

impl Drain {
    pub(super) fn new(vip: Vip, released: SystemTime) -> Self {
        Self { vip: Vip { endpoints: BTreeSet::new(), ..vip }, released, unplaced_deadline: None }
    }

    /// Whether its connections have to end. `is_unplaced`: the API answers, and has no VipAddress for the VIP.
    pub(super) fn has_expired(&mut self, is_unplaced: bool, now: Instant, clock: SystemTime) -> bool {
        self.unplaced_deadline =
            is_unplaced.then(|| self.unplaced_deadline.unwrap_or(now + UNPLACED_TIMEOUT));
        let age = clock.duration_since(self.released).unwrap_or_else(|set_back| set_back.duration());
        age >= DRAIN_TIMEOUT || self.unplaced_deadline.as_mut().is_some_and(|deadline| is_over(deadline, now))
    }
}

/// A node has released a VIP just now, and all of its connections are known.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Release {
    pub(crate) place: Place,
    pub(crate) mac: Mac,
    /// Whether an earlier report has said so.
    pub(crate) is_repeated: bool,
    /// Whether its connections have ended with a reboot or shutdown.
    pub(crate) is_lost: bool,
}

/// The node that had a VIP just before this one.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum LastHolder {
    Known(Mac),
    /// It has removed its hardware address from the VipAddress with the release, so it is not silent.
    Released,
    Unknown,
}

impl LastHolder {
    /// After two quick moves an earlier holder still repeats its release, while the last one may be silent.
    fn is_sender_of(self, release: Release) -> bool {
        match self {
            Self::Known(mac) => mac == release.mac,
            Self::Released => true,
            Self::Unknown => !release.is_repeated,
        }
    }
}

/// What is known of the other nodes that may have connections to a VIP.
#[derive(Debug, Clone, Copy, Default)]
pub(crate) struct History {
    /// `None` if no other node has had the VIP lately.
    pub(crate) last_holder: Option<LastHolder>,
    /// When that node fell silent, if it was found absent.
    pub(crate) silent_since: Option<Instant>,
    /// When another host last claimed the VIP.
    pub(crate) last_claim: Option<Instant>,
    /// That of the VipNetwork, which may ask for a longer wait.
    pub(crate) failover_timeout: Duration,
}

impl History {
    /// The end of the grace period of a VIP that arrives now. It counts from when the last holder fell silent, so a slow
    /// failover does not delay the resets.
    pub(super) fn deadline(&self, now: Instant) -> Instant {
        let latest = now + (SILENCE_TIMEOUT - FAILOVER_DELAY);
        let by_absence = self.silent_since.map(|since| since + SILENCE_TIMEOUT);
        by_absence.unwrap_or(latest).min(latest).max(now + MIN_GRACE_PERIOD.max(self.failover_timeout))
    }

    /// The end of the grace period that the last claim began, unless that is over.
    pub(super) fn claim_deadline(&self, now: Instant) -> Option<Instant> {
        Some(self.last_claim? + SILENCE_TIMEOUT.max(self.failover_timeout)).filter(|end| now < *end)
    }
}

/// The VIPs whose unknown segments are dropped instead of reset, each with the end of that.
#[derive(Debug, Default)]
pub(super) struct GracePeriods(BTreeMap<IpAddr, (Instant, LastHolder)>);

impl GracePeriods {
    pub(super) fn begin(&mut self, vip: IpAddr, last_holder: LastHolder, deadline: Instant) {
        self.0.insert(vip, (deadline, last_holder));
    }

    /// Records a release. After that of the last holder, only earlier ones may be missing. If it has lost its
    /// connections, their clients wait for nobody. Returns whether the period has become shorter.
    pub(super) fn shorten(&mut self, release: Release, now: Instant) -> bool {
        let Some((deadline, last_holder)) = self.0.get_mut(&release.place.1) else { return false };
        let is_lost = release.is_lost && *last_holder == LastHolder::Known(release.mac);
        let end = if is_lost { now } else { now + REPORT_TIMEOUT };
        let is_shorter = last_holder.is_sender_of(release) && end < *deadline;
        if is_shorter {
            *deadline = end;
        }
        is_shorter
    }

    /// Ends the periods that are over, and those of VIPs that have left.
    pub(super) fn expire(&mut self, is_here: impl Fn(&IpAddr) -> bool, now: Instant) {
        self.0.retain(|vip, (deadline, _)| is_here(vip) && !is_over(deadline, now));
    }

    pub(super) fn vips(&self) -> impl Iterator<Item = &IpAddr> {
        self.0.keys()
    }

    pub(super) fn deadline(&self) -> Option<Instant> {
        self.0.values().map(|(deadline, _)| *deadline).min()
    }
}

/// Whether a deadline has passed. One that passed while the agent did not run is put off.
fn is_over(deadline: &mut Instant, now: Instant) -> bool {
    if now > *deadline + MAX_LATENESS {
        *deadline = now + REPORT_TIMEOUT;
    }
    now >= *deadline
}
