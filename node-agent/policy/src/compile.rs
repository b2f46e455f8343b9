//! Compiles a [`View`] to the table `inet litek8s-policy`. Pure: the same view gives the same table.
//!
//! For each direction, a new connection is looked up by its pod, protocol and port. That leads to the chain of its
//! *class*: the rules that hold for this port, as lookups of the peer. So its cost grows with neither peers nor ports.
//! Chains and sets are named by their content, so pods share them, and a pod that comes or goes changes only elements.
//!
//! The classes of a pod follow from its policies alone, so a [`Compiler`] keeps them while those stay the same.
//!
//! `return` allows a connection: each lane is entered by `jump`, and continues only by `goto`.

mod classes;
mod lane;
mod maps;
mod peers;
mod profiles;

use std::collections::BTreeMap;
use std::fmt;

use litek8s_crds::policy::{Id, PolicyRef};
use litek8s_nft::{
    Chain, CtState, CtStatus, Datum, Family, Field, Hook, Match, Reject, Rule, Selector, Set, Statement,
    Table, Test, Verdict, protocol,
};
use sha2::{Digest, Sha256};

use crate::view::{Direction, View};
use lane::Lane;
pub(crate) use peers::domain_set_name;
use profiles::Profiles;

/// The name of the tables, in the families `inet`, `netdev` and `bridge`.
pub(crate) const TABLE: &str = "litek8s-policy";
/// The bit of `ct mark` that says that a connection is no longer allowed. No packet mark is used.
pub(crate) const REVOKED: u32 = 1 << 28;
/// After DNAT, as all of `forward` and `input` is, and before the check for foreign firewalls at -10.
const PRIORITY: i32 = -20;
/// After conntrack and before DNAT. `br_netfilter` sends a reset without translating it back, so a later one would come
/// from the backend's address, and the client would ignore it.
const REVOKED_PRIORITY: i32 = -190;
/// The ICMPv6 types of neighbour solicitations and advertisements.
const NEIGHBOUR_DISCOVERY: [u8; 2] = [135, 136];
const REVOKED_CHAIN: &str = "revoked";

/// Whose packets a chain drops and counts.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct DropSite {
    pub(crate) namespace: String,
    pub(crate) pod: String,
    pub(crate) direction: Direction,
    pub(crate) policy: PolicyRef,
    /// Whether the packets are only counted.
    pub(crate) audit: bool,
}

/// By the name of the chain with the counter.
pub(crate) type DropSites = BTreeMap<String, DropSite>;

/// The result of [`compile`].
#[derive(Debug, Default)]
pub(crate) struct Ruleset {
    /// `None` while no policy applies to a pod of this node.
    pub(crate) table: Option<Table>,
    pub(crate) sites: DropSites,
}

/// Compiles one view after the other. The table of a view does not depend on the earlier ones.
#[derive(Default)]
pub(crate) struct Compiler {
    /// The profiles of the last view.
    profiles: Profiles,
}

impl Compiler {
    /// With `log`, drops are also sent to the packet log.
    pub(crate) fn compile(&mut self, view: &View, log: bool) -> Ruleset {
        let mut earlier = std::mem::replace(&mut self.profiles, Profiles::new(view));
        if view.subjects.is_empty() {
            return Ruleset::default();
        }
        let mut builder = Builder { view, log, table: Table::new(TABLE), sites: DropSites::new() };
        // What is enforced comes first, so that the audit counts only what has passed.
        let lanes = [false, true]
            .into_iter()
            .flat_map(|audit| [Direction::Egress, Direction::Ingress].map(|direction| (audit, direction)))
            .flat_map(|(audit, direction)| Family::ALL.map(|family| Lane { audit, direction, family }));
        let lanes: Vec<Lane> =
            lanes.filter(|lane| builder.lane(*lane, &mut self.profiles, &mut earlier)).collect();
        builder.hooks(&lanes);
        Ruleset { table: Some(builder.table), sites: builder.sites }
    }
}

/// Compiles a first view.
#[cfg(test)]
pub(crate) fn compile(view: &View, log: bool) -> Ruleset {
    Compiler::default().compile(view, log)
}

struct Builder<'a> {
    view: &'a View,
    log: bool,
    table: Table,
    sites: DropSites,
}

impl Builder<'_> {
    fn hooks(&mut self, lanes: &[Lane]) {
        let accept = |matches: Vec<Match>| Rule::new(matches, [Verdict::Accept.into()]);
        // The reset itself is a related packet of the marked connection, and has to pass.
        let revoked = Rule::new(
            [
                Match::is(Selector::CtMark(REVOKED), Datum::Mark(REVOKED)),
                Test::CtState(CtState::ESTABLISHED | CtState::NEW).into(),
            ],
            [Verdict::Goto(REVOKED_CHAIN.to_owned()).into()],
        );
        let known = [accept(vec![Test::CtState(CtState::ESTABLISHED | CtState::RELATED).into()])];
        let neighbours =
            NEIGHBOUR_DISCOVERY.map(|kind| accept(vec![Test::IcmpType(Family::V6, kind).into()]));
        let enter = |lane: &Lane| {
            Rule::new([Test::Family(lane.family).into()], [Verdict::Jump(lane.to_string()).into()])
        };

        let mut forward = known.to_vec();
        if self.view.is_bridged {
            forward.extend(neighbours.clone());
        }
        for family in Family::ALL {
            if let Some(hairpin) = self.hairpins(family) {
                forward.push(accept(vec![Test::CtStatus(CtStatus::DNAT).into(), hairpin]));
            }
        }
        forward.extend(lanes.iter().map(enter));
        let egress = lanes.iter().filter(|lane| lane.direction == Direction::Egress).map(enter);
        let reset = Rule::new([Match::protocol(protocol::TCP)], [Statement::Reject(Reject::TcpReset)]);
        let chains = [
            ("prerouting", Chain::filter(Hook::Prerouting, REVOKED_PRIORITY, [revoked.clone()])),
            ("forward", Chain::filter(Hook::Forward, PRIORITY, forward)),
            (
                "input",
                Chain::filter(Hook::Input, PRIORITY, known.into_iter().chain(neighbours).chain(egress)),
            ),
            // What the node begins always passes. Its answers end with the connection that a pod began.
            ("output", Chain::filter(Hook::Output, REVOKED_PRIORITY, [revoked])),
            (REVOKED_CHAIN, Chain::regular([reset, Rule::always(Verdict::Drop)])),
        ];
        self.table.chains.extend(chains.map(|(name, chain)| (name.to_owned(), chain)));
    }

    /// The match of a pod that talks to itself; `None` without subjects of this family.
    fn hairpins(&mut self, family: Family) -> Option<Match> {
        let mut set = Set::new([Field::Address(family); 2]);
        for &pod in self.view.subjects.keys().filter(|pod| Family::of(**pod) == family) {
            set.insert([pod.into(), pod.into()]);
        }
        if set.elements.is_empty() {
            return None;
        }
        let name = format!("hairpins-{}", suffix(family));
        self.table.sets.insert(name.clone(), set);
        Some(Match::member([Selector::Source(family), Selector::Destination(family)], name))
    }
}

fn suffix(family: Family) -> &'static str {
    match family {
        Family::V4 => "ipv4",
        Family::V6 => "ipv6",
    }
}

/// The part of a name that stands for this content. It is the same in every release, so counters survive an upgrade.
pub(crate) fn digest(content: impl IntoIterator<Item = impl fmt::Display>) -> Id {
    let mut hasher = Sha256::new();
    content.into_iter().for_each(|line| hasher.update(format!("{line}\n")));
    Id(hasher.finalize().iter().take(8).fold(0, |id, byte| id << 8 | u64::from(*byte)))
}

#[cfg(test)]
mod tests;
