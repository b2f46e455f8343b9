//! The Services at each address while pools are handed out, so that those with one sharing key come together and stay
//! together. Pure.

use std::collections::BTreeMap;
use std::net::IpAddr;

use litek8s_crds::VipService;

use crate::vip::claims::eligible;
use crate::vip::facts::{Facts, ServiceFact};
use crate::vip::networks::{Network, Networks};
use crate::vip::sharing::{Conflict, Sharing};

pub(super) struct Users<'a> {
    sharing: &'a Sharing,
    /// The Services that name an address, and those that have got it from a pool so far.
    by_address: BTreeMap<IpAddr, Vec<&'a ServiceFact>>,
    /// The Services that name no address.
    unnamed: BTreeMap<&'a VipService, &'a ServiceFact>,
}

impl<'a> Users<'a> {
    pub(super) fn new(facts: &'a Facts, networks: &Networks<'_>, sharing: &'a Sharing) -> Self {
        let mut users = Self { sharing, by_address: BTreeMap::new(), unnamed: BTreeMap::new() };
        for service in facts.services.iter().filter(|_| !sharing.terms.is_empty()) {
            eligible(facts, networks, service).for_each(|ip| users.add(ip, service));
            users.unnamed.extend(service.unnamed.as_ref().map(|_| (&service.key, service)));
        }
        users
    }

    pub(super) fn add(&mut self, ip: IpAddr, service: &'a ServiceFact) {
        self.by_address.entry(ip).or_default().push(service);
    }

    fn of(&self, ip: IpAddr) -> impl Iterator<Item = &'a ServiceFact> {
        self.by_address.get(&ip).into_iter().flatten().copied()
    }

    /// Whether a Service at this address has the sharing key of `service`.
    pub(super) fn have_key_of(&self, service: &ServiceFact, ip: IpAddr) -> bool {
        let key = self.sharing.key(service);
        key.is_some() && self.of(ip).any(|user| self.sharing.key(user) == key)
    }

    /// Whether a Service keeps an address that others have too: while key and namespace allow it. `holders` are the
    /// Services that its VipAddresses name. One that merely asks for the address has no say.
    pub(super) fn let_stay(
        &self,
        service: &ServiceFact,
        ip: IpAddr,
        networks: &Networks<'_>,
        holders: &[&VipService],
    ) -> bool {
        let network = networks.name_of(ip).unwrap_or_default();
        let present = self.of(ip).filter(|user| user.unnamed.is_some() || holders.contains(&&user.key));
        let to_come = holders.iter().filter_map(|holder| self.unnamed.get(*holder).copied());
        self.sharing.key(service).is_some()
            && present.chain(to_come).all(|user| {
                !matches!(
                    self.sharing.conflict(service, user, network),
                    Some(Conflict::Key | Conflict::Namespace)
                )
            })
    }

    /// The lowest address of these pools that a Service can share with all who have it. While nobody has it, those who
    /// ask for it count, and must be of its namespace: the Service would come before them.
    pub(super) fn shareable(
        &self,
        service: &ServiceFact,
        pools: &[&Network<'_>],
        holders: &BTreeMap<IpAddr, Vec<&VipService>>,
    ) -> Option<IpAddr> {
        self.sharing.key(service)?;
        pools.iter().find_map(|network| {
            let mut used = network.pool.iter().flat_map(|&(first, last)| self.by_address.range(first..=last));
            let fits =
                |user: &&ServiceFact| self.sharing.conflict(service, user, &network.fact.name).is_none();
            used.find_map(|(&ip, users)| {
                let has_it = |user: &&ServiceFact| {
                    user.unnamed.is_some()
                        || self.sharing.is_incumbent(user, ip)
                        || holders.get(&ip).is_some_and(|holders| holders.contains(&&user.key))
                };
                let is_shareable = if users.iter().any(has_it) {
                    users.iter().all(|user| !has_it(user) || fits(user))
                } else {
                    users.iter().all(|user| fits(user) && user.key.namespace == service.key.namespace)
                };
                is_shareable.then_some(ip)
            })
        })
    }
}
