//! Lets the allocator place the addresses that several Services share as it places those of one Service. Pure.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;

use super::board::Table;
use super::claims::Claims;
use super::details::Details;
use super::endpoints;
use super::facts::{EndpointFact, ServiceFact, Terminating};
use super::sharing::Sharers;

/// Services and the addresses that exactly these share.
pub(super) struct Group<'a> {
    /// The first member, with the endpoints and the wishes of all.
    fact: ServiceFact,
    members: Vec<&'a ServiceFact>,
    addresses: Vec<IpAddr>,
}

impl<'a> Group<'a> {
    pub(super) fn all(claims: &Claims<'a>, details: &Details) -> Vec<Self> {
        let mut groups: BTreeMap<Vec<&str>, (&[&'a ServiceFact], Vec<IpAddr>)> = BTreeMap::new();
        for (ip, members) in claims.shared() {
            let uids = members.iter().map(|member| member.uid.as_str()).collect();
            groups.entry(uids).or_insert((members, Vec::new())).1.push(ip);
        }
        groups.into_values().filter_map(|(members, ips)| Self::new(members, ips, details)).collect()
    }

    fn new(members: &[&'a ServiceFact], addresses: Vec<IpAddr>, details: &Details) -> Option<Self> {
        let releases = members.iter().any(|member| member.terminating == Terminating::Release);
        let fact = ServiceFact {
            requested: addresses.iter().map(ToString::to_string).collect(),
            egress: members.iter().any(|member| member.egress),
            terminating: if releases { Terminating::Release } else { Terminating::Keep },
            endpoints: attracting(members, details),
            ..ServiceFact::clone(members.first()?)
        };
        Some(Self { fact, members: members.to_vec(), addresses })
    }
}

/// The endpoints that decide on the node. If some members need a pod there, only theirs count, and if there are nodes
/// with a pod of each, only those.
fn attracting(members: &[&ServiceFact], details: &Details) -> Vec<EndpointFact> {
    let local: Vec<&ServiceFact> =
        members.iter().copied().filter(|one| details.needs_local_pod(one)).collect();
    let nodes = local.iter().map(|member| {
        let serving = member.endpoints.iter().filter(|endpoint| endpoint.serving || endpoint.ready);
        serving.filter_map(|endpoint| endpoint.node.as_ref()).collect::<BTreeSet<_>>()
    });
    let common =
        nodes.reduce(|common, nodes| &common & &nodes).filter(|_| local.len() > 1).unwrap_or_default();
    let deciding = if local.is_empty() { members } else { local.as_slice() };
    let all = deciding.iter().flat_map(|member| &member.endpoints);
    all.filter(|one| common.is_empty() || one.node.as_ref().is_some_and(|node| common.contains(node)))
        .cloned()
        .collect()
}

/// Moves the shared addresses from the `tables` of their Services into a further table for each group.
pub(super) fn add_tables<'a>(tables: &mut Vec<Table<'a>>, groups: &'a [Group<'a>]) {
    let mut shared = Vec::new();
    let mut positions: BTreeMap<IpAddr, usize> = BTreeMap::new();
    for group in groups {
        positions.extend(group.addresses.iter().map(|&ip| (ip, shared.len())));
        let table = Table::new(&group.fact, endpoints::count(&group.fact), Vec::new());
        shared.push(Table { members: group.members.clone(), ..table });
    }
    for table in tables.iter_mut() {
        table.seats.retain(|seat| {
            let Some(&position) = seat.claim.and_then(|claim| positions.get(&claim.ip)) else { return true };
            if shared[position].fact.uid == table.fact.uid {
                shared[position].seats.push(seat.clone());
            }
            false
        });
    }
    tables.extend(shared);
}

/// The Services of each shareable VIP that stays on its node, by UID of its present VipAddress.
pub(super) fn sharers(tables: &[Table<'_>]) -> BTreeMap<String, Sharers> {
    let shareable = tables.iter().filter(|table| table.is_shareable);
    let seats = shareable.flat_map(|table| table.seats.iter().map(move |seat| (table, seat)));
    let staying = seats.filter_map(|(table, seat)| {
        let object = seat.claim?.object.filter(|object| seat.node() == Some(&object.spec.node))?;
        Some((object.uid.clone(), table.sharers()))
    });
    staying.collect()
}
