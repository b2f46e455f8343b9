//! Finds the interface, network and router of a VipNetwork that leaves them out, in this node's own addresses and routes.
//! It never guesses: where two answers are possible, it keeps the one that is in use or reports both. Pure.
//!
//! # Reasons: VipNetwork
//!
//! - `SeveralInterfaces`: A node has the network on several interfaces, so `nodeInterfaces` must choose.
//! - `SeveralRouters`, `NoRouter`: A node has several routers on the network, or none, so `gatewayIP` is needed.
//! - `SeveralPrefixes`: The router advertises several prefixes, so `networkCIDR` must choose.

#[cfg(test)]
mod tests;

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;

use ipnet::IpNet;
use litek8s_crds::attachment::RouterState;
use litek8s_crds::detection::{DetectedLink, is_on_link};
use litek8s_crds::{Finding, VipNetworkSpec};
use litek8s_kernel::Uplinks;
use litek8s_plan::{Interface, Mac};

use super::fitness::finding;
use super::vips::read_mac;
use crate::probe_results::RouterStates;
use crate::probe_targets::{Router, Routers};

/// How many possible links are considered and probed. A flood of router advertisements could offer any number.
const MAX_CANDIDATES: usize = 8;
/// Prefixes whose lifetimes differ by no more than this are advertised together. A router that has changed its prefix
/// sent the old one at least 3 s before (RFC 4861, `MIN_DELAY_BETWEEN_RAS`).
const SAME_ADVERTISEMENT_SECONDS: u32 = 2;

/// One way in which a node can be on a network.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Link {
    pub(crate) interface: String,
    pub(crate) network: IpNet,
    pub(crate) gateway: IpAddr,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum Outcome {
    Found(Link),
    /// The node is not on the network.
    Absent,
    /// Several links are possible, and their routers are being probed.
    Pending,
    /// The node may be on the network, but cannot tell how.
    Undecided(Finding),
}

/// What the node knows.
pub(crate) struct Evidence<'a> {
    pub(crate) node: &'a str,
    pub(crate) interfaces: &'a BTreeMap<String, Interface>,
    /// The interfaces that are ports of a bridge or a bond.
    pub(crate) ports: &'a BTreeSet<String>,
    pub(crate) uplinks: &'a Uplinks,
    pub(crate) routers: &'a RouterStates,
}

/// The search for one VipNetwork.
pub(crate) struct Search<'a> {
    evidence: &'a Evidence<'a>,
    spec: &'a VipNetworkSpec,
    /// The network and router that the cluster uses, and the MAC address of that router.
    in_use: Option<(IpNet, IpAddr)>,
    router_mac: Option<Mac>,
    /// The interface by which this node is attached.
    attached: Option<&'a str>,
}

impl<'a> Search<'a> {
    pub(crate) fn new(
        evidence: &'a Evidence<'a>,
        spec: &'a VipNetworkSpec,
        status: Option<&'a DetectedLink>,
    ) -> Self {
        let status = status.filter(|status| status.in_use(spec).is_some());
        Self {
            evidence,
            spec,
            in_use: status.and_then(|status| status.in_use(spec)),
            router_mac: status.and_then(|status| read_mac(status.router_mac.as_ref()?)),
            attached: status.and_then(|status| status.attached(evidence.node)?.interface.as_deref()),
        }
    }

    /// The result, and the routers whose answers it depends on.
    pub(crate) fn run(&self) -> (Outcome, Routers) {
        let named = self.spec.interface_on(self.evidence.node);
        let usable = self.evidence.interfaces.iter().filter(|(name, link)| {
            let is_ethernet =
                link.up && link.carrier && link.mac.is_some() && !self.evidence.ports.contains(*name);
            if named.is_empty() { is_ethernet } else { named == *name }
        });
        let networks = Vec::from_iter(usable.flat_map(|(name, link)| {
            self.networks(name, link).into_iter().map(move |network| (name.as_str(), network))
        }));
        let candidates = networks.iter().flat_map(|&(interface, network)| {
            let link = move |gateway| Link { interface: interface.to_owned(), network, gateway };
            self.gateways(interface, network).into_iter().map(link)
        });
        let mut candidates = Vec::from_iter(candidates);
        candidates.sort_by_key(|link| !self.is_current(link));
        candidates.truncate(MAX_CANDIDATES);
        let routers = candidates.iter().filter_map(|link| self.router(link)).collect();
        let outcome = match (candidates.is_empty(), networks.first()) {
            (false, _) => self.choose(candidates),
            (true, Some((interface, network))) => {
                let message = format!(
                    "it has {network} on {interface}, but no route through a router there; set gatewayIP"
                );
                Outcome::Undecided(finding("NoRouter", message))
            }
            (true, None) => self.without_address(named).map_or(Outcome::Absent, Outcome::Found),
        };
        (outcome, routers)
    }

    /// The networks on an interface that the VipNetwork can mean.
    fn networks(&self, name: &str, link: &Interface) -> Vec<IpNet> {
        if let Ok(named) = self.spec.network_cidr.parse::<IpNet>() {
            let is_here = !self.spec.interface_on(self.evidence.node).is_empty()
                || link.foreign.iter().any(|own| named.contains(&own.addr()));
            return Vec::from_iter(is_here.then(|| named.trunc()));
        }
        if !self.spec.has_host_parts() {
            let own =
                link.foreign.iter().map(IpNet::trunc).filter(|network| self.spec.allows(*network, None));
            return Vec::from_iter(own.max_by_key(IpNet::prefix_len));
        }
        let advertised = self.evidence.uplinks.advertised.iter();
        let mut advertised = Vec::from_iter(
            advertised.filter(|one| one.interface == name && self.spec.allows(one.network, None)),
        );
        let is_unique_local =
            |network: IpNet| matches!(network, IpNet::V6(network) if network.addr().is_unique_local());
        if advertised.iter().any(|one| !is_unique_local(one.network)) {
            advertised.retain(|one| !is_unique_local(one.network));
        }
        // Many routers never withdraw an old prefix, so it stays until its lifetime has run out. The lifetimes of two
        // routers overtake each other all the time, and so say nothing.
        let has_one_router = self
            .gateways_of_routes(name, None)
            .iter()
            .filter(|gateway| !self.is_lost(name, **gateway))
            .count()
            <= 1;
        let longest =
            advertised.iter().map(|one| one.preferred_seconds).max().filter(|_| has_one_router).unwrap_or(0);
        advertised.retain(|one| one.preferred_seconds.saturating_add(SAME_ADVERTISEMENT_SECONDS) >= longest);
        Vec::from_iter(advertised.iter().map(|one| one.network).collect::<BTreeSet<_>>())
    }

    /// The routers that a network on an interface may have.
    fn gateways(&self, interface: &str, network: IpNet) -> BTreeSet<IpAddr> {
        if let Ok(named) = self.spec.gateway_ip.parse() {
            return [named].into();
        }
        let own = self.gateways_of_routes(interface, Some(network));
        if !own.is_empty() {
            return own;
        }
        // A second interface on a LAN often has no default route, and a router that is off takes its own with it.
        let elsewhere = self.evidence.uplinks.routers.iter().map(|router| router.address);
        let known = self.in_use.map(|(_, gateway)| gateway).filter(|gateway| is_on_link(*gateway, network));
        known.map_or_else(
            || elsewhere.filter(|router| network.contains(router)).collect(),
            |known| [known].into(),
        )
    }

    /// The next hops of an interface's best default routes, or else of its other routes. Without `network`, those of IPv6.
    fn gateways_of_routes(&self, interface: &str, network: Option<IpNet>) -> BTreeSet<IpAddr> {
        let routers = self.evidence.uplinks.routers.iter().filter(|router| {
            router.interface == interface
                && network.map_or(router.address.is_ipv6(), |network| is_on_link(router.address, network))
        });
        let best = routers.clone().filter_map(|router| router.default_metric).min();
        routers.filter(|router| router.default_metric == best).map(|router| router.address).collect()
    }

    /// The link in use, on an interface that is down, has lost its lease, or is there only for VIPs.
    fn without_address(&self, named: &str) -> Option<Link> {
        let (network, gateway) = self.in_use?;
        let name = Some(named).filter(|name| !name.is_empty()).or(self.attached)?;
        let mut own = self.evidence.interfaces.get(name)?.foreign.iter().map(IpNet::addr);
        let is_elsewhere = match network {
            IpNet::V4(_) => own.any(
                |own| matches!(own, IpAddr::V4(four) if !four.is_link_local() && !network.contains(&own)),
            ),
            // The router's MAC address shows whether the node has moved.
            IpNet::V6(_) => false,
        };
        (!is_elsewhere).then(|| Link { interface: name.to_owned(), network, gateway })
    }

    fn choose(&self, mut candidates: Vec<Link>) -> Outcome {
        let current = candidates.iter().find(|link| self.is_current(link)).cloned();
        let mac = |link: &Link| self.state(link).mac();
        let is_probing =
            candidates.len() > 1 && candidates.iter().any(|link| self.state(link) == RouterState::Probing);
        if is_probing {
            return current.map_or(Outcome::Pending, Outcome::Found);
        }
        // Interfaces behind one router are on one LAN, as cable and Wi-Fi often are. Any of them would do.
        let first = candidates.first().and_then(mac);
        let is_one_lan = first.is_some() && candidates.iter().all(|link| mac(link) == first);
        let is_on_known_lan = |link: &Link| self.router_mac.is_some() && mac(link) == self.router_mac;
        let answers = |link: &Link| matches!(self.state(link), RouterState::Answers(_));
        if is_one_lan || narrow(&mut candidates, |link| is_on_known_lan(link) && answers(link)) {
            narrow(&mut candidates, answers);
            let rank = |link: &Link| {
                (self.metric(&link.interface, link.network), self.attached != Some(&link.interface))
            };
            let best = candidates.iter().min_by_key(|link| rank(link)).map(|link| link.interface.clone());
            narrow(&mut candidates, |link| Some(&link.interface) == best.as_ref());
        }
        narrow(&mut candidates, |link| self.attached == Some(&link.interface));
        let interfaces = BTreeSet::from_iter(candidates.iter().map(|link| link.interface.clone()));
        if interfaces.len() == 1 {
            narrow(&mut candidates, answers);
            narrow(&mut candidates, |link| self.in_use.is_some_and(|(network, _)| network == link.network));
            narrow(&mut candidates, |link| self.in_use.is_some_and(|(_, gateway)| gateway == link.gateway));
        }
        match candidates.as_slice() {
            [only] => Outcome::Found(only.clone()),
            several => Outcome::Undecided(ambiguity(several)),
        }
    }

    fn is_current(&self, link: &Link) -> bool {
        self.attached == Some(&link.interface) && self.in_use == Some((link.network, link.gateway))
    }

    /// The metric of the interface's default route, by which the node itself prefers it.
    fn metric(&self, interface: &str, network: IpNet) -> u32 {
        let routers = self.evidence.uplinks.routers.iter();
        let own =
            routers.filter(|router| router.interface == interface && is_on_link(router.address, network));
        own.filter_map(|router| router.default_metric).min().unwrap_or(u32::MAX)
    }

    fn router(&self, link: &Link) -> Option<Router> {
        self.router_at(&link.interface, link.gateway)
    }

    fn router_at(&self, interface: &str, address: IpAddr) -> Option<Router> {
        let link = self.evidence.interfaces.get(interface)?;
        let is_probed = link.mac.is_some() && link.foreign.iter().all(|own| own.addr() != address);
        is_probed.then(|| Router { interface: interface.to_owned(), index: link.index, address })
    }

    fn state(&self, link: &Link) -> RouterState {
        let state = |router| self.evidence.routers.get(&router).copied().unwrap_or(RouterState::Probing);
        self.router(link).map_or(RouterState::NotProbed, state)
    }

    fn is_lost(&self, interface: &str, gateway: IpAddr) -> bool {
        let state = self.router_at(interface, gateway).and_then(|router| self.evidence.routers.get(&router));
        matches!(state, Some(RouterState::Lost(_) | RouterState::Silent))
    }
}

/// Keeps the links for which `is_better` holds, if there are any. Returns whether there are.
fn narrow(links: &mut Vec<Link>, is_better: impl Fn(&Link) -> bool) -> bool {
    let has_better = links.iter().any(&is_better);
    links.retain(|link| !has_better || is_better(link));
    has_better
}

fn ambiguity(links: &[Link]) -> Finding {
    let list = |text: fn(&Link) -> String| Vec::from_iter(links.iter().map(text).collect::<BTreeSet<_>>());
    let (interfaces, networks) = (list(|link| link.interface.clone()), list(|link| link.network.to_string()));
    if interfaces.len() > 1 {
        let message = format!(
            "the network is on {}, and the same router does not answer on each; choose one in nodeInterfaces",
            interfaces.join(" and ")
        );
        finding("SeveralInterfaces", message)
    } else if networks.len() > 1 {
        finding(
            "SeveralPrefixes",
            format!("{} are advertised; choose one with networkCIDR", networks.join(" and ")),
        )
    } else {
        let routers = list(|link| link.gateway.to_string()).join(" and ");
        finding("SeveralRouters", format!("its routes use {routers}; choose one with gatewayIP"))
    }
}
