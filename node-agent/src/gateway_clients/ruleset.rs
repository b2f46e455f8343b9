//! The nftables table of a plan. It tells a client's replies from the connections that it opens, and refuses each
//! packet of those that would leave by another interface than its gateway's. Pure.

mod dns;
mod part;

use std::net::Ipv6Addr;

use ipnet::IpNet;
use litek8s_kernel::DNS_DEVICE;
use litek8s_nft::protocol::{TCP, UDP};
use litek8s_nft::{
    Chain, CtState, CtStatus, Datum, Family, Field, Hook, Match, Nat, Reject, Rule, Selector, Set, Statement,
    Table, Test, Verdict,
};
use litek8s_plan::mesh;

use super::plan::{DNS_PORT, EXEMPT, Exit, LINK, PORT, Plan, SOURCE_CHECK, SOURCE_PORTS};
use crate::client_gateways::THROUGH;
use crate::pod_attribution::held;
use part::{Part, named};

pub(super) const TABLE: &str = "litek8s-gateways";
/// The bit with which network policy ends a connection.
const REVOKED: u32 = 0x1000_0000;
const ACCEPT: Statement = Statement::Verdict(Verdict::Accept);
const DROP: Statement = Statement::Verdict(Verdict::Drop);
const SET_EXEMPT: Statement = Statement::SetMark { mask: EXEMPT, value: EXEMPT };
const SET_THROUGH: Statement = Statement::SetCtMark { mask: THROUGH, value: THROUGH };

pub(super) fn table(plan: &Plan<'_>) -> Table {
    let mut table = Table::new(TABLE);
    // Filters come after destination NAT and the VIPs' marks; NAT comes before that of Services and pod networks.
    let bases = [
        ("raw", Chain::filter(Hook::Prerouting, -310, [])),
        ("tracked", Chain::filter(Hook::Prerouting, -195, [])),
        ("dnat", Chain::nat(Hook::Prerouting, -110, [])),
        ("prerouting", Chain::filter(Hook::Prerouting, 10, [])),
        ("input", Chain::filter(Hook::Input, -10, [])),
        ("forward", Chain::filter(Hook::Forward, -10, [])),
        ("output", Chain::filter(Hook::Output, 10, [])),
        ("snat", Chain::nat(Hook::Postrouting, 80, [])),
    ];
    for (name, mut chain) in bases {
        for family in Family::ALL {
            let target = named(name, family);
            table.chains.insert(target.clone(), Chain::default());
            chain.rules.push(Rule::new([Test::Family(family).into()], [Verdict::Goto(target).into()]));
        }
        table.chains.insert(format!("hook-{name}"), chain);
    }
    // The outer packet of a tunnel is routed with the mark of the inner one.
    let unmark = Rule::always(Statement::SetMark { mask: EXEMPT, value: 0 });
    table.chains.insert("hook-postrouting".to_owned(), Chain::filter(Hook::Postrouting, 210, [unmark]));
    for family in Family::ALL {
        let mut part = Part { plan, family, table: &mut table };
        part.sets();
        part.tunnel();
        part.gateway_pods();
        part.classify();
        part.dns();
        part.guard();
    }
    table
}

impl Part<'_> {
    fn sets(&mut self) {
        let (plan, family) = (self.plan, self.family);
        let clients = || plan.gateways.iter().flat_map(|placed| placed.clients.iter().copied());
        // Neighbour discovery uses link-local and multicast addresses.
        let on_link = [(0xfe80, 10), (0xff00, 8)]
            .map(|(first, length)| IpNet::new(Ipv6Addr::new(first, 0, 0, 0, 0, 0, 0, 0).into(), length));
        self.networks("cluster", plan.cluster.iter().copied().chain(on_link.into_iter().flatten()));
        self.networks("unidentified", plan.unidentified.iter().copied());
        self.networks("open", plan.known.open_networks.iter().copied());
        self.addresses("identified", plan.identified.iter().copied());
        self.addresses("clients", clients());
        self.addresses("confined", plan.confined());
        self.addresses("api", plan.local.api.iter().copied());
        self.addresses("nodes", plan.known.nodes.keys().filter_map(|node| plan.endpoint(node, family)));
        for (index, placed) in plan.gateways.iter().enumerate() {
            self.addresses(&clients_of(index), placed.clients.iter().copied());
        }
        self.table.sets.extend([held::set(family)]);
        let mut sources = Set::map([Field::Address(family)], [Field::Address(family)]);
        for client in clients().filter(|client| Family::of(*client) == family) {
            sources.put([Datum::from(client)], [Datum::from(plan.source(client))]);
        }
        self.table.sets.insert(named("sources", family), sources);
    }

    /// Only nodes use the tunnel, only in the mesh if there is one, and only to open connections to the outside.
    fn tunnel(&mut self) {
        let vxlan = |more: &[Match]| [&[Match::protocol(UDP), Match::destination_port(PORT)], more].concat();
        self.add("input", vxlan(&[!self.source("nodes")]), [DROP]);
        let is_from_link = Match::is(Selector::SourcePort, Datum::Ports(SOURCE_PORTS.0, SOURCE_PORTS.1));
        self.add("input", vxlan(&[!is_from_link]), [DROP]);
        self.add("forward", vxlan(&[self.destination("nodes"), !self.source("nodes")]), [DROP]);
        for chain in ["input", "forward", "output"] {
            self.add(chain, vxlan(&[self.destination("nodes"), is_translated()]), [DROP]);
        }
        if self.plan.host.in_mesh {
            let off_lane = Match::is(Selector::Mark(mesh::LANE_TUNNEL_MARK), Datum::Mark(0));
            self.add("input", vxlan(&[!Match::input(mesh::DEVICE), off_lane.clone()]), [DROP]);
            let unencrypted = vxlan(&[self.destination("nodes"), !Match::output(mesh::DEVICE)]);
            self.add("forward", unencrypted.clone(), [DROP]);
            self.add("output", [unencrypted, vec![off_lane]].concat(), [DROP]);
        }
        self.add("tracked", [Match::input(LINK)], [self.goto("arrived")]);
        // Network policy would reject it next, while it still has the tunnel's metadata in the place of a route.
        self.add("arrived", [Match::is(Selector::CtMark(REVOKED), Datum::Mark(REVOKED))], [DROP]);
        self.add("arrived", [state(CtState::ESTABLISHED | CtState::RELATED), is_through()], [ACCEPT]);
        for unwanted in [!state(CtState::NEW), self.destination("cluster"), Test::LocalDestination.into()] {
            self.add("arrived", [unwanted], [DROP]);
        }
        self.add("arrived", [], [SET_THROUGH]);
    }

    /// Only replies may come from behind a gateway. Anything else, such as a reply whose conntrack entry has expired,
    /// would begin an inbound connection, which the client would answer past the gateway.
    fn gateway_pods(&mut self) {
        let observed = self.plan.observed;
        for hop in observed.hops.values().flatten() {
            let mac = observed.hardware.get(&hop.gateway);
            let mut matches = vec![Match::input(&hop.interface)];
            matches.extend(mac.map(|mac| Match::is(Selector::HardwareSource, Datum::Hardware(*mac))));
            matches.extend(["cluster", "identified"].map(|set| !self.source(set)));
            // The pod network's source check would drop them all. Ours takes its place, once they are tracked.
            for (chain, value) in [("raw", SOURCE_CHECK), ("tracked", 0)] {
                self.add(chain, matches.clone(), [Statement::SetMark { mask: SOURCE_CHECK, value }]);
            }
            matches.extend([!self.source("open"), !is_through()]);
            self.add("prerouting", matches, [Statement::Counter, DROP]);
        }
    }

    /// Sets the marks.
    fn classify(&mut self) {
        let (plan, family) = (self.plan, self.family);
        self.add("prerouting", [Match::input(LINK)], [ACCEPT]);
        // With the mark that a client's answer will have, a reverse path filter finds the link of that answer.
        self.add("prerouting", [self.destination("clients"), is_through()], [ACCEPT]);
        self.add("prerouting", [self.destination("clients"), !self.source("cluster")], [SET_EXEMPT]);
        self.add("prerouting", [is_through(), self.destination("cluster")], [SET_EXEMPT, ACCEPT]);
        self.add("prerouting", [self.source("clients")], [self.goto("classify")]);
        self.add("output", [Match::output("lo")], [ACCEPT]);
        // IPVS sends a client's packets on as the node's own, and does not record the translation.
        let [is_for_api, _] = self.is_for_api();
        self.add("output", [is_for_api, !self.destination("api")], [ACCEPT]);
        self.add("output", [self.source("clients"), Test::LocalSource.into()], [SET_THROUGH]);
        self.add("classify", [self.destination("cluster")], [ACCEPT]);
        self.add("classify", [Test::LocalDestination.into()], [ACCEPT]);
        let is_reply = !self.member(Selector::OriginalSource(family), "clients");
        self.add("classify", [is_reply, !is_through()], [SET_EXEMPT, ACCEPT]);
        self.add("classify", self.is_for_api(), [SET_EXEMPT, ACCEPT]);
        for (index, placed) in plan.gateways.iter().enumerate() {
            if let Some(matches) = self.towards(placed.gateway.destination, self.source(&clients_of(index))) {
                self.exceptions(index, &matches);
                self.add("classify", matches, [self.goto("claim")]);
            }
        }
        self.add("claim", [], [Statement::SetMark { mask: plan.known.vip_mask | EXEMPT, value: 0 }]);
        // A connection that is older than the selection stays unmarked and is refused, if it is masqueraded or TCP.
        self.add("claim", [Test::CtStatus(CtStatus::SNAT).into()], [ACCEPT]);
        self.add("claim", [state(CtState::NEW)], [SET_THROUGH]);
        self.add("claim", [!Match::protocol(TCP)], [SET_THROUGH]);
        // A translation to the same address keeps the pod network from masquerading.
        let to = Nat::AddressMap(family, vec![Selector::Source(family)], named("sources", family));
        self.add("snat", [is_through()], [Statement::Snat { to, fully_random: false }]);
    }

    /// A connection keeps the gateway that it began with. A resolver in the LAN would forward queries past it.
    fn exceptions(&mut self, gateway: usize, of_clients: &[Match]) {
        let (name, spec) = (format!("except-{gateway}"), &self.plan.gateways[gateway].gateway.spec);
        if spec.exceptions().next().is_none() {
            return;
        }
        self.networks(&name, spec.exceptions());
        let matches = [of_clients, &[self.destination(&name), !is_through()]].concat();
        self.add("classify", matches, [self.goto(&name)]);
        for protocol in [UDP, TCP] {
            self.add(
                &name,
                [Match::protocol(protocol), Match::destination_port(DNS_PORT)],
                [self.goto("claim")],
            );
        }
        self.add(&name, [], [SET_EXEMPT, ACCEPT]);
    }

    fn guard(&mut self) {
        let (plan, family) = (self.plan, self.family);
        // A client beside its gateway pod would send there directly, also when another pod has the address.
        self.add(
            "output",
            [Test::IcmpType(family, family.icmp_redirect()).into(), self.destination("clients")],
            [DROP],
        );
        for chain in ["forward", "output"] {
            self.add(chain, [], [self.goto("guard")]);
        }
        let is_exempt = Match::is(Selector::Mark(EXEMPT), Datum::Mark(EXEMPT));
        for allowed in [self.destination("cluster"), Match::output(DNS_DEVICE), is_exempt] {
            self.add("guard", [allowed], [ACCEPT]);
        }
        self.add("hold", [!self.member(Selector::OriginalSource(family), "unidentified")], [ACCEPT]);
        self.add("hold", [self.destination("open")], [ACCEPT]);
        self.add("hold", self.is_for_api(), [ACCEPT]);
        for (index, placed) in plan.gateways.iter().enumerate() {
            let destination = placed.gateway.destination;
            let held = if destination.prefix_len() == 0 { family.everywhere() } else { destination };
            if let Some(matches) = self.towards(held, !Match::from(Test::LocalSource)) {
                self.add("hold", matches, [self.goto("withhold")]);
            }
            let Some(matches) = self.towards(destination, self.source(&clients_of(index))) else { continue };
            let exit = match &placed.exit {
                Exit::Pod(hop) => {
                    self.add("guard", [Match::input(LINK), Match::output(&hop.interface)], [ACCEPT]);
                    Some(Match::output(&hop.interface))
                }
                Exit::Node(..) => Some(Match::output(LINK)),
                Exit::Closed(_) => None,
            };
            if let Some(exit) = exit {
                self.add("guard", matches.iter().cloned().chain([exit, is_through()]), [ACCEPT]);
            }
            self.add("guard", matches, [self.goto("refuse")]);
        }
        self.add("guard", [self.source("confined")], [self.goto("refuse")]);
        // What a gateway pod without its tunnel sends back, and a node's own errors about a reply.
        self.add("guard", [is_through()], [self.goto("refuse")]);
        self.add("guard", self.is_unidentified(), [self.goto("hold")]);
        // A full set ends its rule, so the verdict has one of its own.
        self.add("withhold", [], [held::record_source(self.family)]);
        self.add("withhold", [], [Statement::Counter, DROP]);
        // A segment outside the window must not end its connection.
        self.add("refuse", [state(CtState::INVALID)], [DROP]);
        self.add("refuse", [Match::protocol(TCP)], [Statement::Counter, Statement::Reject(Reject::TcpReset)]);
        self.add("refuse", [], [Statement::Counter, Statement::Reject(Reject::AdminProhibited)]);
    }

    fn is_unidentified(&self) -> Vec<Match> {
        vec![self.source("unidentified"), !self.source("identified")]
    }

    /// The API server need not be on a node.
    fn is_for_api(&self) -> [Match; 2] {
        [self.member(Selector::OriginalDestination(self.family), "api"), is_translated()]
    }
}

fn clients_of(gateway: usize) -> String {
    format!("clients-{gateway}")
}

fn state(states: CtState) -> Match {
    Test::CtState(states).into()
}

fn is_through() -> Match {
    Match::is(Selector::CtMark(THROUGH), Datum::Mark(THROUGH))
}

fn is_translated() -> Match {
    Test::CtStatus(CtStatus::DNAT).into()
}
