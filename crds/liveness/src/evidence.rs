//! Derives a node's [`Verdict`] from the agents' reports. It writes nothing.
//!
//! | the node is | when |
//! | --- | --- |
//! | dead | its Lease is overdue, no witness reaches it, one in its site finds it absent, and most nodes did not vanish with it |
//! | cut off | no node of its site renews a Lease or is reached by a witness |
//!
//! A *witness* is another node whose agent reports and is renewing its Lease. A verdict ends with the node's next
//! renewal, or when witnesses have contradicted it for a while. A dead node is cut off with its site.

use std::collections::BTreeSet;

use jiff::{SignedDuration, Timestamp};

use crate::observer::{Observer, Reporter};
use crate::report::Report;
use crate::timeouts::after;
use crate::verdict::Verdict;

/// For how long a node is dead before its pods get stand-ins.
const DEAD_DELAY: SignedDuration = SignedDuration::from_secs(5);
/// The same for a cut-off site of several nodes, which has more likely lost its line than its machines.
const SITE_DELAY: SignedDuration = SignedDuration::from_secs(10);
/// How often stand-ins are considered while the reports do not confirm the verdict.
const CONFIRMATION_INTERVAL: SignedDuration = SignedDuration::from_secs(2);
/// How much later than the first node of a site the others may return, and a kubelet later than its Lease.
pub const RETURN_GRACE: SignedDuration = SignedDuration::from_secs(60);
/// Nodes whose last renewals are this close have failed at once.
const SIMULTANEOUS: SignedDuration = SignedDuration::from_secs(10);
/// For how long a witness reaches a dead node before that counts. After a boot, its Lease follows sooner.
const PROBE_GRACE: SignedDuration = SignedDuration::from_secs(15);
/// How often a silent node is examined during its first minute, and later. A changed report is examined at once.
const INTERVAL: SignedDuration = SignedDuration::from_secs(1);
const SLOW_INTERVAL: SignedDuration = SignedDuration::from_secs(10);

/// What is known about one node at one time.
pub struct Evidence<'a> {
    observer: &'a Observer,
    name: &'a str,
    own: &'a Reporter,
    now: Timestamp,
}

struct Witness<'a> {
    name: &'a str,
    leases: &'a Reporter,
    report: &'a Report,
}

impl<'a> Evidence<'a> {
    /// `None` if the Node does not exist.
    pub fn about(observer: &'a Observer, name: &'a str, now: Timestamp) -> Option<Self> {
        Some(Self { observer, name, own: observer.reporters.get(name)?, now })
    }

    /// The verdict that the node should have. `grace` is `--node-monitor-grace-period`.
    pub fn verdict(&self, grace: SignedDuration) -> Option<Verdict> {
        let found = || {
            if self.is_dead() {
                Some(Verdict::Dead)
            } else {
                self.is_cut_off(grace).then_some(Verdict::CutOff)
            }
        };
        let Some((stored, since)) = self.own.verdict else { return found() };
        let has_renewed = self.own.renewed().is_some_and(|at| at >= since) || self.renewing_until().is_some();
        Some(match stored {
            Verdict::Dead | Verdict::CutOff | Verdict::Unknown if has_renewed => Verdict::Reachable,
            // Nobody would see it boot and serve its site again.
            Verdict::Dead if self.is_cut_off(grace) => Verdict::CutOff,
            Verdict::Dead if !self.is_reached_for(PROBE_GRACE) => stored,
            Verdict::CutOff if !self.is_reached_for(RETURN_GRACE) && !self.has_site_returned() => stored,
            Verdict::Reachable if self.silence() < grace => found().unwrap_or(stored),
            Verdict::Reachable | Verdict::Dead | Verdict::CutOff | Verdict::Unknown => {
                found().unwrap_or(Verdict::Unknown)
            }
        })
    }

    /// When the verdict may change although no report does.
    pub fn next_check(&self, grace: SignedDuration) -> Option<Timestamp> {
        let (silence, overdue) = (self.silence(), self.own.timeouts().overdue());
        if !self.own.has_reported() {
            self.own.verdict.map(|_| after(self.now, SLOW_INTERVAL))
        } else if silence < overdue {
            Some(after(
                self.own.silent_since(),
                if self.is_suspected() { overdue } else { overdue.max(grace / 2) },
            ))
        } else {
            Some(after(self.now, if silence < RETURN_GRACE { INTERVAL } else { SLOW_INTERVAL }))
        }
    }

    /// From when the node's pods get stand-ins: later on a line that has been slow or flapping, and only while the
    /// reports confirm the stored verdict. `None` unless that is dead or cut off.
    pub fn stand_in_time(&self) -> Option<Timestamp> {
        let (verdict, since) = self.own.verdict?;
        let (delay, is_confirmed) = match verdict {
            Verdict::Dead => (DEAD_DELAY, self.is_dead()),
            // A node without neighbours is never found dead, so this may be its death.
            Verdict::CutOff if self.site().len() == 1 => (SignedDuration::ZERO, self.is_missing()),
            Verdict::CutOff => (SITE_DELAY, self.is_missing()),
            Verdict::Reachable | Verdict::Unknown => return None,
        };
        let due = after(since, (delay + self.own.timeouts().extension).max(self.own.renewals.hold_down()));
        Some(if is_confirmed { due } else { due.max(after(self.now, CONFIRMATION_INTERVAL)) })
    }

    /// The nodes that the stored verdict is about: a dead node itself, or the site of one that is cut off.
    pub fn failure_domain(&self) -> Vec<&'a str> {
        match self.own.verdict {
            Some((Verdict::Dead, _)) => vec![self.name],
            Some((Verdict::CutOff, _)) => self.site(),
            Some((Verdict::Reachable | Verdict::Unknown, _)) | None => Vec::new(),
        }
    }

    /// If the node has just renewed a Lease, the time at which that is overdue.
    pub fn renewing_until(&self) -> Option<Timestamp> {
        self.own.renewed().map(|at| after(at, self.own.timeouts().overdue())).filter(|end| *end > self.now)
    }

    /// Whether every witness reaches the node.
    pub fn is_reached_by_all(&self) -> bool {
        self.witnesses().all(|witness| !witness.report.unreachable.contains(self.name))
    }

    /// Whether the last report of any agent, live or not, lists the node as unreachable.
    fn is_suspected(&self) -> bool {
        let mut reports = self.observer.reporters.values().filter_map(|other| other.report.as_ref());
        reports.any(|report| report.unreachable.contains(self.name))
    }

    /// The nodes of its site, itself included. Zones decide between nodes that both have one, and else the LAN.
    fn site(&self) -> Vec<&'a str> {
        let lan = self.lan();
        let is_member = |other: &&str| {
            *other == self.name || self.shares_zone(other).unwrap_or_else(|| lan.contains(*other))
        };
        self.observer.reporters.keys().map(|name| &**name).filter(is_member).collect()
    }

    /// The nodes of its LAN. An agent lists only some of a large one, and a peer that it lists may not list it.
    fn lan(&self) -> BTreeSet<&'a str> {
        let reporters = &self.observer.reporters;
        let listing = reporters.iter().filter(|(_, other)| other.lan_peers().any(|peer| peer == self.name));
        let mut pending: Vec<&str> = listing.map(|(name, _)| &**name).chain([self.name]).collect();
        let mut lan = BTreeSet::new();
        while let Some(name) = pending.pop() {
            if lan.insert(name) {
                pending.extend(reporters.get(name).into_iter().flat_map(Reporter::lan_peers));
            }
        }
        lan
    }

    /// Whether its Lease is overdue and no witness reaches it.
    fn is_missing(&self) -> bool {
        self.silence() >= self.own.timeouts().overdue() && !self.is_reached(self.name)
    }

    fn is_dead(&self) -> bool {
        let finds_absent = |witness: Witness<'_>| {
            witness.report.absent.contains(self.name)
                && witness.leases.silent_since() > self.own.silent_since()
                && self.shares_zone(witness.name) != Some(false)
        };
        self.own.has_reported()
            && self.is_missing()
            && self.witnesses().any(finds_absent)
            && !self.have_most_vanished()
    }

    /// Whether most nodes became absent together with this one. A switch is then the likelier cause.
    fn have_most_vanished(&self) -> bool {
        let witnesses: Vec<Witness<'_>> = self.witnesses().collect();
        let vanished = self.observer.reporters.iter().filter(|(name, other)| {
            other.silent_since().duration_since(self.own.silent_since()).abs() < SIMULTANEOUS
                && witnesses.iter().any(|witness| witness.report.absent.contains(*name))
        });
        vanished.count() * 2 > self.observer.reporters.len()
    }

    fn is_cut_off(&self, grace: SignedDuration) -> bool {
        if !self.own.has_reported() || self.silence() < self.own.timeouts().expiry() {
            return false;
        }
        let witnessed_since = self.witnesses().map(|witness| witness.leases.live_since).min();
        let is_silent = |member: &Reporter| {
            let since = member.silent_since();
            // Otherwise the silence may be this server's own, or that between two of a kubelet's rarer heartbeats.
            let is_witnessed = member.is_live(since) && witnessed_since.is_some_and(|start| start <= since);
            self.age(since) >= if is_witnessed { member.timeouts().expiry() } else { grace / 2 }
        };
        if !is_silent(self.own) || self.is_reached(self.name) {
            return false;
        }
        let site = self.site();
        let members = || site.iter().filter_map(|name| Some((*name, self.observer.reporters.get(*name)?)));
        members().all(|(_, member)| is_silent(member))
            && members().all(|(name, member)| !member.has_reported() || !self.is_reached(name))
    }

    fn has_site_returned(&self) -> bool {
        let mut members = self.site().into_iter().filter_map(|name| self.observer.reporters.get(name));
        members.any(|member| member.is_live(self.now) && self.age(member.live_since) >= RETURN_GRACE)
    }

    fn is_reached(&self, name: &str) -> bool {
        self.witnesses().any(|witness| !witness.report.unreachable.contains(name))
    }

    fn is_reached_for(&self, duration: SignedDuration) -> bool {
        self.witnesses().any(|Witness { leases, report, .. }| {
            !report.unreachable.contains(self.name)
                && self.age(leases.live_since.max(leases.report_since)) >= duration
        })
    }

    fn witnesses(&self) -> impl Iterator<Item = Witness<'a>> {
        let live = self.observer.reporters.iter().filter(|(_, leases)| leases.is_live(self.now));
        live.filter_map(|(name, leases)| Some(Witness { name, leases, report: leases.report.as_ref()? }))
            .filter(|witness| witness.name != self.name)
    }

    /// `None` unless both nodes have a zone.
    fn shares_zone(&self, other: &str) -> Option<bool> {
        Some(self.own.zone.as_ref()? == self.observer.reporters.get(other)?.zone.as_ref()?)
    }

    fn silence(&self) -> SignedDuration {
        self.age(self.own.silent_since())
    }

    fn age(&self, time: Timestamp) -> SignedDuration {
        self.now.duration_since(time)
    }
}
