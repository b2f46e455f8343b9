//! Why a path of the mesh fails, by the routes and the pings of its two nodes. A port is named only after those were
//! found in order. Pure.

use std::collections::BTreeSet;

use litek8s_crds::PathReport;

use crate::evidence::networks::{Lookup, Network, Networks, Route};
use crate::inspect::{ASK_NODES, is_public};
use crate::inspections::Explanation;
use crate::{Finding, Snapshot};

const MESH_DEVICE: &str = "litek8s-wg";
const MAIN_TABLE: u32 = 254;
/// The smallest MTU in bytes with which a path carries the mesh.
const LEAST_MTU: u32 = 1280;

/// What one node says about its way to the other.
struct View<'a> {
    node: &'a str,
    peer: &'a str,
    network: &'a Network,
}

/// Adds the cause and its fix to a finding about the path between two nodes, if they were asked.
pub(super) fn explain(
    cluster: &Snapshot,
    networks: &Networks,
    [a, b]: &[String; 2],
    mut finding: Finding,
) -> Finding {
    let (mut views, mut gap) = (Vec::new(), None);
    for (node, peer) in [(a, b), (b, a)] {
        match networks.get(&(node.clone(), peer.clone())) {
            Some(Ok(network)) => views.push(View { node, peer, network }),
            Some(Err(why)) => gap = Some(why.as_str()),
            None => return finding,
        }
    }
    // One end is enough to open a path, so a node behind NAT may have no address to look up.
    if views.iter().all(|view| view.network.endpoints.is_empty()) {
        gap = gap.or(Some("neither node has published an IP address"));
    }
    let is_on_lan = finding.reason == "NotRouted";
    let fault = match is_on_lan {
        true => different_mtus(&views),
        false => views.iter().find_map(|view| view.fault()),
    };
    if let Some(fault) = fault {
        finding.message = fault.after(&finding.message);
        return finding.with_cure(fault.fix.unwrap_or_default());
    }
    let ports =
        [a, b].into_iter().filter_map(|name| Some(PathReport::of(cluster.nodes.named("", name)?)?.port));
    let ports =
        Vec::from_iter(BTreeSet::from_iter(ports).into_iter().map(|port| format!(" {port}"))).join(" or");
    let last_step = match is_on_lan {
        true => "allow ICMP and packets with pod addresses between the two machines".to_owned(),
        false => format!("open the WireGuard port (UDP{ports}) on one of the two nodes"),
    };
    let answered = views.iter().find_map(View::answered);
    let (evidence, fix) = match (gap, answered) {
        (Some(why), _) => (
            format!("the routes and the MTU were not checked: {why}"),
            format!(
                "on both nodes, look for a VPN's route with `ip route show table all`, and compare the MTUs in \
                 `ip link`; if those are in order, {last_step}"
            ),
        ),
        (None, Some(answered)) => (format!("the routes are in order, and {answered}"), last_step),
        (None, None) => (
            "the routes are in order, but pings get no answer either, so the path's MTU is not known"
                .to_owned(),
            format!("check that the machines' networks are connected, and {last_step}"),
        ),
    };
    finding.message = format!("{}; {evidence}", finding.message);
    let cure = finding.cure.replace(ASK_NODES, &fix);
    finding.with_cure(cure)
}

impl View<'_> {
    fn fault(&self) -> Option<Explanation> {
        self.diverted_pods().or_else(|| self.narrow_path()).or_else(|| self.diverted_endpoint())
    }

    fn routed(&self) -> impl Iterator<Item = (&Lookup, &Route)> {
        self.network.endpoints.iter().filter_map(|lookup| Some((lookup, lookup.route.as_ref().ok()?)))
    }

    fn answered(&self) -> Option<String> {
        let (size, address) =
            self.routed().filter_map(|(one, _)| Some((one.largest_ping?, one.address))).max()?;
        Some(format!("{address} answers pings of {size} bytes from {}", self.node))
    }

    fn describe(&self, lookup: &Lookup, what: &str) -> String {
        let (node, peer, address) = (self.node, self.peer, lookup.address);
        match &lookup.route {
            Ok(Route { interface, table: MAIN_TABLE, .. }) => {
                format!("{node} routes {address}, {what} of {peer}, through {interface}")
            }
            Ok(Route { interface, table, .. }) => {
                format!("{node} routes {address}, {what} of {peer}, through {interface} (table {table})")
            }
            Err(error) => format!("{node} has no usable route to {address}, {what} of {peer}: {error}"),
        }
    }

    fn diverted_pods(&self) -> Option<Explanation> {
        let mut lookups = self.network.pods.iter();
        let lookup =
            lookups.find(|one| !one.route.as_ref().is_ok_and(|route| route.interface == MESH_DEVICE))?;
        let fix = format!(
            "on {}, find the route or rule that takes the pod network from {MESH_DEVICE}, with `ip route show table \
             all match {}` and `ip rule`, and remove it",
            self.node, lookup.address
        );
        Some(Explanation::new(self.describe(lookup, "in the pod network"), fix))
    }

    fn narrow_path(&self) -> Option<Explanation> {
        let (node, peer) = (self.node, self.peer);
        if self.routed().any(|(one, _)| one.largest_ping >= Some(LEAST_MTU)) {
            return None;
        }
        self.routed().find_map(|(Lookup { address, largest_ping, .. }, Route { interface, mtu, .. })| {
            let evidence = match largest_ping {
                _ if *mtu < LEAST_MTU => {
                    format!("the route from {node} to {peer} through {interface} has the MTU {mtu}")
                }
                Some(size) => {
                    format!("{address} answers pings of {size} bytes from {node}, but none of {LEAST_MTU}")
                }
                None => return None,
            };
            let fix = format!("raise the MTU of the path between the two machines to at least {LEAST_MTU}");
            Some(Explanation::new(evidence, fix))
        })
    }

    /// Some of a peer's addresses are useless here, such as that on the LAN of another site. So a strange route counts
    /// only if no ordinary one leads to an address that answers, or that anybody can reach.
    fn diverted_endpoint(&self) -> Option<Explanation> {
        let is_ordinary = |route: &Route| route.table == MAIN_TABLE && (route.is_default || !route.is_tunnel);
        let is_usable = |one: &Lookup| one.largest_ping.is_some() || is_public(one.address);
        if self.routed().any(|(one, route)| is_ordinary(route) && is_usable(one)) {
            return None;
        }
        // Many machines have no route for IPv6.
        let has_ordinary = self.routed().any(|(_, route)| is_ordinary(route));
        let lookup = self.network.endpoints.iter().find(|one| match &one.route {
            Ok(route) => !is_ordinary(route),
            Err(_) => one.address.is_ipv4() || !has_ordinary,
        })?;
        let (node, address) = (self.node, lookup.address);
        let fix = match &lookup.route {
            Ok(Route { interface, .. }) => format!(
                "make {interface} carry UDP to {address}, or remove that route on {node}, which `ip route show table \
                 all match {address}` lists"
            ),
            Err(_) => format!(
                "give {node} a route to {address}; `ip route show table all match {address}` lists those it has"
            ),
        };
        Some(Explanation::new(self.describe(lookup, "an address"), fix))
    }
}

/// For two nodes on one LAN, which route to each other only if packets of the full size get through.
fn different_mtus(views: &[View<'_>]) -> Option<Explanation> {
    let on_link = views.iter().filter_map(|view| {
        let (lookup, route) =
            view.routed().find(|(one, route)| route.gateway.is_none() && one.largest_ping.is_some())?;
        Some((view.node, route, lookup.largest_ping?))
    });
    let on_link = Vec::from_iter(on_link);
    if let [(a, first, _), (b, second, _)] = on_link[..]
        && first.mtu != second.mtu
    {
        let [first, second] = [first, second].map(|route| format!("{} on {}", route.mtu, route.interface));
        return Some(Explanation::new(
            format!("{a} has the MTU {first}, and {b} has {second}"),
            "give both interfaces the same MTU",
        ));
    }
    let (node, route, size) = on_link.into_iter().find(|(_, route, size)| *size < route.mtu)?;
    Some(Explanation::new(
        format!(
            "{node} has the MTU {} on {}, but its largest answered ping has {size} bytes",
            route.mtu, route.interface
        ),
        "give both machines an MTU that the switches between them carry",
    ))
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, from_value, json};

    use super::*;
    use crate::{Area, Severity};

    fn lookup(address: &str, interface: &str, table: u32, mtu: u32, ping: Option<u32>) -> Value {
        let route = json!({"interface": interface, "isTunnel": interface.starts_with("tun"), "table": table,
            "isDefault": false, "mtu": mtu});
        json!({"address": address, "route": {"Ok": route}, "largestPing": ping})
    }

    /// The text of the finding, if `a` gives this answer and all is well on `b`.
    fn explained(reason: &str, answer: Result<Value, &str>) -> String {
        let well = json!({"endpoints": [lookup("10.0.0.1", "eth0", 254, 1500, Some(1500))]});
        let networks = Networks::from([
            (("a".into(), "b".into()), answer.map(|one| from_value(one).unwrap()).map_err(str::to_owned)),
            (("b".into(), "a".into()), Ok(from_value(well).unwrap())),
        ]);
        let finding = Finding::new(Severity::Error, Area::Mesh, "Node a", reason, "m").with_cure(ASK_NODES);
        explain(&Snapshot::default(), &networks, &["a".into(), "b".into()], finding).to_string()
    }

    #[test]
    fn a_port_is_named_only_if_the_routes_and_the_mtu_are_in_order() {
        let to = |endpoints: &[Value]| json!({"endpoints": endpoints});
        let rejected = |address: &str| json!({"address": address, "route": {"Err": "Invalid argument"}});
        let (vpn, silent) =
            (lookup("10.0.0.2", "tailscale0", 52, 1280, None), lookup("10.0.0.2", "eth0", 254, 1500, None));
        for (answer, expected, names_port) in [
            (
                json!({"pods": [lookup("10.42.1.254", "tailscale0", 52, 1280, None)]}),
                "tailscale0 (table 52)",
                false,
            ),
            (to(std::slice::from_ref(&vpn)), "make tailscale0 carry UDP to 10.0.0.2", false),
            (to(&[lookup("10.0.0.2", "tun0", 254, 1500, None)]), "through tun0", false),
            (to(&[rejected("10.0.0.2")]), "no usable route to 10.0.0.2", false),
            (to(&[lookup("10.0.0.2", "eth0", 254, 1000, Some(1000))]), "has the MTU 1000", false),
            (to(&[lookup("10.0.0.2", "eth0", 254, 1500, Some(1000))]), "but none of 1280", false),
            (to(&[vpn, lookup("203.0.113.2", "eth0", 254, 1500, None)]), "the routes are in order", true),
            (to(&[silent, rejected("2001:db8::2")]), "answers pings of 1500 bytes", true),
        ] {
            let text = explained("Unreachable", Ok(answer));
            assert!(text.contains(expected) && text.contains("WireGuard port") == names_port, "{text}");
        }
        let text = explained("Unreachable", Err("the agent of a is too old"));
        assert!(
            text.contains("not checked: the agent of a is too old") && text.contains("if those are in order"),
            "{text}"
        );
    }

    #[test]
    fn a_lan_with_two_mtus_is_not_told_to_allow_icmp() {
        for (mtu, ping, expected) in [
            (9000, 1500, "a has the MTU 9000 on eth0, and b has 1500 on eth0"),
            (1500, 1280, "an MTU that the switches"),
            (1500, 1500, "allow ICMP"),
        ] {
            let text = explained(
                "NotRouted",
                Ok(json!({"endpoints": [lookup("10.0.0.2", "eth0", 254, mtu, Some(ping))]})),
            );
            assert!(text.contains(expected) && text.contains("ICMP") == (expected == "allow ICMP"), "{text}");
        }
    }
}
