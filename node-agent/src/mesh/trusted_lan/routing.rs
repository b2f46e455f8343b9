//! The rules and routes of plain routing. Pure. The rules lie between those of [`precedence`](crate::mesh::precedence).
//!
//! ```text
//! 41: iif lo goto 43                               the node's own packets stay in WireGuard
//! 41: iif litek8s-wg goto 43                       and so do those that it relays
//! 42: fwmark 0/DIVERTED lookup PODS                the neighbours' pods, via the LAN
//! 43: from PROBE_ADDRESS lookup PROBES             the neighbours' pod-side addresses, via the LAN
//! 43: from POD_SIDE lookup ANSWERS                 their probe addresses, via the LAN
//! 43: from POD_SIDE udp 8474-8475 lookup TUNNELS   their pod-side addresses, via the LAN
//!
//! N-2: iif lo to DESTINATION goto N                N is the priority of a gateway's rule
//! N-1: from POD_NETWORK to DESTINATION lookup GATEWAYS
//! ```
//!
//! The mesh's routes in the main table stay, so removing a route here is all that a fallback takes.

use std::net::IpAddr;

use ipnet::IpNet;
use litek8s_kernel::{HostNetwork, PolicyAction, PolicyRoute, PolicyRule, Routing, UdpPorts};
use litek8s_plan::mesh::{DEVICE, Lane, OFF_LANE_MARK, RoutedFilter, TUNNEL_PORTS, pod_side, probe_address};
use litek8s_plan::{Family, RouteKey};

use super::Inputs;
use crate::mesh::precedence::{FIRST_PRIORITY, TUNNEL_MARKS};

const SKIP_PRIORITY: u32 = FIRST_PRIORITY + 1;
const PODS_PRIORITY: u32 = FIRST_PRIORITY + 2;
const NODE_PRIORITY: u32 = FIRST_PRIORITY + 3;
const PROBES: u32 = 0x4c3c_0001;
const ANSWERS: u32 = 0x4c3c_0002;
const PODS: u32 = 0x4c3c_0003;
const TUNNELS: u32 = 0x4c3c_0004;
const GATEWAYS: u32 = 0x4c3c_0005;
/// The bytes of a tunnel's outer headers, at most. WireGuard's are larger, so there is room for them.
const TUNNEL_OVERHEAD: u32 = 56;

/// The filter for these inputs. A network that the machine uses or routes otherwise is left alone.
pub(super) fn filter(inputs: &Inputs, host: &[HostNetwork]) -> RoutedFilter {
    let is_ours = |pods: &IpNet| {
        HostNetwork::check_free(host, *pods).is_ok()
            && !host.iter().any(|other| pods.contains(&other.network))
    };
    let mut filter = RoutedFilter {
        own: inputs.own.iter().map(IpNet::trunc).collect(),
        pods: inputs.pods.iter().copied().filter(is_ours).collect(),
        gateways: inputs.gateways.clone(),
        has_tunnels: inputs.host.has_tunnels,
        has_strict_vpn: inputs.host.has_strict_vpn,
        ..RoutedFilter::default()
    };
    for lane in inputs.lanes.iter().filter(|lane| filter.pods.contains(&lane.pods)) {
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
    for (link, lanes) in &filter.lanes {
        for lane in lanes {
            routing.rules.extend(rules(filter, lane));
            add_routes(&mut routing, filter, link, lane);
        }
    }
    routing
}

fn rules(filter: &RoutedFilter, lane: &Lane) -> Vec<PolicyRule> {
    let new = |priority, action| PolicyRule::new(Family::of(lane.via), priority, action);
    let skip = |link: &str, priority, to| PolicyRule {
        input: Some(link.to_owned()),
        ..new(priority, PolicyAction::Goto(to))
    };
    let from = |own: IpAddr, table| PolicyRule {
        from: Some(own.into()),
        ..new(NODE_PRIORITY, PolicyAction::Lookup(table))
    };
    let mut rules = vec![
        skip("lo", SKIP_PRIORITY, NODE_PRIORITY),
        skip(DEVICE, SKIP_PRIORITY, NODE_PRIORITY),
        PolicyRule { mask: TUNNEL_MARKS | OFF_LANE_MARK, ..new(PODS_PRIORITY, PolicyAction::Lookup(PODS)) },
        from(probe_address(lane.own), PROBES),
        from(pod_side(lane.own), ANSWERS),
    ];
    if filter.routes_tunnels(lane) {
        // `rp_filter` looks up the way back with the ports swapped.
        let ports =
            [UdpPorts::Destination, UdpPorts::Source].map(|side| side(TUNNEL_PORTS.0, TUNNEL_PORTS.1));
        rules.extend(ports.map(|ports| PolicyRule { udp: Some(ports), ..from(pod_side(lane.own), TUNNELS) }));
    }
    for (destination, priority) in
        filter.gateways_behind(lane).filter(|(_, priority)| lane.is_routed && *priority > 2)
    {
        // A marked packet belongs to a VIP or to the client of another gateway.
        let unmarked = |rule| PolicyRule { to: Some(destination), mask: u32::MAX, ..rule };
        let of_pods =
            PolicyRule { from: Some(lane.own), ..new(priority - 1, PolicyAction::Lookup(GATEWAYS)) };
        rules.extend([skip("lo", priority - 2, priority), of_pods].map(unmarked));
    }
    rules
}

fn add_routes(routing: &mut Routing, filter: &RoutedFilter, link: &str, lane: &Lane) {
    let mut add = |table, destination, metric, route| {
        routing.routes.insert(RouteKey { table, destination, metric }, route);
    };
    let via = |mtu| match mtu {
        Some(mtu) => PolicyRoute::ViaWithMtu(lane.via, link.to_owned(), mtu),
        None => PolicyRoute::Via(lane.via, link.to_owned()),
    };
    let [side, probe] = [pod_side(lane.pods), probe_address(lane.pods)].map(IpNet::from);
    for (table, destination) in [(PROBES, side), (ANSWERS, probe)] {
        add(table, destination, 1, via(None));
        // The kernel removes the route with the link's address, and a probe would then go to the next default router.
        add(table, destination, 2, PolicyRoute::Unreachable);
    }
    if !lane.is_routed {
        return;
    }
    add(PODS, lane.pods, 1, via(lane.mtu));
    add(PODS, side, 1, PolicyRoute::Throw);
    add(PODS, probe, 1, PolicyRoute::Throw);
    if filter.routes_tunnels(lane) {
        add(TUNNELS, side, 1, via(lane.mtu.map(|mtu| mtu + TUNNEL_OVERHEAD)));
    }
    filter.gateways_behind(lane).for_each(|(destination, _)| add(GATEWAYS, destination, 1, via(lane.mtu)));
}

#[cfg(test)]
mod tests {
    use litek8s_kernel::{Netns, TableWriter};
    use litek8s_nft::ChainType;
    use litek8s_plan::mesh::{MeshGateways, ROUTED_TABLE};

    use super::*;

    /// A node with tunnels, a gateway of its own and one on its neighbour.
    fn beside(change: impl Fn(&mut Lane)) -> RoutedFilter {
        let [own, pods, behind, served] = ["10.42.1.0/24", "10.42.2.0/24", "172.30.0.0/24", "172.31.0.0/24"]
            .map(|text| text.parse().unwrap());
        let mut lane = Lane::new(own, pods, "10.99.0.3".parse().unwrap());
        (lane.is_routed, lane.carries_gateways, lane.carries_tunnels) = (true, true, true);
        change(&mut lane);
        let gateways = MeshGateways {
            remote: [(behind, "10.42.2.7".parse().unwrap())].into(),
            priorities: [(behind, 100)].into(),
            served: [served].into(),
        };
        let lanes = [("eth0".to_owned(), vec![lane])].into();
        RoutedFilter {
            own: vec![own],
            pods: vec![own, pods],
            lanes,
            gateways,
            has_tunnels: true,
            has_strict_vpn: true,
            has_firewall: true,
        }
    }

    fn tables(filter: &RoutedFilter) -> Vec<u32> {
        let tables: std::collections::BTreeSet<u32> =
            routing(filter).routes.keys().map(|key| key.table).collect();
        tables.into_iter().collect()
    }

    #[test]
    fn a_lane_gets_only_what_its_neighbour_admits() {
        assert_eq!(tables(&beside(|_| ())), [PROBES, ANSWERS, PODS, TUNNELS, GATEWAYS]);
        assert_eq!(tables(&beside(|lane| lane.carries_tunnels = false)), [PROBES, ANSWERS, PODS, GATEWAYS]);
        let of_0_4 = beside(|lane| (lane.carries_gateways, lane.carries_tunnels) = (false, false));
        assert_eq!(tables(&of_0_4), [PROBES, ANSWERS, PODS]);
        assert_eq!(tables(&beside(|lane| lane.is_routed = false)), [PROBES, ANSWERS]);
    }

    #[tokio::test]
    async fn a_table_that_is_in_force_is_not_written_again() {
        let mut writer = TableWriter::open(&Netns::unnamed().unwrap(), ROUTED_TABLE).unwrap();
        for (has_firewall, filter_chains) in [(false, 4), (true, 6), (false, 4)] {
            let table = RoutedFilter { has_firewall, ..beside(|_| ()) }.table();
            assert!(!writer.sync(&table).unwrap().is_empty());
            assert_eq!(writer.sync(&table).unwrap(), []);
            let bases = table.chains.values().filter_map(|chain| chain.base);
            assert_eq!(bases.filter(|base| base.kind == ChainType::Filter).count(), filter_chains);
        }
    }
}
