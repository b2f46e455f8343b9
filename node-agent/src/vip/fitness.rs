//! Determines which VipNetworks this node cannot serve, and which settings of the node an administrator should look at.
//! Pure.
//!
//! # Reasons: A node's problems with VIPs
//!
//! - `InterfaceMissing`, `InterfaceDown`, `NoCarrier`: The VipNetwork's interface does not exist, is down, or has no
//!   link.
//! - `InterfaceIsPort`: The interface is a port of a bridge or bond, which takes all its packets.
//! - `InterfaceInVrf`: The interface is in a VRF, so its VIPs reach only what is routed there.
//! - `ArpIgnored`: The sysctl `arp_ignore` keeps the node from answering ARP.
//! - `IpvsAnswersArp`: kube-proxy in IPVS mode may answer ARP for the VIPs of other nodes.
//! - `CoexistenceFailed`: The agent could not adapt to `rp_filter`, Tailscale or IPVS.
//! - `MarkConflict`: Another program's routing rule matches the VIPs' mark bits.
//! - `Undone`: Another program keeps removing the agent's rules, routes or nftables objects.

use std::collections::{BTreeMap, BTreeSet};

use ipnet::Ipv4Net;
use litek8s_crds::attachment::AttachmentReports;
use litek8s_crds::{Finding, VipNetworkSpec};
use litek8s_kernel::Master;
use litek8s_liveness::AgentReport;
use litek8s_plan::{ForeignRule, IPVS_INTERFACE, Interface, Problem};

/// The highest number of entries in each annotation, which limits the size of the Lease.
const MOST: usize = 64;
/// The value of `arp_ignore` that disables all ARP replies.
const ANSWER_NOBODY: u8 = 8;
/// The one kind of master whose ports keep receiving packets themselves.
const VRF: &str = "vrf";

/// The relevant state of the node.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Node<'a> {
    /// The VipNetworks that the node is connected to, each with its interface.
    pub(crate) networks: &'a BTreeMap<&'a str, &'a str>,
    /// The VipNetworks for which [`is_routed`] holds.
    pub(crate) routed: &'a BTreeSet<&'a str>,
    /// All its interfaces.
    pub(crate) interfaces: &'a BTreeMap<String, Interface>,
    /// The masters of the networks' interfaces, by interface.
    pub(crate) masters: &'a BTreeMap<String, Master>,
    /// What it observes on the networks' interfaces.
    pub(crate) attachments: &'a AttachmentReports,
    /// The advertised VipNetworks that have no BGP session.
    pub(crate) without_bgp: &'a BTreeMap<&'a str, &'a Finding>,
    /// What the kernel has refused of the adaptations to the node's other programs.
    pub(crate) refused: Option<&'a str>,
    /// Rules of other programs that match on bits of our mark.
    pub(crate) rules: &'a [ForeignRule],
    /// Whether another program keeps reverting the agent's changes.
    pub(crate) undone: bool,
    /// That its pod network forwards past nftables.
    pub(crate) bypass: Option<&'a Finding>,
}

/// The part of the agent's report that is about networks and findings.
pub(crate) fn says(node: &Node<'_>) -> AgentReport {
    let networks = node
        .networks
        .iter()
        .filter_map(|(&network, &interface)| Some((network.to_owned(), unserved(node, network, interface)?)));
    let findings: BTreeSet<Finding> =
        node.bypass.cloned().into_iter().chain(findings(node)).take(MOST).collect();
    AgentReport {
        unavailable_networks: Some(networks.take(MOST).collect()),
        findings: Some(findings.into_iter().collect()),
        attachments: Some(node.attachments.clone().into_iter().take(MOST).collect()),
        ..AgentReport::default()
    }
}

/// Whether a VipNetwork has IPv4 clients beyond its router. The reverse path filter drops no others.
pub(crate) fn is_routed(spec: &VipNetworkSpec) -> bool {
    let Ok(own) = spec.network_cidr.parse::<Ipv4Net>() else { return false };
    spec.source_cidrs.iter().any(|text| text.parse::<Ipv4Net>().is_ok_and(|source| !own.contains(&source)))
}

/// The reason why a network's VIPs on an interface could not be reached, if there is one.
fn unserved(node: &Node<'_>, network: &str, name: &str) -> Option<Finding> {
    let Some(interface) = node.interfaces.get(name) else {
        return Some(finding("InterfaceMissing", format!("there is no interface {name}")));
    };
    if let Some(why) = unusable(name, interface, node.masters.get(name)) {
        return Some(why);
    }
    if let Some(&why) = node.without_bgp.get(network) {
        return Some(why.clone());
    }
    // A strict filter passes the clients to which the node's own routes lead over this interface. With an address there
    // it may have such routes, in any table, and is only warned about.
    let addressed = interface.foreign.iter().any(|address| address.addr().is_ipv4());
    if let Some(why) = strict_filter(node, network, name).filter(|_| !addressed) {
        return Some(why);
    }
    (interface.arp_ignore >= ANSWER_NOBODY).then(|| {
        let message = format!("arp_ignore is {} on {name}: ARP is never answered", interface.arp_ignore);
        finding("ArpIgnored", message)
    })
}

/// A strict reverse path filter that does not look into the VIPs' tables, although the agent tries to make it.
fn strict_filter(node: &Node<'_>, network: &str, name: &str) -> Option<Finding> {
    let (interface, problem) = (node.interfaces.get(name)?, Problem::RpFilterStrict(name.to_owned()));
    (interface.rp_filter == 1 && !interface.src_valid_mark && node.routed.contains(network))
        .then(|| finding(problem.reason(), problem.to_string()))
}

/// Whether the ports of this master receive no packets themselves.
pub(crate) fn takes_all_packets(master: &Master) -> bool {
    master.kind != VRF
}

/// The reason why no packet of any family reaches an address on the interface `name`, if there is one.
pub(crate) fn unusable(name: &str, interface: &Interface, master: Option<&Master>) -> Option<Finding> {
    if let Some(Master { name: master, kind }) = master.filter(|master| takes_all_packets(master)) {
        // Open vSwitch has one master for the ports of all its bridges.
        let instead = if kind == "openvswitch" { "its bridge" } else { master.as_str() };
        let message = format!(
            "interface {name} is a port of the {kind} {master}, which takes all its packets: use \
             {instead} instead"
        );
        return Some(finding("InterfaceIsPort", message));
    }
    if !interface.up {
        return Some(finding("InterfaceDown", format!("interface {name} is down")));
    }
    (!interface.carrier).then(|| finding("NoCarrier", format!("interface {name} has no carrier")))
}

fn findings(node: &Node<'_>) -> Vec<Finding> {
    let mut found = Vec::from_iter(node.attachments.values().flat_map(|report| report.findings.clone()));
    for (name, master) in node.masters.iter().filter(|(_, master)| master.kind == VRF) {
        found.push(finding(
            "InterfaceInVrf",
            format!(
                "interface {name} is in the VRF {}: its VIPs reach only what is routed in that VRF",
                master.name
            ),
        ));
    }
    let used: BTreeSet<&str> = node.networks.values().copied().collect();
    for (name, interface) in node.interfaces.iter().filter(|(name, _)| used.contains(name.as_str())) {
        if node.refused.is_some() && interface.arp_ignore == 0 && node.interfaces.contains_key(IPVS_INTERFACE)
        {
            found.push(finding(
                "IpvsAnswersArp",
                format!(
                    "kube-proxy runs in IPVS mode and arp_ignore is 0 on {name}: the node may answer ARP for \
                     every VIP; set ipvs.strictARP in kube-proxy's configuration"
                ),
            ));
        }
    }
    found.extend(node.networks.iter().filter_map(|(network, name)| strict_filter(node, network, name)));
    found.extend(node.refused.map(|error| {
        finding(
            "CoexistenceFailed",
            format!(
                "VIPs may lose packets because of rp_filter, Tailscale or IPVS: {error}; check that the \
                 kernel has nftables for inet and arp"
            ),
        )
    }));
    for rule in node.rules {
        found.push(finding(
            "MarkConflict",
            format!(
                "routing rule {} of another program matches mark {:#x}/{:#x}, which overlaps \
                 firewallMarkMask; choose other bits for firewallMarkMask in the VipConfig",
                rule.priority, rule.mark, rule.mask
            ),
        ));
    }
    if node.undone {
        found.push(finding(
            "Undone",
            "another program keeps removing rules, routes or nftables objects of the agent (systemd-networkd \
             does with ManageForeignRoutingPolicyRules=yes or ManageForeignRoutes=yes)"
                .to_owned(),
        ));
    }
    found
}

pub(super) fn finding(reason: &str, message: String) -> Finding {
    Finding { reason: reason.to_owned(), message }
}

#[cfg(test)]
mod tests {
    use litek8s_plan::Family;
    use serde_json::json;

    use super::*;

    fn up() -> Interface {
        Interface { up: true, carrier: true, ..Interface::default() }
    }

    fn said(
        interfaces: &BTreeMap<String, Interface>,
        rules: &[ForeignRule],
        undone: bool,
    ) -> (String, String) {
        let networks = BTreeMap::from([("public", "eth1")]);
        let routed = BTreeSet::from(["public"]);
        let said = says(&Node {
            networks: &networks,
            routed: &routed,
            interfaces,
            masters: &BTreeMap::new(),
            attachments: &BTreeMap::new(),
            without_bgp: &BTreeMap::new(),
            refused: undone.then_some("not supported"),
            rules,
            undone,
            bypass: None,
        });
        (json!(said.unavailable_networks).to_string(), json!(said.findings).to_string())
    }

    #[test]
    fn a_network_is_served_over_an_interface_that_is_up_and_answers() {
        let mut interfaces = BTreeMap::new();
        assert!(said(&interfaces, &[], false).0.contains("InterfaceMissing"));
        for (interface, reason) in [
            (Interface { up: false, ..up() }, "InterfaceDown"),
            (Interface { carrier: false, ..up() }, "NoCarrier"),
            (Interface { arp_ignore: 8, ..up() }, "ArpIgnored"),
        ] {
            interfaces.insert("eth1".to_owned(), interface);
            assert!(said(&interfaces, &[], false).0.contains(reason));
        }
        interfaces.insert("eth1".to_owned(), up());
        assert_eq!(said(&interfaces, &[], false), ("{}".to_owned(), "[]".to_owned()));
    }

    #[test]
    fn a_port_is_unusable_unless_its_master_is_a_vrf() {
        let why =
            |kind: &str| unusable("eth1", &up(), Some(&Master { name: "m0".into(), kind: kind.into() }));
        for kind in ["bridge", "bond", "team"] {
            let message = why(kind).unwrap().message;
            assert!(message.contains(kind) && message.ends_with("use m0 instead"), "{message}");
        }
        assert!(why("openvswitch").unwrap().message.ends_with("use its bridge instead"));
        assert_eq!(why("vrf"), None);
    }

    #[test]
    fn what_works_but_not_as_it_should_is_found() {
        let strict = Interface { rp_filter: 1, foreign: ["203.0.113.2/24".parse().unwrap()].into(), ..up() };
        let mut interfaces = BTreeMap::from([("eth1".to_owned(), strict), ("eth0".to_owned(), up())]);
        let rules = [ForeignRule { family: Family::V4, priority: 90, mark: 0x1, mask: 0xf, table: 100 }];
        let (networks, findings) = said(&interfaces, &rules, true);
        assert_eq!(networks, "{}");
        for reason in ["RpFilterStrict", "MarkConflict", "Undone", "CoexistenceFailed"] {
            assert!(findings.contains(reason), "{findings}");
        }
        assert!(!findings.contains("Ipvs"));
        interfaces.get_mut("eth1").unwrap().src_valid_mark = true;
        interfaces.insert(IPVS_INTERFACE.to_owned(), Interface::default());
        assert_eq!(said(&interfaces, &[], false).1, "[]");
        assert!(said(&interfaces, &[], true).1.contains("IpvsAnswersArp"));
        interfaces.get_mut("eth1").unwrap().arp_ignore = 1;
        assert!(!said(&interfaces, &[], true).1.contains("IpvsAnswersArp"));
    }

    #[test]
    fn a_strict_filter_excludes_a_node_without_a_way_back_to_the_clients() {
        for (rp_filter, address, network, source, excluded) in [
            (1, "fe80::2/64", "203.0.113.0/24", "0.0.0.0/0", true),
            (1, "fe80::2/64", "203.0.113.0/24", "10.0.0.0/8", true),
            (2, "fe80::2/64", "203.0.113.0/24", "0.0.0.0/0", false),
            (1, "203.0.113.2/24", "203.0.113.0/24", "0.0.0.0/0", false),
            (1, "192.0.2.2/24", "203.0.113.0/24", "0.0.0.0/0", false),
            (1, "fe80::2/64", "203.0.113.0/24", "203.0.113.0/25", false),
            (1, "fe80::2/64", "2001:db8::/64", "::/0", false),
        ] {
            let spec = json!({"interface": "eth1", "gatewayIP": "", "networkCIDR": network, "sourceCIDRs": [source]});
            let spec: VipNetworkSpec = serde_json::from_value(spec).unwrap();
            let routed: BTreeSet<&str> = is_routed(&spec).then_some("public").into_iter().collect();
            let interface = Interface { rp_filter, foreign: [address.parse().unwrap()].into(), ..up() };
            let said = says(&Node {
                networks: &BTreeMap::from([("public", "eth1")]),
                routed: &routed,
                interfaces: &BTreeMap::from([("eth1".to_owned(), interface)]),
                masters: &BTreeMap::new(),
                attachments: &BTreeMap::new(),
                without_bgp: &BTreeMap::new(),
                refused: None,
                rules: &[],
                undone: false,
                bypass: None,
            });
            let found = json!(said.unavailable_networks).to_string().contains("RpFilterStrict");
            assert_eq!(found, excluded, "{rp_filter} {address} {network} {source}");
        }
    }
}
