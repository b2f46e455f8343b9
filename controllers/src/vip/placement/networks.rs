//! Validates the VipNetworks, decides which overlapping ones are in force, and normalises their `sourceCIDRs`.
//!
//! # Reasons: VipNetwork
//!
//! - `InvalidNetworkCIDR`, `InvalidGatewayIP`, `InvalidSourceCIDR`, `InvalidPool`: That field is invalid, so the
//!   network has no effect.

mod lan;

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;

use ipnet::IpNet;
use litek8s_crds::BgpAdvertisement;
use litek8s_crds::detection::is_on_link;

use super::memory::Memory;
use crate::cidr::{self, Range, range};
use crate::vip::inputs::{AddressKey, Inputs, Network, Node, Service};

/// A VipNetwork in force.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct ActiveNetwork<'a> {
    pub(crate) input: &'a Network,
    pub(crate) cidr: IpNet,
    pub(crate) gateway: IpAddr,
    pub(crate) bgp: Option<&'a BgpAdvertisement>,
    /// The shortest list of networks that covers the `sourceCIDRs`.
    pub(crate) sources: Vec<IpNet>,
    /// The address ranges of the pool.
    pub(crate) pool: Vec<Range>,
    /// The addresses that Services have or had. The higher the number, the longer ago an address was freed.
    pub(crate) remembered: BTreeMap<IpAddr, usize>,
    /// The addresses outside the pool that Services have or had, and may therefore ask for.
    exempt: BTreeSet<AddressKey>,
    /// Corrections that were made to the specification, for people.
    pub(crate) warnings: Vec<String>,
}

/// Why a VipNetwork is not in force.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum NetworkProblem {
    /// It is invalid. Existing VipAddresses of it stay as they are.
    NotAccepted { reason: &'static str, message: String },
    /// The nodes have not found its link. Existing VipAddresses of it stay as they are.
    Undetected { reason: &'static str, message: String },
    /// It overlaps with a VipNetwork that is in force. Its VipAddresses are deleted.
    Overlaps { message: String },
    /// It could share its LAN, but another pool has one of its addresses. Existing VipAddresses of it stay as they are.
    PoolsOverlap { message: String },
}

/// All VipNetworks by name, divided into those in force and those refused.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) struct Networks<'a> {
    pub(crate) enabled: BTreeMap<&'a str, ActiveNetwork<'a>>,
    pub(crate) refused: BTreeMap<&'a str, NetworkProblem>,
    /// The CIDRs of the refused networks, so that an error can name them instead of "no network".
    disabled: Vec<(IpNet, &'a Network)>,
    /// The networks that are [frozen](Self::frozen). The addresses of their pools wait for them.
    waiting: Vec<&'a Network>,
    /// The addresses in use whose network the pools do not decide.
    pinned: BTreeMap<IpAddr, &'a Network>,
}

impl<'a> Networks<'a> {
    /// The network in force that an address belongs to. Of those that share a LAN, it is the one with the address in its
    /// pool. An address outside all pools belongs to the one that allows the most, or else to the oldest.
    pub(crate) fn of(&self, ip: IpAddr) -> Option<&ActiveNetwork<'a>> {
        if let Some(network) = self.pinned.get(&ip) {
            return self.enabled.get(network.name.as_str());
        }
        let on_lan = self.enabled.values().filter(|network| network.cidr.contains(&ip));
        let best = on_lan.min_by_key(|network| {
            let Network { spec, created, .. } = network.input;
            let strictness = spec.pool_only.map_or(1, |is_strict| 2 * u8::from(is_strict));
            (!network.has_in_pool(ip), strictness, spec.namespace_selector.is_some(), *created)
        });
        best.filter(|best| best.pool.is_empty() || best.has_in_pool(ip) || self.waiting_for(ip).is_none())
    }

    /// The refused network that an address belongs to, if [`Self::of`] finds none.
    pub(crate) fn disabled_of(&self, ip: IpAddr) -> Option<&'a Network> {
        let containing =
            || self.disabled.iter().find(|(cidr, _)| cidr.contains(&ip)).map(|&(_, network)| network);
        self.pinned.get(&ip).copied().or_else(|| self.waiting_for(ip)).or_else(containing)
    }

    fn waiting_for(&self, ip: IpAddr) -> Option<&'a Network> {
        self.waiting.iter().copied().find(|network| network.has_in_pool(ip))
    }

    /// The network that contains an address, whether it is in force or not.
    pub(crate) fn any_of(&self, ip: IpAddr) -> Option<&'a Network> {
        self.of(ip).map(|network| network.input).or_else(|| self.disabled_of(ip))
    }

    /// Whether a network exists but cannot be used, so that its VipAddresses stay unchanged.
    pub(crate) fn frozen(&self, name: &str) -> bool {
        matches!(
            self.refused.get(name),
            Some(
                NetworkProblem::NotAccepted { .. }
                    | NetworkProblem::Undetected { .. }
                    | NetworkProblem::PoolsOverlap { .. }
            )
        )
    }
}

impl ActiveNetwork<'_> {
    /// Whether a Service cannot have one of its addresses, because that is outside the pool. A Service that names no
    /// address has only those that it already had.
    pub(crate) fn withholds(&self, service: &Service, ip: IpAddr) -> bool {
        let is_new = || service.unnamed.is_none() && !self.exempt.contains(&(service.key.clone(), ip));
        !self.has_in_pool(ip)
            && self.input.spec.pool_only.unwrap_or_else(|| !self.pool.is_empty() && is_new())
    }

    /// Adds what is known about the past of its addresses.
    fn remembering(mut self, inputs: &Inputs, memory: &Memory) -> Self {
        if self.pool.is_empty() {
            return self;
        }
        let entries = memory.allocations.of(self.input);
        let is_limit_new = entries.is_none();
        let entries = entries.unwrap_or_default();
        self.remembered = entries.iter().enumerate().rev().map(|(age, entry)| (entry.ip, age)).collect();
        let mut had = Vec::from_iter(entries.iter().map(|entry| (&entry.service, entry.ip)));
        let placed = inputs.addresses.iter().filter(|address| address.managed);
        had.extend(placed.filter_map(|address| Some((&address.spec.service, address.ip()?))));
        for service in &inputs.services {
            // A Service without endpoints has its address only in its request.
            let requested = service.requested.iter().filter(|_| is_limit_new && service.history.is_known);
            let requested = requested.filter_map(|text| cidr::address(text));
            had.extend(
                requested.chain(service.history.published.iter().copied()).map(|ip| (&service.key, ip)),
            );
        }
        had.retain(|(_, ip)| self.cidr.contains(ip) && !self.has_in_pool(*ip));
        self.exempt = had.into_iter().map(|(service, ip)| (service.clone(), ip)).collect();
        self
    }

    pub(crate) fn has_in_pool(&self, ip: IpAddr) -> bool {
        self.pool.iter().any(|&(first, last)| (first..=last).contains(&ip))
    }

    /// Whether the network selects a node, and has an interface for it.
    pub(crate) fn reaches(&self, node: &Node) -> bool {
        self.input.spec.includes(&node.name, &node.labels)
    }

    /// Whether nothing is known against a node passing the network's traffic on to other nodes.
    pub(crate) fn can_forward(&self, node: &str) -> bool {
        !self.input.membership.not_forwarding.contains(node)
    }

    /// The prefix length of its VIPs. Agents take a host address for one that is advertised by BGP.
    pub(crate) fn prefix_len(&self) -> u8 {
        if self.bgp.is_some() { self.cidr.max_prefix_len() } else { self.cidr.prefix_len() }
    }

    /// Whether two nodes have the same router, so that each can probe the other's VIPs.
    pub(crate) fn are_neighbours(&self, one: &str, other: &str) -> bool {
        let router = |node: &str| {
            let own = self.bgp.iter().flat_map(|bgp| &bgp.node_gateways).find(|own| own.node_name == node);
            own.map_or(Some(self.gateway), |own| cidr::address(&own.gateway_ip))
        };
        router(one) == router(other)
    }

    /// Whether the successors of a VIP advertise it too.
    pub(crate) fn is_anycast(&self, has_egress: bool) -> bool {
        self.bgp.is_some_and(|bgp| bgp.is_anycast(has_egress))
    }

    /// The name of the interface by which a node is connected to the network.
    pub(crate) fn interface(&self, node: &str) -> &str {
        self.input.spec.interface_on(node)
    }
}

/// Validates all VipNetworks. Of overlapping ones that cannot share their LAN, those with VipAddresses win, then the more
/// specific, then the older, then the first by name.
///
/// A network only loses to one that is in force itself. A network whose VipAddresses are being
/// recreated still counts as having them.
pub(crate) fn judge<'a>(inputs: &'a Inputs, memory: &Memory) -> Networks<'a> {
    let moving = memory.intents.values().filter_map(|intent| intent.network.as_deref());
    let occupied: BTreeSet<&str> = inputs
        .addresses
        .iter()
        .filter(|address| address.managed)
        .map(|address| address.spec.network.as_str())
        .chain(moving)
        .collect();
    let mut networks = Networks::default();
    let mut usable = Vec::new();
    for input in &inputs.networks {
        match read(input) {
            Ok(network) => usable.push(network),
            Err(problem) => {
                if let Some(cidr) = cidr::network(&input.spec.network_cidr) {
                    networks.disabled.push((cidr, input));
                }
                networks.refused.insert(&input.name, problem);
            }
        }
    }
    usable.sort_by_key(|network| {
        let input = network.input;
        let prefix = std::cmp::Reverse(network.cidr.prefix_len());
        (!occupied.contains(input.name.as_str()), prefix, input.created, &input.name)
    });
    for network in usable {
        let problem = networks.enabled.values().find_map(|winner| lan::conflict(&network, winner, &occupied));
        if let Some(problem) = problem {
            networks.disabled.push((network.cidr, network.input));
            networks.refused.insert(&network.input.name, problem);
        } else {
            networks.enabled.insert(&network.input.name, network.remembering(inputs, memory));
        }
    }
    networks.disabled.sort_by_key(|&(cidr, network)| (cidr, &network.name));
    networks.waiting = inputs.networks.iter().filter(|network| networks.frozen(&network.name)).collect();
    networks.waiting.sort_by_key(|&network| &network.name);
    networks.pinned = lan::pinned(inputs, memory, &networks);
    networks
}

fn read(input: &Network) -> Result<ActiveNetwork<'_>, NetworkProblem> {
    let refuse = |reason, message| NetworkProblem::NotAccepted { reason, message };
    // The API cannot compare IPv6 addresses. This comes first, because no node may find a link for such a pool.
    if let Some(text) = input.spec.pool.iter().find(|text| text.contains('-') && range(text).is_none()) {
        let message =
            format!("pool: {text} is not a range: give two addresses of one family, the lower address first");
        return Err(refuse("InvalidPool", message));
    }
    if let Some((reason, message)) = input.detection.problem.clone() {
        return Err(NetworkProblem::Undetected { reason, message });
    }
    let (spec, bgp) = (&input.spec, input.spec.bgp.as_ref());
    let cidr = cidr::network(&spec.network_cidr)
        .ok_or_else(|| refuse("InvalidNetworkCIDR", format!("{} is not a network", spec.network_cidr)))?
        .trunc();
    let gateway = cidr::address(&spec.gateway_ip)
        .ok_or_else(|| refuse("InvalidGatewayIP", format!("{} is not an address", spec.gateway_ip)))?;
    if bgp.is_none() && !is_on_link(gateway, cidr) {
        return Err(refuse("InvalidGatewayIP", format!("gatewayIP {gateway} is not within {cidr}")));
    }
    if cidr::is_network_address(&cidr, gateway) || cidr::is_broadcast_address(&cidr, gateway) {
        let message =
            format!("gatewayIP {gateway} is the network address or the broadcast address of {cidr}");
        return Err(refuse("InvalidGatewayIP", message));
    }
    let mut sources = Vec::new();
    for text in &spec.source_cidrs {
        let source = cidr::network(text)
            .ok_or_else(|| refuse("InvalidSourceCIDR", format!("sourceCIDRs: {text} is not a network")))?;
        if source.addr().is_ipv4() != cidr.addr().is_ipv4() {
            let message = format!("sourceCIDRs: {text} is not in the same address family as {cidr}");
            return Err(refuse("InvalidSourceCIDR", message));
        }
        sources.push(source);
    }
    let (sources, warnings) = normalise(cidr, &sources);
    let mut pool = Vec::new();
    for text in &spec.pool {
        let inside = range(text).filter(|(first, last)| cidr.contains(first) && cidr.contains(last));
        pool.push(inside.ok_or_else(|| {
            refuse("InvalidPool", format!("pool: {text} is not a network, range or address within {cidr}"))
        })?);
    }
    let (remembered, exempt) = Default::default();
    Ok(ActiveNetwork { input, cidr, gateway, bgp, sources, pool: merged(pool), remembered, exempt, warnings })
}

/// Merges overlapping ranges, and sorts them.
pub(crate) fn merged(mut ranges: Vec<Range>) -> Vec<Range> {
    ranges.sort_unstable();
    let mut all: Vec<Range> = Vec::new();
    for (first, last) in ranges {
        match all.last_mut() {
            Some(before) if first <= before.1 => before.1 = before.1.max(last),
            Some(_) | None => all.push((first, last)),
        }
    }
    all
}

/// The shortest sorted list that covers `sources`, and warnings about what was changed. Parts within the VIP network
/// itself are dropped, because they are reached without its router.
pub(crate) fn normalise(network: IpNet, sources: &[IpNet]) -> (Vec<IpNet>, Vec<String>) {
    let mut warnings = Vec::new();
    let mut masked = BTreeSet::new();
    for source in sources {
        let net = source.trunc();
        if net != *source {
            warnings.push(format!("{source} has host bits set, and is treated as {net}"));
        }
        if !masked.insert(net) {
            warnings.push(format!("{net} is listed more than once"));
        }
    }
    if let Some(&all) = masked.iter().find(|net| net.prefix_len() == 0) {
        return (vec![all], warnings);
    }
    let mut kept = Vec::new();
    for net in &masked {
        if let Some(wider) = masked.iter().find(|wider| *wider != net && wider.contains(net)) {
            warnings.push(format!("{net} lies within {wider} and is ignored"));
        } else if network.contains(net) {
            warnings.push(format!("{net} lies within the network {network} itself and is ignored"));
        } else {
            kept.push(*net);
        }
    }
    (kept, warnings)
}

#[cfg(test)]
mod tests;
