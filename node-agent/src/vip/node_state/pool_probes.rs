//! Checks for the controller whether other devices use addresses of a pool, before Services get them. Pure.
//!
//! Most new VIPs begin with such a probe. It changes nothing in the kernel, so it takes no pass.

use std::cell::LazyCell;
use std::collections::BTreeMap;
use std::net::IpAddr;
use std::time::Duration;

use litek8s_crds::attachment::AttachmentReports;
use litek8s_plan::Interface;
use tokio::time::Instant;

use super::conflicts::ConflictProbes;
use crate::vip::contest::Place;
use crate::vip::index::Index;

/// How long an answer is awaited. A phone that saves power gets broadcasts only every few hundred milliseconds.
const ANSWER_TIMEOUT: Duration = Duration::from_millis(400);
/// How often an address is probed again while the controller still asks for it.
const REPEAT_INTERVAL: Duration = Duration::from_secs(30);

#[derive(Debug)]
struct PoolProbe {
    network: String,
    sent: Instant,
    is_answered: bool,
    /// The result of the last probe that has ended.
    is_in_use: Option<bool>,
}

/// The addresses that the controller wants this node to probe.
#[derive(Debug, Default)]
pub(crate) struct PoolProbes {
    probes: BTreeMap<Place, PoolProbe>,
    /// The node's interfaces in the last pass.
    pub(super) links: BTreeMap<String, Interface>,
}

impl PoolProbes {
    /// Follows the controller's requests, and returns the probes that they need.
    pub(crate) fn update(&mut self, index: &Index, now: Instant) -> ConflictProbes {
        let (mut before, mut probes) = (std::mem::take(&mut self.probes), ConflictProbes::default());
        let (interfaces, links) = (LazyCell::new(|| index.interfaces()), &self.links);
        for (network, address) in index.pool_probes() {
            let Some((name, link)) = interfaces.get(network).and_then(|name| links.get_key_value(*name))
            else {
                continue;
            };
            let place = (link.index, address);
            let last = before.remove(&place);
            let is_in_use = last.as_ref().and_then(|last| last.is_in_use);
            let mut probe = last.filter(|last| now < last.sent + REPEAT_INTERVAL).unwrap_or_else(|| {
                probes.due.entry(name.clone()).or_default().push(address);
                let is_own = link.foreign.iter().any(|own| own.addr() == address);
                PoolProbe { network: network.to_owned(), sent: now, is_answered: is_own, is_in_use }
            });
            if probe.is_answered || now >= probe.sent + ANSWER_TIMEOUT {
                probe.is_in_use = Some(probe.is_answered);
            }
            probes.watched.insert(place, links.values().filter_map(|link| link.mac).collect());
            self.probes.insert(place, probe);
        }
        probes
    }

    /// Records that another host has answered for an address.
    pub(super) fn claimed(&mut self, place: Place) {
        self.probes.entry(place).and_modify(|probe| probe.is_answered = true);
    }

    /// When the next probe ends or is repeated, after an update at `now`.
    pub(crate) fn deadline(&self, now: Instant) -> Option<Instant> {
        let times = self
            .probes
            .values()
            .flat_map(|probe| [probe.sent + ANSWER_TIMEOUT, probe.sent + REPEAT_INTERVAL]);
        times.filter(|time| *time > now).min()
    }

    /// Replaces the results in the reports for the Lease, and returns whether they have changed.
    pub(crate) fn report(&self, reports: &mut AttachmentReports) -> bool {
        let mut has_changed = false;
        for (network, report) in reports {
            let own = self.probes.iter().filter(|(_, probe)| probe.network == *network);
            let results: BTreeMap<IpAddr, bool> =
                own.filter_map(|((_, address), probe)| Some((*address, probe.is_in_use?))).collect();
            has_changed |= results != report.in_use;
            report.in_use = results;
        }
        has_changed
    }
}
