//! The canonical form of Endpoints subsets: addresses with the same ports are grouped, and everything is sorted.

use std::collections::BTreeMap;

use serde_json::{Value, json};

use crate::endpoint_slice::key;
use crate::read::text;

/// How many entries are processed at most: even a small object may list thousands of ports with thousands of addresses
/// each.
pub(crate) const MOST_ENTRIES: usize = 100_000;

/// One address at one port, or without a port.
pub(crate) struct Entry {
    pub(crate) address: Value,
    pub(crate) ready: bool,
    pub(crate) port: Option<Value>,
}

/// An IP and the UID of its pod: pods on the host network share the node's IP.
type Host = (String, String);

/// The subsets for these entries. An address that is listed both as ready and as not ready at a port counts as not
/// ready.
pub(crate) fn repack(entries: impl Iterator<Item = Entry>) -> Vec<Value> {
    let mut addresses: BTreeMap<Host, Value> = BTreeMap::new();
    let mut by_port: BTreeMap<String, (Option<Value>, BTreeMap<Host, bool>)> = BTreeMap::new();
    for Entry { address, ready, port } in entries {
        let host = (text(&address["ip"]).to_owned(), text(&address["targetRef"]["uid"]).to_owned());
        addresses.entry(host.clone()).or_insert(address);
        let name = port.as_ref().map_or_else(String::new, |port| key(std::slice::from_ref(port)));
        let (_, hosts) = by_port.entry(name).or_insert((port, BTreeMap::new()));
        *hosts.entry(host).or_insert(true) &= ready;
    }
    let mut by_hosts: BTreeMap<Vec<(Host, bool)>, Vec<Value>> = BTreeMap::new();
    for (port, hosts) in by_port.into_values() {
        by_hosts.entry(hosts.into_iter().collect()).or_default().extend(port);
    }
    let subset = |(hosts, ports): (Vec<(Host, bool)>, Vec<Value>)| {
        let list = |wanted: bool| -> Vec<&Value> {
            let chosen = hosts.iter().filter(|(_, ready)| *ready == wanted);
            chosen.filter_map(|(host, _)| addresses.get(host)).collect()
        };
        let mut subset = json!({});
        for (field, list) in [("addresses", list(true)), ("notReadyAddresses", list(false))] {
            if !list.is_empty() {
                subset[field] = json!(list);
            }
        }
        if !ports.is_empty() {
            subset["ports"] = Value::Array(ports);
        }
        subset
    };
    by_hosts.into_iter().map(subset).collect()
}
