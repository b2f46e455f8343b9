//! Compares a VipNetwork with what this node observes on the network's interface: the router's answers, the node's own
//! addresses, and whether it forwards. Whether the node gets VIPs is left to the controller. Pure.
//!
//! # Reasons: A node's problems with VIPs
//!
//! - `ForwardingOff`: IP forwarding is off on the interface, so VIPs do not reach pods.
//! - `NetworkTooWide`: `networkCIDR` is wider than the network on the interface.
//! - `GatewayUnreachable`: The router does not answer, so clients behind it get no replies.
//! - `GatewaySilent`: The router does not answer, which is harmless on a network without one.
//! - `WrongInterface`: The router does not answer, and the node has the network on another interface.
//! - `WrongNetwork`: The router does not answer, and the interface is on another network.

use std::collections::BTreeMap;
use std::net::IpAddr;

use ipnet::IpNet;
use litek8s_crds::attachment::{Addressing, AttachmentReport, RouterState};
use litek8s_crds::{Finding, VipNetworkSpec};
use litek8s_plan::{IPVS_INTERFACE, Interface};

use super::fitness::finding;
use crate::probe_results::RouterStates;
use crate::probe_targets::Router;

/// How many of an interface's networks are reported, which limits the size of the Lease.
const MAX_PREFIXES: usize = 8;

/// A VipNetwork that selects this node.
#[derive(Debug)]
pub(crate) struct Attachment<'a> {
    network: &'a str,
    cidr: IpNet,
    gateway: IpAddr,
    /// Whether it has clients beyond its router.
    routed: bool,
    name: &'a str,
    interfaces: &'a BTreeMap<String, Interface>,
    /// The interface `name`, if it exists and packets can reach it.
    usable: Option<&'a Interface>,
}

impl<'a> Attachment<'a> {
    /// `None` if the specification is invalid, which others report.
    pub(crate) fn new(
        network: &'a str,
        spec: &VipNetworkSpec,
        name: &'a str,
        interfaces: &'a BTreeMap<String, Interface>,
        is_usable: bool,
    ) -> Option<Self> {
        let usable = interfaces.get(name).filter(|_| is_usable);
        let (cidr, gateway): (IpNet, IpAddr) =
            (spec.network_cidr.parse().ok()?, spec.gateway_ip.parse().ok()?);
        // With BGP, the network on the link is not that of the VIPs.
        let cidr = usable.filter(|_| spec.bgp.is_some()).map_or(cidr, |link| link.network_of(gateway));
        let mut sources = spec.source_cidrs.iter().filter_map(|text| text.parse::<IpNet>().ok());
        let routed = sources.any(|source| !cidr.contains(&source));
        Some(Self { network, cidr, gateway, routed, name, interfaces, usable })
    }

    /// The router to probe. There is none on a link without hardware addresses, or if this node is the router.
    pub(crate) fn router(&self) -> Option<Router> {
        let interface = self.usable?;
        let is_router = interface.foreign.iter().any(|own| own.addr() == self.gateway);
        (interface.mac.is_some() && !is_router).then(|| Router {
            interface: self.name.to_owned(),
            index: interface.index,
            address: self.gateway,
        })
    }

    /// `forwards` says whether the node forwards packets of that address's family that arrive on that interface.
    pub(crate) fn report(
        &self,
        routers: &RouterStates,
        forwards: impl Fn(&str, IpAddr) -> bool,
    ) -> AttachmentReport {
        let state = |router| routers.get(&router).copied().unwrap_or(RouterState::Probing);
        let router = self.router().map_or(RouterState::NotProbed, state);
        let mut report = AttachmentReport::new(self.name, self.gateway, self.addressing(), router);
        report.prefixes = self.addresses(self.name).map(|own| own.trunc()).take(MAX_PREFIXES).collect();
        if self.usable.is_some() {
            report.forwards = forwards(self.name, self.gateway);
            report.findings = self.findings(router, report.forwards);
        }
        report
    }

    fn addressing(&self) -> Addressing {
        if self.own(self.name).next().is_some() {
            Addressing::InNetwork
        } else if self.other_interface().is_some() {
            Addressing::OtherInterface
        } else if self.other_network().is_some() {
            Addressing::OtherNetwork
        } else if self.interfaces.contains_key(self.name) {
            Addressing::Unnumbered
        } else {
            Addressing::NoInterface
        }
    }

    fn findings(&self, router: RouterState, forwards: bool) -> Vec<Finding> {
        let Self { network, cidr, name, gateway, .. } = self;
        let mut found = Vec::new();
        if matches!(router, RouterState::Silent | RouterState::Lost(_)) {
            found.push(self.silence(router));
        }
        let hosts = |own: &IpNet| own.prefix_len() < own.max_prefix_len();
        if let Some(own) = self.own(name).filter(hosts).min_by_key(IpNet::prefix_len)
            && own.prefix_len() > cidr.prefix_len()
        {
            let link = own.trunc();
            found.push(finding(
                "NetworkTooWide",
                format!(
                    "VipNetwork {network} is {cidr}, but the network on {name} is {link}: hosts on that \
                     link cannot reach VIPs outside {link} directly"
                ),
            ));
        }
        if !forwards {
            let sysctl =
                if gateway.is_ipv4() { "net.ipv4.ip_forward" } else { "net.ipv6.conf.all.forwarding" };
            found.push(finding(
                "ForwardingOff",
                format!("{sysctl} is 0 on {name}: VIPs of VipNetwork {network} do not reach pods"),
            ));
        }
        found
    }

    /// The node's own addresses on an interface, without link-local ones, which say nothing about where it is.
    fn addresses(&self, interface: &str) -> impl Iterator<Item = IpNet> {
        let all = self.interfaces.get(interface).into_iter().flat_map(|found| &found.foreign);
        all.copied().filter(|own| {
            let is_link_local = match own.addr() {
                IpAddr::V4(own) => own.is_link_local(),
                IpAddr::V6(own) => own.is_unicast_link_local(),
            };
            !is_link_local || self.cidr.contains(&own.addr())
        })
    }

    /// Those of them that are in the network.
    fn own(&self, interface: &str) -> impl Iterator<Item = IpNet> {
        self.addresses(interface).filter(|own| self.cidr.contains(&own.addr()))
    }

    fn other_interface(&self) -> Option<(&str, IpNet)> {
        let names = self.interfaces.keys().map(String::as_str);
        let mut others = names.filter(|other| ![self.name, IPVS_INTERFACE].contains(other));
        others.find_map(|other| Some((other, self.own(other).next()?)))
    }

    fn other_network(&self) -> Option<IpNet> {
        self.addresses(self.name).find(|own| own.addr().is_ipv4() == self.gateway.is_ipv4())
    }

    /// The most likely reason why the router does not answer. One that has answered before is on this link.
    pub(crate) fn silence(&self, router: RouterState) -> Finding {
        let Self { network, cidr, name, gateway, .. } = self;
        let silent = format!("the router {gateway} of VipNetwork {network} does not answer on {name}");
        if self.own(name).next().is_some() || router.mac().is_some() {
            return match self.routed {
                true => finding(
                    "GatewayUnreachable",
                    format!("{silent}: clients behind that router get no replies"),
                ),
                false => finding("GatewaySilent", format!("{silent}; clients in {cidr} do not need it")),
            };
        }
        if let Some((other, own)) = self.other_interface() {
            return finding("WrongInterface", format!("{silent}, and the node has {own} on {other}"));
        }
        match self.other_network() {
            Some(own) => {
                finding("WrongNetwork", format!("{silent}, whose network is {}, not {cidr}", own.trunc()))
            }
            None => finding(
                "GatewayUnreachable",
                format!("{silent}: there is no sign that {name} is connected to {cidr}"),
            ),
        }
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    const ANSWERS: RouterState = RouterState::Answers([4; 6]);

    /// The reasons for a VipNetwork 203.0.113.0/24 on eth1, when eth0 and eth1 have these addresses.
    fn reasons(addresses: [&str; 2], sources: &[&str], router: RouterState, forwards: bool) -> Vec<String> {
        let interface = |text: &str| Interface {
            up: true,
            carrier: true,
            mac: Some([2; 6]),
            foreign: text.parse().into_iter().collect(),
            ..Interface::default()
        };
        let interfaces =
            ["eth0", "eth1"].map(str::to_owned).into_iter().zip(addresses.map(interface)).collect();
        let spec = json!({"interface": "eth1", "gatewayIP": "203.0.113.254", "networkCIDR": "203.0.113.0/24",
            "sourceCIDRs": sources});
        let spec = serde_json::from_value(spec).unwrap();
        let attachment = Attachment::new("lan", &spec, "eth1", &interfaces, true).unwrap();
        let routers = attachment.router().map(|probed| (probed, router)).into_iter().collect();
        let found = attachment.report(&routers, |_, _| forwards).findings;
        found.into_iter().map(|finding| finding.reason).collect()
    }

    #[test]
    fn a_silent_router_is_explained_by_the_addresses_of_the_node() {
        let everyone = &["0.0.0.0/0"][..];
        for (addresses, sources, reason) in [
            (["192.0.2.1/24", "203.0.113.1/24"], everyone, "GatewayUnreachable"),
            (["192.0.2.1/24", "203.0.113.1/24"], &[], "GatewaySilent"),
            (["203.0.113.1/24", "192.0.2.1/24"], everyone, "WrongInterface"),
            (["192.0.2.1/24", "198.51.100.1/24"], everyone, "WrongNetwork"),
            (["192.0.2.1/24", "fe80::1/64"], &[], "GatewayUnreachable"),
            (["192.0.2.1/24", "169.254.7.7/16"], &[], "GatewayUnreachable"),
        ] {
            assert_eq!(reasons(addresses, &[], RouterState::Lost([4; 6]), true), ["GatewaySilent"]);
            assert_eq!(reasons(addresses, sources, RouterState::Silent, true), [reason], "{addresses:?}");
            assert_eq!(reasons(addresses, sources, ANSWERS, true), [""; 0], "{addresses:?}");
        }
        assert_eq!(
            reasons(["", "203.0.113.254/24"], everyone, RouterState::Silent, true),
            [""; 0],
            "the node is the router"
        );
    }

    #[test]
    fn a_network_wider_than_the_link_and_a_node_that_does_not_forward_are_found() {
        assert_eq!(reasons(["", "203.0.113.130/25"], &[], ANSWERS, true), ["NetworkTooWide"]);
        assert_eq!(reasons(["", "203.0.113.130/32"], &[], ANSWERS, true), [""; 0]);
        assert_eq!(reasons(["", "203.0.113.130/23"], &[], ANSWERS, false), ["ForwardingOff"]);
    }
}
