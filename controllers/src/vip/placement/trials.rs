//! Tracks pool addresses that were just given out, so that a Service gets another one if some device already uses it.
//!
//! A node first probes the address, which is withheld from the Service until then. After that it is on trial until it has
//! worked, because a device may be slow to answer. From then on it never changes, whoever claims it, because clients may
//! know it. A controller that restarts cannot tell which published addresses have worked, so it assumes that all have.

use std::borrow::Cow;
use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;

use jiff::{SignedDuration, Timestamp};
use litek8s_crds::PoolProbe;

use crate::cidr;
use crate::runtime::later;
use crate::vip::inputs::{Address, Inputs, Network, Service};

/// How long an address is withheld while no result of its probes arrives.
const PROBE_TIMEOUT: SignedDuration = SignedDuration::from_secs(5);
/// How long an address has to be ready to pass its trial. An agent still removes a new address if a slow device answers
/// its probe within 2 s.
const TRIAL_PERIOD: SignedDuration = SignedDuration::from_secs(5);
/// How long pools prefer other addresses to one that a device was found to use.
const SKIP_PERIOD: SignedDuration = SignedDuration::from_secs(600);

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Trial {
    /// The address is withheld until a node has probed it.
    ProbingSince(Timestamp),
    /// It is withheld, because a device has answered.
    InUse,
    /// It is published, and its holder has not reported on it yet.
    Pending,
    ReadySince(Timestamp),
    /// Its node reports that another device uses it.
    Failed,
}

impl Trial {
    fn is_withheld(self) -> bool {
        matches!(self, Self::ProbingSince(_) | Self::InUse)
    }
}

/// The addresses on trial, and those that have failed one.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) struct Trials {
    /// By UID of the Service, and address.
    running: BTreeMap<(String, IpAddr), Trial>,
    /// When each address was last reported as used by another device.
    occupied: BTreeMap<IpAddr, Timestamp>,
}

impl Trials {
    /// The trials, updated with what the nodes report.
    pub(super) fn observe(&self, inputs: &Inputs) -> Self {
        let mut next = Self { running: BTreeMap::new(), occupied: self.occupied.clone() };
        next.occupied.retain(|_, last| inputs.now < later(*last, SKIP_PERIOD));
        let objects = by_ip(inputs);
        for (key @ (_, ip), &trial) in &self.running {
            let object = objects.get(ip).filter(|object| !object.deleting);
            let network = probed_network(inputs, *ip).filter(|_| object.is_none() && trial.is_withheld());
            if let Some(network) = network {
                let trial = match (network.is_in_use(*ip), trial) {
                    (Some(true), _) => {
                        next.occupied.insert(*ip, inputs.now);
                        Trial::InUse
                    }
                    (None, Trial::ProbingSince(since)) if later(since, PROBE_TIMEOUT) <= inputs.now => {
                        Trial::Pending
                    }
                    (None, _) => trial,
                    (Some(false), _) => Trial::Pending,
                };
                next.running.insert(key.clone(), trial);
                continue;
            }
            let trial = match (trial, object) {
                (Trial::ReadySince(since), _) if later(since, TRIAL_PERIOD) <= inputs.now => continue,
                (_, Some(object)) if object.conflict.is_some() && !object.was_ready() => {
                    next.occupied.insert(*ip, inputs.now);
                    Trial::Failed
                }
                (Trial::ReadySince(_), _) => trial,
                (Trial::InUse, None) if next.occupied.contains_key(ip) => trial,
                (_, Some(object)) if object.was_ready() => Trial::ReadySince(inputs.now),
                (Trial::ProbingSince(_) | Trial::InUse | Trial::Pending | Trial::Failed, _) => Trial::Pending,
            };
            next.running.insert(key.clone(), trial);
        }
        next
    }

    /// Starts a trial for each pool address in `inputs` that is new to its Service, and ends the trials of addresses that
    /// were given up. `given` holds the pool addresses of the previous decision, by UID of the Service.
    pub(super) fn start(self, inputs: &Inputs, given: &BTreeMap<String, Vec<IpAddr>>) -> Self {
        let (mut running, objects) = (BTreeMap::new(), by_ip(inputs));
        for service in &inputs.services {
            let Some(unnamed) = &service.unnamed else { continue };
            for ip in service.requested.iter().filter_map(|text| cidr::address(text)) {
                let may_have_worked = unnamed.had.contains(&ip)
                    || given.get(&service.uid).is_some_and(|given| given.contains(&ip))
                    || objects.get(&ip).is_some_and(|one| one.was_ready() || one.spec.service == service.key);
                let key = (service.uid.clone(), ip);
                let can_probe = !objects.contains_key(&ip) && probed_network(inputs, ip).is_some();
                let first = if can_probe { Trial::ProbingSince(inputs.now) } else { Trial::Pending };
                let trial = self.running.get(&key).copied().or((!may_have_worked).then_some(first));
                running.extend(trial.map(|trial| (key, trial)));
            }
        }
        Self { running, ..self }
    }

    /// Whether another device uses an address that has never worked for this Service.
    pub(super) fn has_failed(&self, service: &Service, ip: IpAddr) -> bool {
        self.occupied.contains_key(&ip)
            && matches!(self.running.get(&(service.uid.clone(), ip)), Some(Trial::InUse | Trial::Failed))
    }

    /// Whether an address was chosen for this Service, but is not published yet.
    pub(super) fn is_withheld(&self, service: &Service, ip: IpAddr) -> bool {
        self.running.get(&(service.uid.clone(), ip)).is_some_and(|trial| trial.is_withheld())
    }

    /// Takes the addresses that are withheld away from their Services.
    pub(super) fn withhold(&self, inputs: &mut Cow<'_, Inputs>) {
        let mut withheld: BTreeMap<&str, Vec<IpAddr>> = BTreeMap::new();
        self.withheld().for_each(|(service, ip)| withheld.entry(service).or_default().push(*ip));
        if withheld.is_empty() {
            return;
        }
        for service in &mut inputs.to_mut().services {
            service.withheld = withheld.remove(service.uid.as_str()).unwrap_or_default();
            service
                .requested
                .retain(|text| cidr::address(text).is_none_or(|ip| !service.withheld.contains(&ip)));
        }
    }

    /// The `status.probe` of each VipNetwork that has addresses withheld.
    pub(super) fn probes(&self, inputs: &Inputs) -> BTreeMap<String, PoolProbe> {
        let mut probes: BTreeMap<String, PoolProbe> = BTreeMap::new();
        for ip in self.withheld().map(|(_, ip)| *ip).collect::<BTreeSet<IpAddr>>() {
            let Some(network) = probed_network(inputs, ip) else { continue };
            let probe = probes.entry(network.name.clone()).or_default();
            probe.node_name = network.membership.prober.iter().map(|prober| prober.node.as_str()).collect();
            if probe.addresses.len() < PoolProbe::MAX_ADDRESSES {
                probe.addresses.push(ip.to_string());
            }
        }
        probes
    }

    /// When the next address is published without a result of its probes.
    pub(super) fn deadline(&self) -> Option<Timestamp> {
        let since = |trial: &Trial| if let Trial::ProbingSince(since) = trial { Some(*since) } else { None };
        Some(later(self.running.values().filter_map(since).min()?, PROBE_TIMEOUT))
    }

    fn withheld(&self) -> impl Iterator<Item = &(String, IpAddr)> {
        self.running.iter().filter(|(_, trial)| trial.is_withheld()).map(|(key, _)| key)
    }

    /// The addresses that other devices were recently found to use.
    pub(super) fn occupied(&self) -> BTreeSet<IpAddr> {
        self.occupied.keys().copied().collect()
    }
}

/// The VipNetwork of an address, if a node can probe it.
fn probed_network(inputs: &Inputs, ip: IpAddr) -> Option<&Network> {
    let contains =
        |network: &&Network| cidr::network(&network.spec.network_cidr).is_some_and(|cidr| cidr.contains(&ip));
    let probed =
        inputs.networks.iter().filter(|network| network.membership.prober.is_some()).filter(contains);
    probed.min_by_key(|network| (!network.has_in_pool(ip), &network.name))
}

fn by_ip(inputs: &Inputs) -> BTreeMap<IpAddr, &Address> {
    inputs.addresses.iter().filter_map(|address| Some((address.ip()?, address))).collect()
}
