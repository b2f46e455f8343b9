//! Compares a VipNetwork with what this node observes on the network's interface: the router's answers, the node's own
//! addresses, and whether it forwards. The findings only warn. Pure.

use std::collections::BTreeMap;
use std::net::IpAddr;

use ipnet::IpNet;
use litek8s_crds::{Finding, VipNetworkSpec};
use litek8s_plan::{IPVS_INTERFACE, Interface};

use super::fitness::finding;
use super::routers::{Router, Routers};

/// A VipNetwork on an interface of this node that is up and has a carrier.
#[derive(Debug)]
pub(crate) struct Attachment<'a> {
    network: &'a str,
    cidr: IpNet,
    gateway: IpAddr,
    /// Whether it has clients beyond its router.
    routed: bool,
    name: &'a str,
    interface: &'a Interface,
}

impl<'a> Attachment<'a> {
    /// `None` if the interface `name` cannot be used or the specification is invalid, which others report.
    pub(crate) fn new(
        network: &'a str,
        spec: &VipNetworkSpec,
        name: &'a str,
        interfaces: &'a BTreeMap<String, Interface>,
    ) -> Option<Self> {
        let interface = interfaces.get(name).filter(|interface| interface.up && interface.carrier)?;
        let (cidr, gateway): (IpNet, IpAddr) =
            (spec.network_cidr.parse().ok()?, spec.gateway_ip.parse().ok()?);
        // With BGP, the network on the link is not that of the VIPs.
        let cidr = if cidr.contains(&gateway) { cidr } else { interface.network_of(gateway) };
        let mut sources = spec.source_cidrs.iter().filter_map(|text| text.parse::<IpNet>().ok());
        let routed = sources.any(|source| !cidr.contains(&source));
        Some(Self { network, cidr, gateway, routed, name, interface })
    }

    /// The router to probe. There is none on a link without hardware addresses, or if this node is the router.
    pub(crate) fn router(&self) -> Option<Router> {
        let is_router = self.interface.foreign.iter().any(|own| own.addr() == self.gateway);
        (self.interface.mac.is_some() && !is_router).then(|| Router {
            interface: self.name.to_owned(),
            index: self.interface.index,
            address: self.gateway,
        })
    }

    /// `forwards` says whether the node forwards packets of that address's family that arrive on that interface.
    pub(crate) fn findings(
        &self,
        interfaces: &BTreeMap<String, Interface>,
        silent: &Routers,
        forwards: impl Fn(&str, IpAddr) -> bool,
    ) -> Vec<Finding> {
        let Self { network, cidr, name, gateway, .. } = self;
        let mut found = Vec::new();
        if self.router().is_some_and(|router| silent.contains(&router)) {
            found.push(self.silence(interfaces));
        }
        let hosts = |own: &IpNet| own.prefix_len() < own.max_prefix_len();
        if let Some(own) = self.own(self.interface).filter(hosts).min_by_key(IpNet::prefix_len)
            && own.prefix_len() > cidr.prefix_len()
        {
            let link = own.trunc();
            found.push(finding(
                "NetworkTooWide",
                format!(
                    "VipNetwork {network} is {cidr}, but the network on {name} is {link}: its hosts do not look for \
                     VIPs outside {link} on the link"
                ),
            ));
        }
        if !forwards(name, *gateway) {
            let sysctl =
                if gateway.is_ipv4() { "net.ipv4.ip_forward" } else { "net.ipv6.conf.all.forwarding" };
            found.push(finding(
                "ForwardingOff",
                format!("{sysctl} is 0 on {name}: VIPs of VipNetwork {network} do not reach pods"),
            ));
        }
        found
    }

    /// The node's own addresses in the network on an interface.
    fn own(&self, interface: &Interface) -> impl Iterator<Item = IpNet> {
        interface.foreign.iter().copied().filter(|own| self.cidr.contains(&own.addr()))
    }

    /// The most likely reason why the router does not answer.
    fn silence(&self, interfaces: &BTreeMap<String, Interface>) -> Finding {
        let Self { network, cidr, name, gateway, .. } = self;
        let silent = format!("the gateway {gateway} of VipNetwork {network} does not answer on {name}");
        if self.own(self.interface).next().is_some() {
            return match self.routed {
                true => finding("GatewayUnreachable", format!("{silent}: clients beyond it get no replies")),
                false => finding("GatewaySilent", format!("{silent}; clients in {cidr} do not need it")),
            };
        }
        let mut others = interfaces.iter().filter(|(other, _)| *other != IPVS_INTERFACE);
        if let Some((other, own)) = others.find_map(|(other, found)| Some((other, self.own(found).next()?))) {
            return finding("WrongInterface", format!("{silent}, and the node has {own} on {other}"));
        }
        let comparable = |own: &&IpNet| match own {
            IpNet::V4(_) => gateway.is_ipv4(),
            IpNet::V6(own) => gateway.is_ipv6() && !own.addr().is_unicast_link_local(),
        };
        match self.interface.foreign.iter().find(comparable) {
            Some(own) => {
                finding("WrongNetwork", format!("{silent}, whose network is {}, not {cidr}", own.trunc()))
            }
            None => {
                finding("GatewayUnreachable", format!("{silent}: nothing shows that {name} leads to {cidr}"))
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    /// The reasons for a VipNetwork 203.0.113.0/24 on eth1, when eth0 and eth1 have these addresses.
    fn reasons(addresses: [&str; 2], sources: &[&str], silent: bool, forwards: bool) -> Vec<String> {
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
        let attachment = Attachment::new("lan", &spec, "eth1", &interfaces).unwrap();
        let silent = attachment.router().filter(|_| silent).into_iter().collect();
        let found = attachment.findings(&interfaces, &silent, |_, _| forwards);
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
        ] {
            assert_eq!(reasons(addresses, sources, true, true), [reason], "{addresses:?}");
            assert_eq!(reasons(addresses, sources, false, true), [""; 0], "{addresses:?}");
        }
        assert_eq!(
            reasons(["", "203.0.113.254/24"], everyone, true, true),
            [""; 0],
            "the node is the router"
        );
    }

    #[test]
    fn a_network_wider_than_the_link_and_a_node_that_does_not_forward_are_found() {
        assert_eq!(reasons(["", "203.0.113.130/25"], &[], false, true), ["NetworkTooWide"]);
        assert_eq!(reasons(["", "203.0.113.130/32"], &[], false, true), [""; 0]);
        assert_eq!(reasons(["", "203.0.113.130/23"], &[], false, false), ["ForwardingOff"]);
    }
}
