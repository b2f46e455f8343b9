//! The Services at each address while pools are handed out, so that those with one sharing key come together and stay
//! together. Pure.

use std::collections::BTreeMap;
use std::net::IpAddr;

use litek8s_crds::VipService;

use crate::vip::inputs::{Inputs, Network, Service};
use crate::vip::placement::grants::eligible;
use crate::vip::placement::networks::{ActiveNetwork, Networks};
use crate::vip::placement::sharing::{self, Conflict};

pub(super) struct Users<'a> {
    /// The Services that name an address, and those that have got it from a pool so far.
    by_address: BTreeMap<IpAddr, Vec<&'a Service>>,
    /// The Services that name no address.
    unnamed: BTreeMap<&'a VipService, &'a Service>,
}

impl<'a> Users<'a> {
    pub(super) fn new(inputs: &'a Inputs, networks: &Networks<'_>) -> Self {
        let mut users = Self { by_address: BTreeMap::new(), unnamed: BTreeMap::new() };
        let is_needed = inputs.services.iter().any(|service| service.sharing.is_some());
        for service in inputs.services.iter().filter(|_| is_needed) {
            eligible(inputs, networks, service).for_each(|ip| users.add(ip, service));
            users.unnamed.extend(service.unnamed.as_ref().map(|_| (&service.key, service)));
        }
        users
    }

    pub(super) fn add(&mut self, ip: IpAddr, service: &'a Service) {
        self.by_address.entry(ip).or_default().push(service);
    }

    fn of(&self, ip: IpAddr) -> impl Iterator<Item = &'a Service> {
        self.by_address.get(&ip).into_iter().flatten().copied()
    }

    /// Whether a Service at this address has the sharing key of `service`.
    pub(super) fn have_key_of(&self, service: &Service, ip: IpAddr) -> bool {
        let key = service.sharing_key();
        key.is_some() && self.of(ip).any(|user| user.sharing_key() == key)
    }

    /// Whether a Service keeps an address that others have too: while key and namespace allow it. `holders` are the
    /// Services that its VipAddresses name. One that merely asks for the address has no say.
    pub(super) fn let_stay(
        &self,
        service: &Service,
        ip: IpAddr,
        networks: &Networks<'_>,
        holders: &[&VipService],
    ) -> bool {
        let network = networks.any_of(ip);
        let present = self.of(ip).filter(|user| user.unnamed.is_some() || holders.contains(&&user.key));
        let to_come = holders.iter().filter_map(|holder| self.unnamed.get(*holder).copied());
        service.sharing_key().is_some()
            && present.chain(to_come).all(|user| {
                !matches!(
                    sharing::conflict(service, user, network),
                    Some(Conflict::Key | Conflict::Namespace)
                )
            })
    }

    /// The lowest address of these pools that a Service can share.
    pub(super) fn shareable(
        &self,
        service: &Service,
        pools: &[&ActiveNetwork<'_>],
        holders: &BTreeMap<IpAddr, Vec<&VipService>>,
    ) -> Option<IpAddr> {
        service.sharing_key()?;
        pools.iter().find_map(|network| {
            let used = network.pool.iter().flat_map(|&(first, last)| self.by_address.range(first..=last));
            used.map(|(&ip, _)| ip).find(|&ip| self.can_share(service, ip, Some(network.input), holders))
        })
    }

    /// Whether a Service can share an address with all who have it. While nobody has it, those who ask for it count, and
    /// must be of its namespace: the Service would come before them.
    pub(super) fn can_share(
        &self,
        service: &Service,
        ip: IpAddr,
        network: Option<&Network>,
        holders: &BTreeMap<IpAddr, Vec<&VipService>>,
    ) -> bool {
        let Some(users) = self.by_address.get(&ip) else { return false };
        let fits = |user: &&Service| sharing::conflict(service, user, network).is_none();
        let has_it = |user: &&Service| {
            user.unnamed.is_some()
                || user.is_incumbent(ip)
                || holders.get(&ip).is_some_and(|holders| holders.contains(&&user.key))
        };
        if users.iter().any(has_it) {
            users.iter().all(|user| !has_it(user) || fits(user))
        } else {
            users.iter().all(|user| fits(user) && user.key.namespace == service.key.namespace)
        }
    }
}
