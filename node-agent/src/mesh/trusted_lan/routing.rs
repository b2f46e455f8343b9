//! The rules and routes of plain routing. Pure.
//!
//! ```text
//! 32700: from PROBE_ADDRESS lookup PROBES    the neighbours' pod-side addresses, via the LAN
//! 32700: from POD_SIDE lookup ANSWERS        their probe addresses, via the LAN
//! 32701: from both goto 32703                the node's other packets stay in WireGuard
//! 32702: from POD_NETWORK lookup PODS        the neighbours' pods, via the LAN
//! 32703: nop
//! ```
//!
//! Only packets between pods are routed. The tunnels for clients' addresses and gateways run between the nodes' own
//! addresses, and rely on WireGuard to tell who sent them. The mesh's routes in the main table stay, so removing a route
//! here is all that a fallback takes.

use ipnet::IpNet;
use litek8s_kernel::{HostNetwork, PolicyAction, PolicyRoute, PolicyRule, Routing};
use litek8s_plan::mesh::{Lane, RoutedFilter, pod_side, probe_address};
use litek8s_plan::{Family, RouteKey};

/// Just before the main table, and so after the rules of VIPs and gateways.
const FIRST_PRIORITY: u32 = 32_700;
const PROBES: u32 = 0x4c3c_0001;
const ANSWERS: u32 = 0x4c3c_0002;
const PODS: u32 = 0x4c3c_0003;

/// The filter for these pod networks and lanes. A network that the machine uses or routes otherwise is left alone.
pub(super) fn filter(pods: &[IpNet], lanes: &[Lane], host: &[HostNetwork]) -> RoutedFilter {
    let is_ours = |pods: &IpNet| {
        HostNetwork::check_free(host, *pods).is_ok()
            && !host.iter().any(|other| pods.contains(&other.network))
    };
    let mut filter = RoutedFilter::default();
    filter.pods = pods.iter().copied().filter(is_ours).collect();
    for lane in lanes.iter().filter(|lane| filter.pods.contains(&lane.pods)) {
        let on_link = host.iter().filter(|other| {
            other.network.contains(&lane.via) && other.address.is_some_and(|own| other.network.contains(&own))
        });
        let narrowest = on_link.min_by_key(|other| std::cmp::Reverse(other.network.prefix_len()));
        if let Some(link) = narrowest.and_then(|other| other.interface.clone()) {
            filter.lanes.entry(link).or_default().push(*lane);
        }
    }
    filter
}

pub(super) fn routing(filter: &RoutedFilter) -> Routing {
    let mut routing = Routing::default();
    for (link, lane) in
        filter.lanes.iter().flat_map(|(link, lanes)| lanes.iter().map(move |lane| (link, lane)))
    {
        let ends = |network| [pod_side(network), probe_address(network)].map(IpNet::from);
        let ([own_side, own_probe], [side, probe]) = (ends(lane.own), ends(lane.pods));
        let last = FIRST_PRIORITY + 3;
        for (step, from, action) in [
            (0, Some(own_probe), PolicyAction::Lookup(PROBES)),
            (0, Some(own_side), PolicyAction::Lookup(ANSWERS)),
            (1, Some(own_probe), PolicyAction::Goto(last)),
            (1, Some(own_side), PolicyAction::Goto(last)),
            (2, Some(lane.own), PolicyAction::Lookup(PODS)),
            (3, None, PolicyAction::Nop),
        ] {
            let mut rule = PolicyRule::new(Family::of(lane.via), FIRST_PRIORITY + step, action);
            rule.from = from;
            routing.rules.insert(rule);
        }
        let via = || PolicyRoute::Via(lane.via, link.clone());
        let probes = [(PROBES, side, via()), (ANSWERS, probe, via())];
        let pods =
            [(PODS, lane.pods, via()), (PODS, side, PolicyRoute::Throw), (PODS, probe, PolicyRoute::Throw)];
        for (table, destination, route) in
            probes.into_iter().chain(pods.into_iter().filter(|_| lane.is_routed))
        {
            routing.routes.insert(RouteKey { table, destination, metric: 1 }, route);
        }
    }
    routing
}
