//! NetworkPolicies: every peer and port that is stored has one meaning.

use super::Checks;
use super::address::cidr;
use crate::validate::Field;

pub(super) const CHECKS: Checks =
    &[("policy-peer", peer), ("policy-port", port), ("policy-types", types), ("ip-block", ip_block)];

fn peer(peer: Field) {
    let selects = peer.get("podSelector").is_set() || peer.get("namespaceSelector").is_set();
    match (selects, peer.get("ipBlock").is_set()) {
        (false, false) => peer.required("must specify a peer"),
        (true, true) => peer.forbidden("may not specify both ipBlock and another peer"),
        (true, false) | (false, true) => {}
    }
}

fn port(port: Field) {
    let (start, end) = (port.get("port"), port.get("endPort"));
    start.port();
    let Some(last) = end.int() else { return };
    match start.int() {
        Some(first) => {
            if last < first {
                end.invalid("must be greater than or equal to `port`");
            }
            end.port();
        }
        None if start.is_set() => end.invalid("may not be specified when `port` is non-numeric"),
        None => end.invalid("may not be specified when `port` is not specified"),
    }
}

fn types(types: Field) {
    if types.list().len() > 2 {
        return types.invalid("may not specify more than two policyTypes");
    }
    for direction in types.items() {
        direction.among(&["Ingress", "Egress"]);
    }
}

fn ip_block(block: Field) {
    let whole = block.get("cidr");
    let Some(outer) = whole.require().then(|| cidr(whole, whole.str())).flatten() else { return };
    for except in block.get("except").items() {
        if cidr(except, except.str()).is_some_and(|inner| !inner.is_strictly_within(outer)) {
            except.invalid("must be a strict subset of `cidr`");
        }
    }
}
