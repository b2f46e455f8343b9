//! What the table has besides its skeleton while an external IP takes the connections of one namespace's pods.
//!
//! ```text
//! frontend ─► the chain of its namespace ─► one of its pods: the Service
//!                                        └► any other client: on, to the rules that leave pods to the network
//! ```

use std::net::IpAddr;

use ipnet::IpNet;
use litek8s_nft::{Chain, Family, Match, Rule, Set, Statement, Table, Verdict};

use super::layout::{Lookup, Stage, TO_SERVICE, name};

/// The stem of the verdict map from a frontend to the chain of its namespace.
pub(super) const FRONTENDS: &str = "namespace-services";
const FROM_NAMESPACE: &str = "from-namespace";

pub(super) fn add_to(skeleton: &mut Table, family: Family) {
    let [restricted, any] = [Stage::Restricted, Stage::Any].map(|stage| Lookup::of_addresses(stage, family));
    let key = any.selectors();
    let fields = Vec::from_iter(key.iter().map(|selector| selector.field()));
    skeleton.sets.insert(name(FRONTENDS, family), Set::verdict_map(fields));
    skeleton.chains.insert(name(FROM_NAMESPACE, family), Chain::regular([restricted.rule([]), any.rule([])]));
    let enter = Rule::always(Statement::VerdictMap(key, name(FRONTENDS, family)));
    skeleton.chains.entry(name(TO_SERVICE, family)).or_default().rules.insert(0, enter);
}

pub(super) fn chain_name(namespace: &str, family: Family) -> String {
    name(&format!("namespace/{namespace}"), family)
}

/// The chain of a namespace whose pods on this node have these addresses.
pub(super) fn chain(family: Family, pods: &[IpAddr]) -> Chain {
    let own = pods.iter().filter(|ip| Family::of(**ip) == family);
    let serve = || [Statement::from(Verdict::Goto(name(FROM_NAMESPACE, family)))];
    Chain::regular(own.map(|ip| Rule::new([Match::source(IpNet::from(*ip))], serve())))
}
