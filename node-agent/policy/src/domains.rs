//! The elements of the kernel's sets for domain names, which are pairs of a pod's address and an address that this pod
//! has looked up. Pure. The compiled table has these sets empty, so a lookup needs no compilation.

use std::collections::BTreeSet;
use std::net::IpAddr;

use litek8s_crds::policy::Id;
use litek8s_kernel::ElementChanges;
use litek8s_nft::{Family, Table};

use crate::book::{Changes, Pair, Snapshot};
use crate::compile::domain_set_name;
use crate::view::View;

/// Adds all entries that are in force to a compiled table.
pub(crate) fn fill(table: &mut Table, view: &View, book: &Snapshot) {
    for (&client, subject) in &view.subjects {
        for (id, address) in listed(view, client, book.in_force(&subject.uid)) {
            if let Some(set) = table.sets.get_mut(&domain_set_name(id, Family::of(client))) {
                set.insert([client.into(), address.into()]);
            }
        }
    }
}

/// What becomes of the elements that `changes` concern. An address stays while any of its names is in force.
pub(crate) fn update(view: &View, book: &Snapshot, changes: &Changes) -> ElementChanges {
    let mut elements = ElementChanges::new();
    for (pod, pairs) in changes {
        for client in view.addresses_of(pod) {
            for (id, address) in listed(view, client, pairs.iter()) {
                let is_allowed =
                    book.names(pod, address).any(|(name, is_in_force)| is_in_force && view.lists(id, name));
                let set = elements.entry(domain_set_name(id, Family::of(client))).or_default();
                set.insert(vec![client.into(), address.into()], is_allowed);
            }
        }
    }
    elements
}

/// The addresses of the client's family, each with the sets of its policies that list the name.
fn listed<'a>(view: &View, client: IpAddr, pairs: impl Iterator<Item = &'a Pair>) -> BTreeSet<(Id, IpAddr)> {
    let own = pairs.filter(|(address, _)| address.is_ipv4() == client.is_ipv4());
    own.flat_map(|(address, name)| view.domain_sets(client, name).map(move |id| (id, *address))).collect()
}
