//! Finds intermediate tables between two nftables tables, so that a packet that is marked before and after the change
//! is marked at every moment in between.
//!
//! A transaction is not atomic for packets. The kernel first switches to the new rules and elements. Only then, set by
//! set, does it activate what was added to interval maps with several columns (`nft_set_commit_update`). An element
//! that moves into such a map, or within it, would be missing for some microseconds, and a connection that starts then
//! gets no answer for a second. So new elements are added first, beside the old ones. Where the two would overlap, the
//! map for all networks assigns the mark meanwhile. The opposite order is not relied on either: on Linux 7.3 packets
//! lost their mark when one transaction moved an element out of such a map.

use ipnet::IpNet;
use litek8s_nft::{Datum, Key, Table, Value};

use super::marks::mark_of;
use crate::family::network_between;
use crate::nft::{both, mark_chain};

/// The intermediate tables, without the last one; empty when a single transaction suffices.
pub(super) fn between(desired: Option<&Table>, there: Option<&Table>) -> Vec<Table> {
    let (Some(desired), Some(there)) = (desired, there) else { return Vec::new() };
    let (mut first, mut second) = (there.clone(), desired.clone());
    let mut bridged = false;
    for names in both() {
        let ingress = [names.ingress_marks, names.ingress_marks_default];
        bridged |= add(ingress, true, desired, there, [&mut first, &mut second]);
        // Egress has no such bridge: a pod reaches networks outside its VIPs by other routes, so it must not be marked
        // for all destinations.
        let egress = [names.egress_marks, names.egress_marks_default];
        add(egress, false, desired, there, [&mut first, &mut second]);
        for maps in [ingress, egress] {
            widen(maps, desired, there, &mut first);
        }
    }
    let mut steps = Vec::new();
    if first != *there {
        steps.push(first);
    }
    if bridged {
        steps.push(second);
    }
    steps
}

/// Adds the new elements of `map` to the table `first`, for each subject (VIP or pod) that loses an element at the same
/// time. With `bridge`, elements that would overlap an old one are replaced meanwhile by an element for all networks,
/// in both tables. Returns whether there is such a bridge.
fn add(
    [map, all]: [&str; 2],
    bridge: bool,
    desired: &Table,
    there: &Table,
    [first, second]: [&mut Table; 2],
) -> bool {
    let (Some(wanted), Some(old)) = (desired.sets.get(map), there.sets.get(map)) else { return false };
    if wanted.kind != old.kind {
        return false;
    }
    let whole = |table: &Table, subject: Datum| {
        table.sets.get(all).is_some_and(|set| set.elements.contains_key(&vec![subject]))
    };
    let mut bridged = false;
    for (key, value) in wanted.elements.iter().filter(|(key, _)| !old.elements.contains_key(*key)) {
        let Some((subject, network)) = parts(key).filter(|_| given(value, desired, there)) else { continue };
        let others = || {
            let own = old.elements.keys().filter_map(|key| Some((key, parts(key)?)));
            own.filter(|(_, (other, _))| *other == subject).map(|(key, (_, network))| (key, network))
        };
        let goes = whole(there, subject) && !whole(desired, subject)
            || others().any(|(key, _)| !wanted.elements.contains_key(key));
        if !goes {
            continue;
        }
        if !others().any(|(_, other)| overlap(&other, &network)) {
            if let Some(set) = first.sets.get_mut(map) {
                set.elements.insert(key.clone(), value.clone());
            }
        } else if bridge {
            for table in [&mut *first, &mut *second] {
                if let Some(set) = table.sets.get_mut(all) {
                    set.elements.entry(vec![subject]).or_insert_with(|| value.clone());
                    bridged = true;
                }
            }
        }
    }
    bridged
}

/// Adds to the table `first` the new elements for all networks, for each subject that has some in `map` so far.
fn widen([map, all]: [&str; 2], desired: &Table, there: &Table, first: &mut Table) {
    let (Some(old), Some(wanted), Some(set)) =
        (there.sets.get(map), desired.sets.get(all), first.sets.get_mut(all))
    else {
        return;
    };
    for subject in old.elements.keys().filter_map(|key| key.get(..1)) {
        if let Some(value) = wanted.elements.get(subject)
            && wanted.kind == set.kind
            && given(value, desired, there)
        {
            set.elements.entry(subject.to_vec()).or_insert_with(|| value.clone());
        }
    }
}

/// Whether the mark that the element assigns means the same before and after.
fn given(value: &Value, desired: &Table, there: &Table) -> bool {
    mark_of(value).map(mark_chain).is_some_and(|chain| {
        let rules = |table: &Table| table.chains.get(&chain).map(|chain| chain.rules.clone());
        rules(desired).is_some() && rules(desired) == rules(there)
    })
}

fn parts(key: &Key) -> Option<(Datum, IpNet)> {
    let [subject, Datum::Addresses(first, last)] = key.as_slice() else { return None };
    Some((*subject, network_between(*first, *last)?))
}

fn overlap(one: &IpNet, other: &IpNet) -> bool {
    one.contains(&other.network()) || other.contains(&one.network())
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;
    use std::net::IpAddr;

    use proptest::prelude::*;

    use super::*;
    use crate::{Facts, Vip, compile};

    const NETWORKS: [&str; 6] =
        ["0.0.0.0/0", "10.0.0.0/8", "10.1.0.0/16", "10.1.2.0/24", "198.51.100.0/24", "203.0.113.0/25"];

    fn table(sources: &[usize]) -> Table {
        let vip = Vip {
            name: "default/web-1".into(),
            index: 1,
            interface: "eth1".into(),
            virtual_cidr: "203.0.113.10/24".parse().unwrap(),
            gateway: "203.0.113.254".parse().ok(),
            detected: false,
            source_cidrs: sources.iter().map(|&number| NETWORKS[number].parse().unwrap()).collect(),
            mark: 1,
            table: 20_001,
            priority: 20_001,
            egress: true,
            endpoints: BTreeSet::from(["10.42.0.5".parse().unwrap()]),
        };
        let interface = crate::Interface { up: true, carrier: true, ..crate::Interface::default() };
        let interfaces = [("eth1".to_owned(), interface)].into();
        compile(&Facts { mask: 0x7f, vips: vec![vip], interfaces, ..Facts::default() }).desired.nft.unwrap()
    }

    /// Whether a connection is marked while the removals of a transaction are active and its additions are not.
    fn marked(maps: [&str; 2], subject: IpAddr, other: IpAddr, before: &Table, after: &Table) -> bool {
        let kept = after.sets[maps[0]]
            .elements
            .keys()
            .filter(|key| before.sets.get(maps[0]).is_some_and(|set| set.elements.contains_key(*key)));
        let specific = kept
            .filter_map(parts)
            .any(|(found, network)| found == Datum::from(subject) && network.contains(&other));
        let whole = |table: &&Table| table.sets[maps[1]].elements.contains_key(&vec![Datum::from(subject)]);
        specific || [before, after].iter().all(whole)
    }

    fn way(sources: (&[usize], &[usize])) -> Vec<Table> {
        let (old, new) = (table(sources.0), table(sources.1));
        let steps = between(Some(&new), Some(&old));
        std::iter::once(old).chain(steps).chain([new]).collect()
    }

    proptest! {
        #[test]
        fn who_is_answered_before_and_after_is_answered_at_every_moment(
            old in proptest::sample::subsequence((0..6usize).collect::<Vec<_>>(), 1..4),
            new in proptest::sample::subsequence((0..6usize).collect::<Vec<_>>(), 1..4),
        ) {
            let way = way((&old, &new));
            let maps = ["ingress-marks-ipv4", "ingress-marks-default-ipv4"];
            let vip: IpAddr = [203, 0, 113, 10].into();
            for client in ["10.0.0.1", "10.1.0.1", "10.1.2.1", "198.51.100.1", "203.0.113.1", "192.0.2.7"] {
                let client = client.parse().unwrap();
                let answered = |table: &Table| marked(maps, vip, client, table, table);
                if !answered(&way[0]) || !answered(&way[way.len() - 1]) {
                    continue;
                }
                for pair in way.windows(2) {
                    prop_assert!(marked(maps, vip, client, &pair[0], &pair[1]), "{client}: {pair:#?}");
                }
            }
        }
    }

    #[test]
    fn what_can_stand_side_by_side_takes_two_transactions_and_what_changes_nothing_none_more() {
        assert_eq!(way((&[0], &[1, 4])).len(), 3, "the networks, then all no more");
        assert_eq!(way((&[1], &[2])).len(), 4, "all, the other network, all no more");
        assert_eq!(way((&[1], &[1])).len(), 2);
        assert_eq!(between(Some(&table(&[0])), None), [], "nothing was answered");
        let pods = ["egress-marks-ipv4", "egress-marks-default-ipv4"];
        let (pod, far) = ([10, 42, 0, 5].into(), [198, 51, 100, 1].into());
        for pair in way((&[0], &[1, 4])).windows(2) {
            assert!(marked(pods, pod, far, &pair[0], &pair[1]), "the pod keeps its VIP");
        }
    }
}
