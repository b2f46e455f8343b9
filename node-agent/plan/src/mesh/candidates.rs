//! Chooses the addresses at which to try a peer, and their order, and excludes those that can never be an endpoint.

use std::collections::{BTreeMap, BTreeSet};
use std::net::{IpAddr, SocketAddr};

use ipnet::IpNet;
use litek8s_crds::{Candidate, CandidateKind, Candidates, Endpoint, NatClass, PathKind};

/// What a node knows about the networks around it.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Surroundings {
    /// Networks that lead into the overlay or nowhere: those of pods, Services, CNI plugins and tunnels.
    pub inner: BTreeSet<IpNet>,
    /// The node's own addresses.
    pub own: BTreeSet<IpAddr>,
    /// Those of them that it offers to other nodes (`--node-ip`).
    pub node_ips: BTreeSet<IpAddr>,
    /// The networks of the node's links.
    pub links: BTreeSet<IpNet>,
    /// The public addresses at which other nodes see this node.
    pub external: BTreeSet<IpAddr>,
    /// The addresses of DNS names, from the latest resolution.
    pub resolved: BTreeMap<String, BTreeSet<IpAddr>>,
}

/// Where the address is from which a peer's packets arrive.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Locality {
    /// On a link of this node, and the peer's own.
    OnLink,
    /// On a link of this node, but not in the peer's Node: the peer or its NAT has a new address.
    Unlisted,
    /// Behind a router, or that of the peer's NAT.
    Remote,
}

impl Surroundings {
    /// Where a peer with these candidates is, given that it answers from `endpoint`.
    pub(super) fn locality(&self, endpoint: SocketAddr, candidates: &Candidates) -> Locality {
        let lists = |kind| candidates.addresses(kind).any(|at| at.ip() == endpoint.ip());
        let public = lists(CandidateKind::External) || lists(CandidateKind::Announced);
        // A node offers one own address of a family. If that is private, the public ones are those of its NAT.
        let private = candidates.addresses(CandidateKind::Lan).any(|at| at.is_ipv4() == endpoint.is_ipv4());
        match (self.on_a_link(endpoint), lists(CandidateKind::Lan) || public && !private) {
            (true, true) => Locality::OnLink,
            (true, false) if !public => Locality::Unlisted,
            _ => Locality::Remote,
        }
    }

    /// The kind of path that leads to a peer with these candidates at `endpoint`.
    pub(super) fn kind(&self, endpoint: SocketAddr, candidates: &Candidates) -> PathKind {
        match self.locality(endpoint, candidates) {
            _ if endpoint.ip().is_loopback() => PathKind::Tls,
            Locality::OnLink => PathKind::Lan,
            Locality::Unlisted if is_private(endpoint.ip()) => PathKind::Lan,
            _ if self.external.contains(&endpoint.ip()) => PathKind::Hairpin,
            Locality::Unlisted | Locality::Remote => PathKind::Udp,
        }
    }

    /// The peer's own address of a family, if it is in the same network as this node's.
    pub(super) fn neighbour(&self, candidates: &Candidates, is_ipv4: bool) -> Option<IpAddr> {
        let shares_link = |at: &SocketAddr| {
            let mut links = self.links.iter().filter(|link| link.contains(&at.ip()));
            links.any(|link| self.node_ips.iter().any(|own| link.contains(own)))
        };
        let is_own = |at: &SocketAddr| self.usable(*at) && self.locality(*at, candidates) == Locality::OnLink;
        let all =
            candidates.addresses(CandidateKind::Lan).chain(candidates.addresses(CandidateKind::External));
        all.filter(|at| at.is_ipv4() == is_ipv4).filter(shares_link).find(is_own).map(|at| at.ip())
    }

    /// Whether `endpoint` may be a peer's endpoint. Packets to an address inside the cluster would be routed into the
    /// tunnel that they carry, and those to an own address would return to this node.
    pub fn usable(&self, endpoint: SocketAddr) -> bool {
        let ip = endpoint.ip();
        let local = match ip {
            IpAddr::V4(ip) => ip.is_link_local() || ip.is_broadcast(),
            IpAddr::V6(ip) => ip.is_unicast_link_local() || ip.to_ipv4_mapped().is_some(),
        };
        let nowhere = ip.is_loopback() || ip.is_unspecified() || ip.is_multicast() || local;
        let inside = self.inner.iter().any(|network| network.contains(&ip));
        endpoint.port() != 0 && !nowhere && !inside && !self.own.contains(&ip)
    }

    /// The candidates of this node that may be advertised to others.
    pub fn offered(&self, candidates: impl IntoIterator<Item = Candidate>) -> Candidates {
        let offered = |candidate: &Candidate| match candidate.endpoint {
            Endpoint::Address(address) => Self { own: BTreeSet::new(), ..self.clone() }.usable(address),
            Endpoint::Name(..) => true,
        };
        Candidates::new(candidates.into_iter().filter(offered))
    }

    /// Whether a node is in the same LAN, without NAT in between: it has an address on one of our links, and both nodes
    /// are seen at the same public address.
    pub fn beside(&self, candidates: &Candidates) -> bool {
        candidates.addresses(CandidateKind::External).any(|seen| self.external.contains(&seen.ip()))
            && candidates.addresses(CandidateKind::Lan).any(|address| self.on_a_link(address))
    }

    /// Whether a node with these candidates is outside this node's LAN: one of IPv4 is neither on our links nor the
    /// address of our router. Until our links are known, no node is.
    pub fn is_elsewhere(&self, candidates: &Candidates) -> bool {
        let of_kinds = |kinds: &[CandidateKind]| -> Vec<SocketAddr> {
            let listed = candidates.iter().filter(|candidate| kinds.contains(&candidate.kind));
            listed.flat_map(|candidate| self.addresses(candidate)).filter(SocketAddr::is_ipv4).collect()
        };
        let offered = of_kinds(&[CandidateKind::Lan, CandidateKind::External, CandidateKind::Announced]);
        let is_foreign = |at: &SocketAddr| !self.on_a_link(*at) && !self.external.contains(&at.ip());
        // A neighbour may announce our router's address before any node outside has shown it to us.
        let is_neighbour = self.external.is_empty()
            && of_kinds(&[CandidateKind::Lan]).into_iter().any(|at| self.on_a_link(at))
            && of_kinds(&[CandidateKind::External]).is_empty();
        !self.links.is_empty() && !is_neighbour && offered.iter().any(is_foreign)
    }

    /// Where to ask a peer, which is reached at `endpoint`, how it sees this node; `None` for a neighbour, which sees no
    /// NAT. NATs translate IPv4, so a peer that is reached by IPv6 is asked at its public IPv4 address if it has one.
    pub fn observer(
        &self,
        endpoint: SocketAddr,
        candidates: &Candidates,
        nat: NatClass,
    ) -> Option<SocketAddr> {
        let public = [CandidateKind::Announced, CandidateKind::External];
        let public = candidates.iter().filter(|candidate| public.contains(&candidate.kind));
        let mut public = public.flat_map(|candidate| self.addresses(candidate));
        let ipv4 = public.find(|at| at.is_ipv4() && self.usable(*at) && self.has_family(*at));
        let answers = endpoint.is_ipv6() && matches!(nat, NatClass::Open | NatClass::Unknown);
        (!self.on_a_link(endpoint)).then(|| ipv4.filter(|_| answers).unwrap_or(endpoint))
    }

    /// Whether this node can send to addresses of that family. Before its own addresses are known, it may.
    fn has_family(&self, address: SocketAddr) -> bool {
        let mut outer = self.own.iter().filter(|own| !self.inner.iter().any(|inner| inner.contains(*own)));
        self.own.is_empty() || outer.any(|own| own.is_ipv4() == address.is_ipv4())
    }

    /// Whether a router may lead to a private address: this node is itself in a private network of that family.
    fn may_route(&self, address: SocketAddr) -> bool {
        self.node_ips.iter().any(|own| is_private(*own) && own.is_ipv4() == address.is_ipv4())
    }

    fn on_a_link(&self, address: SocketAddr) -> bool {
        self.links.iter().any(|network| network.contains(&address.ip()))
    }

    fn addresses(&self, candidate: &Candidate) -> Vec<SocketAddr> {
        match &candidate.endpoint {
            Endpoint::Address(address) => vec![*address],
            Endpoint::Name(host, port) => {
                let found = self.resolved.get(host).into_iter().flatten();
                found.map(|ip| SocketAddr::new(*ip, *port)).collect()
            }
        }
    }
}

/// The endpoints at which to try a peer, best first. `seen` are the endpoints that the WireGuard devices of other nodes
/// observed.
///
/// In a common LAN the peer's LAN address comes first, with the peer's own port, so that no router has to hairpin the
/// packets. Between two nodes behind the same public address that address comes last, because few routers support
/// hairpinning. Just before it come private addresses on none of our links, as in another subnet of a cloud's network.
/// Those of another site are not tried, since they may belong to another host here. IPv6 comes before IPv4, because it
/// has no NAT.
pub fn aims(
    around: &Surroundings,
    candidates: &Candidates,
    seen: impl IntoIterator<Item = SocketAddr>,
) -> Vec<SocketAddr> {
    // Only public addresses tell sites apart.
    let is_public = |address: &IpAddr| !is_private(*address);
    let external = candidates.addresses(CandidateKind::External).map(|address| address.ip());
    let external: BTreeSet<IpAddr> = external.filter(is_public).collect();
    let elsewhere = !external.is_empty()
        && around.external.iter().any(is_public)
        && external.is_disjoint(&around.external);
    let mut ranked = BTreeSet::new();
    let mut rank = |kind: CandidateKind, address: SocketAddr| {
        let hairpin = around.external.contains(&address.ip());
        let lan = kind == CandidateKind::Lan;
        let routed = lan && !around.on_a_link(address);
        let foreign = lan && elsewhere || routed && !around.may_route(address);
        if around.usable(address) && around.has_family(address) && !foreign {
            ranked.insert((hairpin, routed, !lan, kind, address.is_ipv4(), address));
        }
    };
    for candidate in candidates.iter() {
        for address in around.addresses(candidate) {
            rank(candidate.kind, address);
        }
    }
    for address in seen {
        rank(CandidateKind::Learned, address);
    }
    let mut aims: Vec<SocketAddr> = Vec::new();
    for (.., address) in ranked {
        if !aims.contains(&address) {
            aims.push(address);
        }
    }
    aims
}

/// Whether an address is valid only in its own network: RFC 1918, RFC 6598 and RFC 4193.
pub fn is_private(address: IpAddr) -> bool {
    match address {
        IpAddr::V4(address) => {
            let [first, second, ..] = address.octets();
            address.is_private() || first == 100 && second & 0xc0 == 64
        }
        IpAddr::V6(address) => address.is_unique_local(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn around() -> Surroundings {
        let networks = |all: &[&str]| all.iter().map(|text| text.parse().unwrap()).collect();
        let addresses = |all: &[&str]| all.iter().map(|text| text.parse().unwrap()).collect();
        Surroundings {
            inner: networks(&["10.42.0.0/16", "10.43.0.0/16", "fd00:42::/48"]),
            own: addresses(&["192.168.1.5", "10.0.0.9", "2001:db8:1::5"]),
            node_ips: addresses(&["192.168.1.5"]),
            links: networks(&["192.168.1.0/24"]),
            external: addresses(&["198.51.100.1"]),
            resolved: BTreeMap::from([("home.example.org".to_owned(), addresses(&["203.0.113.9"]))]),
        }
    }

    fn candidates(all: &[(CandidateKind, &str)]) -> Candidates {
        let each =
            all.iter().map(|(kind, endpoint)| Candidate { kind: *kind, endpoint: endpoint.parse().unwrap() });
        Candidates::new(each)
    }

    fn tried(all: &[(CandidateKind, &str)], seen: &[&str]) -> Vec<String> {
        let seen = seen.iter().map(|text| text.parse().unwrap());
        aims(&around(), &candidates(all), seen).iter().map(ToString::to_string).collect()
    }

    #[test]
    fn pod_service_and_tunnel_addresses_are_never_endpoints() {
        let inside = ["10.42.3.1:51820", "10.43.0.1:51820", "[fd00:42::1]:51820"];
        assert_eq!(
            tried(&[(CandidateKind::Lan, inside[0]), (CandidateKind::External, inside[1])], &inside),
            [""; 0]
        );
        for nowhere in ["127.0.0.1:1", "169.254.0.1:1", "[fe80::1]:1", "192.168.1.5:51820", "203.0.113.1:0"] {
            assert!(!around().usable(nowhere.parse().unwrap()), "{nowhere}");
        }
        let offered =
            candidates(&[(CandidateKind::Lan, inside[0]), (CandidateKind::Lan, "192.168.1.5:51820")]);
        assert_eq!(
            around().offered(offered.iter().cloned()),
            candidates(&[(CandidateKind::Lan, "192.168.1.5:51820")])
        );
    }

    #[test]
    fn on_one_lan_the_address_there_comes_first_with_the_own_port_and_the_router_last() {
        let all = [
            (CandidateKind::Announced, "home.example.org:51820"),
            (CandidateKind::Lan, "192.168.1.6:51820"),
            (CandidateKind::External, "198.51.100.1:31337"),
        ];
        assert_eq!(tried(&all, &[]), ["192.168.1.6:51820", "203.0.113.9:51820", "198.51.100.1:31337"]);
    }

    #[test]
    fn only_a_peers_own_address_is_on_the_link() {
        let at = |endpoint: &str, lan, external| {
            let all = candidates(&[(CandidateKind::Lan, lan), (CandidateKind::External, external)]);
            around().locality(endpoint.parse().unwrap(), &all)
        };
        assert_eq!(at("192.168.1.6:1", "192.168.1.6:1", "198.51.100.1:1"), Locality::OnLink);
        assert_eq!(at("192.168.1.7:1", "192.168.1.6:1", "198.51.100.1:1"), Locality::Unlisted);
        assert_eq!(at("203.0.113.7:1", "192.168.1.6:1", "203.0.113.7:1"), Locality::Remote, "another home");
        assert_eq!(at("192.168.1.6:1", "172.16.0.4:1", "192.168.1.6:1"), Locality::Remote, "its router");
    }

    #[test]
    fn a_lan_address_of_another_place_is_not_tried() {
        let all = [(CandidateKind::Lan, "192.168.1.6:51820"), (CandidateKind::External, "203.0.113.7:51820")];
        assert_eq!(tried(&all, &[]), ["203.0.113.7:51820"]);
    }

    #[test]
    fn a_former_lan_address_among_the_external_ones_does_not_make_a_neighbour_foreign() {
        let all = [(CandidateKind::Lan, "192.168.1.6:51820"), (CandidateKind::External, "192.168.0.6:51820")];
        for own in ["192.168.0.5", "198.51.100.1"] {
            let around = Surroundings { external: [own.parse().unwrap()].into(), ..around() };
            assert_eq!(aims(&around, &candidates(&all), [])[0].to_string(), "192.168.1.6:51820", "{own}");
        }
    }

    #[test]
    fn another_subnet_is_tried_only_from_a_private_network() {
        let all = [(CandidateKind::Lan, "172.16.0.4:51820"), (CandidateKind::External, "198.51.100.1:4000")];
        assert_eq!(tried(&all, &[]), ["172.16.0.4:51820", "198.51.100.1:4000"]);
        let public = Surroundings { node_ips: ["203.0.113.5".parse().unwrap()].into(), ..around() };
        assert_eq!(aims(&public, &candidates(&all[..1]), []), [], "providers take that for a scan");
    }

    #[test]
    fn a_family_that_only_pods_have_is_not_tried() {
        let own = ["192.168.1.5", "fd00:42::1"].map(|own| own.parse().unwrap()).into();
        let all = candidates(&[(CandidateKind::External, "[2001:db8::7]:51820")]);
        assert_eq!(aims(&Surroundings { own, ..around() }, &all, []), []);
    }

    #[test]
    fn what_others_see_is_tried_after_what_the_node_says_and_each_address_once() {
        let all = [
            (CandidateKind::External, "203.0.113.7:51820"),
            (CandidateKind::Announced, "[2001:db8::7]:51820"),
        ];
        let expected = ["[2001:db8::7]:51820", "203.0.113.7:51820", "203.0.113.7:4000"];
        assert_eq!(tried(&all, &["203.0.113.7:4000", "203.0.113.7:51820"]), expected);
    }
}
