//! Everything that a node's VIPs and gateways need in the kernel, in the order of writing. Pure.
//!
//! The agent applies a [`NodePlan`], and `litek8s vip diff` prints how the kernel differs from one.
//!
//! | order | part | kernel state | if the kernel refuses it |
//! | --- | --- | --- | --- |
//! | 1 | reverse path filter | `src_valid_mark`, protocol 117 | the pass continues |
//! | 2 | ports | `inet netwrangler-ports` | no VIP is added whose ports would be open |
//! | 3 | handover | dummy addresses, protocol 115, `inet netwrangler-handover` | the pass continues |
//! | 4 | coexistence | protocol 116, `inet` and `arp netwrangler-coexistence` | the pass continues |
//! | 5 | VIPs and gateways | addresses, protocol 110, `inet netwrangler` | that VIP or gateway is left out |
//!
//! The addresses come last, so that a new VIP loses no packet. Three further tables change faster than passes run, so
//! tasks write them: `netdev` and `bridge netwrangler-handover` list connections, and `inet netwrangler-new-pods` exists
//! while pods start.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;

use ipnet::IpNet;
use litek8s_kernel::Routing;
use litek8s_nft::Table;
use litek8s_plan::{Facts, Filters, IPVS_INTERFACE, Interface, Observed, Plan, Rule, Vip};

use crate::client_gateways::ClientGateways;
use crate::probe_results::RouterStates;
use crate::vip::coexistence::{self, Coexistence};
use crate::vip::handover::Ruleset;
use crate::vip::index::Index;
use crate::vip::vips;

/// What a plan depends on besides its [`Facts`].
pub(crate) struct Inputs<'a> {
    pub(crate) index: &'a Index,
    pub(crate) filters: &'a Filters,
    pub(crate) client_gateways: &'a ClientGateways,
    pub(crate) routers: &'a RouterStates,
    /// The VIPs that have left this node while their connections go on.
    pub(crate) draining: &'a [&'a Vip],
    /// The VIPs that have just arrived, and whose unknown segments are dropped instead of reset.
    pub(crate) in_grace: &'a [&'a Vip],
    /// The addresses that the ARP filter hides now.
    pub(crate) hidden: &'a BTreeSet<IpAddr>,
}

/// The desired kernel state of a node.
#[derive(Debug)]
pub(crate) struct NodePlan {
    pub(crate) facts: Facts,
    /// What is written before the addresses, in this order.
    pub(crate) stages: [Stage; 4],
    /// The addresses, routes, rules and marks of the VIPs and gateways, with their problems.
    pub(crate) vips: Plan,
    /// The rules of `vips` with their configured priorities, which differ beside Tailscale.
    pub(crate) configured_rules: BTreeSet<Rule>,
    /// The VIPs whose other ports are closed.
    pub(crate) closed: BTreeSet<IpAddr>,
    /// The VIPs that drain.
    pub(crate) draining: BTreeSet<IpAddr>,
    /// The addresses that the ARP filter hides.
    pub(crate) hidden: BTreeSet<IpAddr>,
}

/// The steps of one part. They are written in order and removed in reverse, because marks need their routes.
#[derive(Debug)]
pub(crate) struct Stage {
    pub(crate) part: Part,
    pub(crate) steps: Vec<Step>,
}

/// A feature whose kernel state succeeds or fails as a whole.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Part {
    ReversePathFilter,
    Ports,
    Handover,
    Coexistence,
}

impl Part {
    /// Whether VIPs must wait for it. The optional parts only save packets that would otherwise be lost.
    pub(crate) fn is_required(self) -> bool {
        self == Self::Ports
    }

    /// What it does, for the log.
    pub(crate) fn purpose(self) -> &'static str {
        match self {
            Self::ReversePathFilter => "set src_valid_mark for a strict rp_filter",
            Self::Ports => "close the ports of VIPs",
            Self::Handover => "keep the connections of VIPs that move",
            Self::Coexistence => "adapt the VIPs to the node's other programs",
        }
    }
}

/// The desired state of one object of the kernel. An empty one is removed.
#[derive(Debug)]
pub(crate) enum Step {
    /// The links whose reverse path filter uses marks.
    SrcValidMark(BTreeSet<String>),
    /// The indexes of the interfaces that need the IPv4 dummy address.
    DummyAddresses(BTreeSet<u32>),
    Routing(Protocol, Routing),
    Table(TableId, Option<Table>),
}

/// A routing protocol number besides that of the VIPs.
#[derive(Debug, Clone, Copy)]
pub(crate) enum Protocol {
    Handover,
    Coexistence,
}

/// An nftables table besides that of the VIPs.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum TableId {
    Ports,
    Handover,
    Coexistence,
    ArpFilter,
}

impl NodePlan {
    /// Completes `vips`, which is the plan for `facts`. Which VIPs drain depends on that plan, so the caller compiles it.
    pub(crate) fn compile(facts: Facts, mut vips: Plan, inputs: &Inputs<'_>, observed: &Observed) -> Self {
        let handover = Ruleset::new(&facts, observed, inputs.draining, inputs.in_grace);
        let configured_rules = vips.desired.rules.clone();
        vips.pass_former_replies(facts.mask, handover.marks.values().copied());
        vips.precede_tailscale(observed);

        let draining =
            inputs.draining.iter().filter_map(|vip| Some((*vip, *handover.marks.get(&vip.address())?)));
        let held = facts.vips.iter().filter(|vip| vips.accepts(&vip.name)).map(|vip| (vip, vip.mark));
        let marked: BTreeMap<_, _> =
            draining.chain(held).map(|(vip, mark)| (vip.address(), (vip, mark))).collect();
        let mut placed = inputs.hidden.clone();
        if facts.interfaces.contains_key(IPVS_INTERFACE) {
            placed.extend(inputs.index.placements().all().filter_map(|one| vips::address_of(one)));
        }
        let marked = Vec::from_iter(marked.into_values());
        let coexistence =
            coexistence::compile(&facts, &marked, &vips.desired, observed, inputs.routers, &placed);

        let ports = inputs.filters.ports_table(&vips.desired, observed);
        Self {
            configured_rules,
            closed: inputs.filters.closed_vips(&vips.desired, observed),
            draining: inputs.draining.iter().map(|vip| vip.address()).collect(),
            hidden: coexistence.hidden.clone(),
            stages: stages(src_valid_mark_links(&facts, inputs), ports, handover, coexistence),
            facts,
            vips,
        }
    }

    /// The addresses that the node has once the plan is applied.
    pub(crate) fn addresses(&self) -> BTreeSet<IpAddr> {
        self.vips.desired.addresses.keys().map(|key| key.address.addr()).collect()
    }
}

impl Stage {
    pub(crate) fn handover(Ruleset { table, routing, unnumbered, .. }: Ruleset) -> Self {
        let steps = vec![
            Step::DummyAddresses(unnumbered),
            Step::Routing(Protocol::Handover, routing),
            Step::Table(TableId::Handover, table),
        ];
        Self { part: Part::Handover, steps }
    }

    /// The stages of a node that is left without a trace.
    pub(crate) fn all_empty() -> [Self; 4] {
        stages(BTreeSet::new(), None, Ruleset::default(), Coexistence::default())
    }
}

fn stages(
    links: BTreeSet<String>,
    ports: Option<Table>,
    handover: Ruleset,
    coexistence: Coexistence,
) -> [Stage; 4] {
    let arp_filter = coexistence.arp_filter();
    let coexistence = vec![
        Step::Routing(Protocol::Coexistence, coexistence.routing),
        Step::Table(TableId::Coexistence, coexistence.table),
        Step::Table(TableId::ArpFilter, arp_filter),
    ];
    [
        Stage { part: Part::ReversePathFilter, steps: vec![Step::SrcValidMark(links)] },
        Stage { part: Part::Ports, steps: vec![Step::Table(TableId::Ports, ports)] },
        Stage::handover(handover),
        Stage { part: Part::Coexistence, steps: coexistence },
    ]
}

/// The links whose strict `rp_filter` would drop packets whose replies are routed by a mark: those of a VIP's clients
/// beyond the router, and those from outside to a gateway's clients. With `src_valid_mark` the filter can stay strict.
fn src_valid_mark_links(facts: &Facts, inputs: &Inputs<'_>) -> BTreeSet<String> {
    let (networks, routed, gateways) =
        (inputs.index.interfaces(), inputs.index.routed(), inputs.client_gateways);
    let vips = || facts.vips.iter().chain(inputs.draining.iter().copied());
    let is_for_vips = |name: &str, link: &Interface| {
        routed.iter().any(|network| networks.get(network) == Some(&name))
            || vips().any(|vip| vip.interface == name && vip.uses_src_valid_mark(link))
    };
    let is_outside = |own: &IpNet| {
        let pods = gateways.nodes.values().flat_map(|node| &node.pod_networks);
        let is_of_pods = pods.chain(&facts.cluster_networks).any(|network| network.contains(&own.addr()));
        let is_of_node = facts.node_addresses.contains(&own.addr());
        own.addr().is_ipv4() && !own.addr().is_loopback() && (is_of_node || !is_of_pods)
    };
    let is_for_gateways = |name: &str, link: &Interface| {
        !gateways.gateways.is_empty()
            && (link.foreign.iter().any(is_outside) || vips().any(|vip| vip.interface == name))
    };
    let strict =
        facts.interfaces.iter().filter(|(name, link)| link.rp_filter == 1 && *name != IPVS_INTERFACE);
    strict
        .filter(|(name, link)| is_for_vips(name, link) || is_for_gateways(name, link))
        .map(|(name, _)| name.clone())
        .collect()
}
