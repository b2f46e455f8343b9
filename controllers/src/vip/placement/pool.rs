//! Assigns addresses to Services of type LoadBalancer that list none: one of a VipNetwork's pool for each address family.
//! A Service keeps its addresses, even across restarts of the controller, which reads them from the Service's status. One
//! that is created again gets its `previous` ones, which other Services get last. One with a sharing key gets the
//! address of others with that key, if it can share it.
//! A new address that turns out to be another device's is replaced; `trials` decides which addresses are still new. When
//! an IPv6 prefix changes, a Service keeps the host part of its address.

mod previous;
mod users;

use std::borrow::Cow;
use std::cell::LazyCell;
use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};

use litek8s_crds::VipService;
use litek8s_crds::detection::in_prefix;

use super::grants::eligible;
use super::memory::Memory;
use super::networks::{self, ActiveNetwork, Networks};
use super::trials::Trials;
use crate::cidr::{self, Range};
use crate::vip::inputs::{Inputs, Network, Service, Unnamed};
use crate::vip::refusal::Refusal;
pub(super) use previous::not_restored;
use users::Users;

/// Returns the inputs with addresses filled in for every Service that lists none. Services first keep the addresses that
/// they have, then get back those that they had; then the others get new ones, the oldest Service first.
pub(crate) fn give<'a>(inputs: &'a Inputs, memory: &Memory, trials: &Trials) -> Cow<'a, Inputs> {
    let mut order: Vec<(&Service, &Unnamed, usize)> = Vec::new();
    for (at, service) in inputs.services.iter().enumerate() {
        order.extend(service.unnamed.as_ref().map(|unnamed| (service, unnamed, at)));
    }
    if order.is_empty() {
        return Cow::Borrowed(inputs);
    }
    order.sort_by_key(|(service, ..)| (service.created, &service.key));
    let networks = networks::judge(inputs, memory);
    // An address has two holders for a moment if a VipAddress of a deleted Service was created late.
    let mut holders: BTreeMap<IpAddr, Vec<&VipService>> = BTreeMap::new();
    let mut placed: BTreeMap<&VipService, Vec<IpAddr>> = BTreeMap::new();
    for address in inputs.addresses.iter().filter(|address| address.managed) {
        let Some(ip) = address.ip() else { continue };
        holders.entry(ip).or_default().push(&address.spec.service);
        placed.entry(&address.spec.service).or_default().push(ip);
    }
    let mut taken = Taken::new(inputs, &networks);
    let doubtful = &inputs.unconfirmed | &trials.occupied();
    // Without a better address, a Service waits for the other device to leave.
    let can_replace = |service: &Service, family| {
        let used = taken.0.iter().chain(memory.given.values().flatten()).chain(&doubtful);
        let used = Taken(used.copied().collect());
        pools(inputs, &networks, service, family).is_ok_and(|pools| used.best_of(&pools, |_| true).is_some())
    };
    let mut kept = BTreeSet::new();
    let mut users = Users::new(inputs, &networks);
    let mut had: BTreeMap<usize, Vec<IpAddr>> = BTreeMap::new();
    for &(service, unnamed, at) in &order {
        // An address that another load balancer implementation wrote counts only if it is a free one of a VipNetwork:
        // ServiceLB of k3s, for example, writes the nodes' own addresses.
        let published = unnamed.had.iter().filter(|&&ip| {
            !unnamed.foreign
                || (networks.of(ip).is_some() && (!taken.0.contains(&ip) || users.have_key_of(service, ip)))
        });
        let before = [memory.given.get(&service.uid), placed.get(&service.key)];
        let before = before.into_iter().flatten().flatten().chain(published);
        let before = Vec::from_iter(before.map(|&ip| renumbered(&networks, service, ip).unwrap_or(ip)));
        for family in families(service) {
            let stays = |ip: &IpAddr| {
                let holders = holders.get(ip).map(Vec::as_slice).unwrap_or_default();
                let is_own = !kept.contains(ip) && (holders.is_empty() || holders.contains(&&service.key));
                // Nobody knows the address yet, so a Service that asks for it comes first.
                let gives_way = trials.is_withheld(service, *ip)
                    && taken.0.contains(ip)
                    && !users.have_key_of(service, *ip);
                cidr::family(*ip) == family
                    && !gives_way
                    && (is_own || users.let_stay(service, *ip, &networks, holders))
                    && may_keep(inputs, &networks, service, *ip)
                    && !(trials.has_failed(service, *ip) && can_replace(service, family))
            };
            if let Some(ip) = before.iter().copied().find(stays) {
                kept.insert(ip);
                users.add(ip, service);
                had.entry(at).or_default().push(ip);
            }
        }
    }
    let lacking =
        order.iter().filter(|(service, _, at)| had.get(at).map_or(0, Vec::len) < families(service).len());
    let lacking = Vec::from_iter(lacking.map(|&(service, _, at)| (service, at)));
    // A VipAddress that no Service has kept is about to be deleted.
    let reserved = LazyCell::new(|| Taken::reserved(inputs, &networks));
    for (service, at, ip) in previous::wishes(inputs, memory, &networks, &lacking) {
        let own = had.entry(at).or_default();
        let is_free = !reserved.0.contains(&ip) && !kept.contains(&ip);
        if own.iter().all(|own| own.is_ipv4() != ip.is_ipv4())
            && !doubtful.contains(&ip)
            && (is_free || users.can_share(service, ip, networks.any_of(ip), &holders))
        {
            kept.insert(ip);
            users.add(ip, service);
            own.push(ip);
        }
    }
    taken.0.extend(kept);
    let mut filled = inputs.clone();
    for (service, unnamed, at) in order {
        let had = had.remove(&at).unwrap_or_default();
        let (mut given, mut lacking) = (Vec::new(), Vec::new());
        for family in families(service) {
            let found = match had.iter().find(|ip| cidr::family(**ip) == family) {
                Some(ip) => Ok(*ip),
                None => pools(inputs, &networks, service, family).and_then(|pools| {
                    let ip = users
                        .shareable(service, &pools, &holders)
                        .map_or_else(|| taken.next(&pools, &doubtful), Ok)?;
                    users.add(ip, service);
                    Ok(ip)
                }),
            };
            match found {
                Ok(ip) => given.push(ip.to_string()),
                Err(refusal) => lacking.push((family, refusal)),
            }
        }
        if unnamed.either && !given.is_empty() {
            lacking.clear();
        }
        (filled.services[at].requested, filled.services[at].lacking) = (given, lacking);
    }
    Cow::Owned(filled)
}

/// The addresses that were assigned to Services that list none, by UID of the Service.
pub(crate) fn given(inputs: &Inputs) -> BTreeMap<String, Vec<IpAddr>> {
    let unnamed = inputs.services.iter().filter(|service| service.unnamed.is_some());
    let addresses = |service: &Service| -> Vec<IpAddr> {
        service.requested.iter().filter_map(|text| cidr::address(text)).collect()
    };
    unnamed.map(|service| (service.uid.clone(), addresses(service))).collect()
}

/// The address that takes the place of one whose prefix no VipNetwork has any more.
fn renumbered(networks: &Networks<'_>, service: &Service, old: IpAddr) -> Option<IpAddr> {
    let following = networks.enabled.values().filter(|network| network.input.detection.follows_prefix);
    let mut asked =
        following.filter(|network| service.accepts(network.input) && networks.any_of(old).is_none());
    asked.find_map(|network| Some(in_prefix(old, network.cidr)).filter(|new| network.has_in_pool(*new)))
}

/// The address families of which a Service gets an address.
fn families(service: &Service) -> Vec<&'static str> {
    let wants = |family: &&str| service.families.iter().any(|wanted| wanted == family);
    let wanted: Vec<&str> = ["IPv4", "IPv6"].into_iter().filter(wants).collect();
    if wanted.is_empty() { vec!["IPv4"] } else { wanted }
}

/// Whether a Service may keep an address. If its VipNetwork is gone or not in force, it may: the address works again
/// when the network returns.
fn may_keep(inputs: &Inputs, networks: &Networks<'_>, service: &Service, ip: IpAddr) -> bool {
    // The address of a deleted pool still lies in the other networks of its LAN.
    let has_lost_pool = |network: &Network| {
        !network.spec.pool.is_empty()
            && !network.has_in_pool(ip)
            && !inputs.networks.iter().any(|network| service.accepts(network))
    };
    networks.any_of(ip).is_none_or(|network| service.accepts(network) || has_lost_pool(network))
        && networks.of(ip).is_none_or(|network| {
            inputs.admits(network.input, &service.key.namespace) && !network.withholds(service, ip)
        })
}

/// The VipNetworks from whose pools a Service may get an address of this family, in the order in which they are tried.
fn pools<'a>(
    inputs: &Inputs,
    networks: &'a Networks<'a>,
    service: &Service,
    family: &'static str,
) -> Result<Vec<&'a ActiveNetwork<'a>>, Refusal> {
    let pools = networks.enabled.values().filter(|network| {
        service.accepts(network.input)
            && (service.asked_pool().is_some() || network.input.spec.auto_assign != Some(false))
            && cidr::family(network.gateway) == family
            && !network.pool.is_empty()
            && inputs.admits(network.input, &service.key.namespace)
    });
    let by_name: Vec<&ActiveNetwork<'_>> = pools.collect();
    if by_name.is_empty() {
        return Err(Refusal::NoPool { family, network: service.asked_pool().cloned() });
    }
    // Within one LAN, the namespace's own pool comes first. Small pools come last, as they are usually meant for one Service.
    let mut pools = by_name.clone();
    pools.sort_by_key(|network| {
        let lan = by_name.iter().position(|other| other.cidr == network.cidr);
        let addresses = network.pool.iter().map(size).fold(0, u128::saturating_add);
        (lan, network.input.spec.namespace_selector.is_none(), Reverse(addresses))
    });
    Ok(pools)
}

/// The addresses that are not free.
pub(crate) struct Taken(BTreeSet<IpAddr>);

impl Taken {
    /// Collects the [reserved](Self::reserved) addresses, and those of all VipAddresses.
    pub(crate) fn new(inputs: &Inputs, networks: &Networks<'_>) -> Self {
        let mut taken = Self::reserved(inputs, networks);
        taken.0.extend(inputs.addresses.iter().filter_map(|address| address.ip()));
        taken
    }

    /// Collects the addresses that Services request and may have, those of other managers' VipAddresses, nodes, gateways
    /// and the API, and the network and broadcast addresses.
    fn reserved(inputs: &Inputs, networks: &Networks<'_>) -> Self {
        let listed = inputs.services.iter().flat_map(|service| eligible(inputs, networks, service));
        let mut all: BTreeSet<IpAddr> = listed.collect();
        all.extend(inputs.addresses.iter().filter(|one| !one.managed).filter_map(|one| one.ip()));
        all.extend(inputs.services.iter().flat_map(|service| &service.withheld));
        all.extend(&inputs.api_vips);
        all.extend(&inputs.servers);
        all.extend(inputs.other_balancers.keys());
        all.extend(inputs.nodes.iter().flat_map(|node| node.addresses.iter().copied()));
        for network in networks.enabled.values() {
            let ends = [network.cidr.network(), network.cidr.broadcast()];
            all.extend(ends.into_iter().filter(|_| network.bgp.is_none()).filter(|&ip| {
                cidr::is_network_address(&network.cidr, ip) || cidr::is_broadcast_address(&network.cidr, ip)
            }));
            all.insert(network.gateway);
        }
        Self(all)
    }

    /// How many addresses of a network's pool are free; `None` if it has no pool.
    pub(crate) fn free(&self, network: &ActiveNetwork<'_>) -> Option<i64> {
        let free =
            |range: &Range| size(range).saturating_sub(self.0.range(range.0..=range.1).count() as u128);
        let free = network.pool.iter().map(free).fold(0, u128::saturating_add);
        (!network.pool.is_empty()).then(|| i64::try_from(free).unwrap_or(i64::MAX))
    }

    /// Takes a free address of these pools. The `doubtful` ones come last, because a node or another device
    /// may have them.
    fn next(&mut self, pools: &[&ActiveNetwork<'_>], doubtful: &BTreeSet<IpAddr>) -> Result<IpAddr, Refusal> {
        let found =
            self.best_of(pools, |ip| !doubtful.contains(ip)).or_else(|| self.best_of(pools, |_| true));
        let Some(ip) = found else {
            let names = pools.iter().map(|network| network.input.name.clone()).collect();
            return Err(Refusal::PoolExhausted(names));
        };
        self.0.insert(ip);
        Ok(ip)
    }

    /// Of the first pool that has a suitable free address: the lowest that no Service has had, or else the one that was
    /// freed first. An unused address of a later pool is not preferred, because that may be a public network.
    fn best_of(&self, pools: &[&ActiveNetwork<'_>], is_suitable: impl Fn(&IpAddr) -> bool) -> Option<IpAddr> {
        let is_free = |ip: &IpAddr| !self.0.contains(ip) && is_suitable(ip);
        pools.iter().find_map(|network| {
            let mut all = network.pool.iter().flat_map(|&(first, last)| {
                std::iter::successors(Some(first), |ip| following(*ip)).take_while(move |ip| *ip <= last)
            });
            all.find(|ip| is_free(ip) && !network.remembered.contains_key(ip)).or_else(|| {
                let freed =
                    network.remembered.iter().filter(|(ip, _)| is_free(ip) && network.has_in_pool(**ip));
                freed.max_by_key(|(_, age)| **age).map(|(ip, _)| *ip)
            })
        })
    }
}

fn following(ip: IpAddr) -> Option<IpAddr> {
    match ip {
        IpAddr::V4(four) => four.to_bits().checked_add(1).map(|bits| Ipv4Addr::from_bits(bits).into()),
        IpAddr::V6(six) => six.to_bits().checked_add(1).map(|bits| Ipv6Addr::from_bits(bits).into()),
    }
}

fn size(&(first, last): &Range) -> u128 {
    (bits(last) - bits(first)).saturating_add(1)
}

fn bits(ip: IpAddr) -> u128 {
    match ip {
        IpAddr::V4(four) => four.to_bits().into(),
        IpAddr::V6(six) => six.to_bits(),
    }
}

#[cfg(test)]
mod tests;
