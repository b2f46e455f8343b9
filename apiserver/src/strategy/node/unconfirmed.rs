//! Marks the claims of a node that may be true, but would take what a gateway, a VipNetwork or DNS had first.
//!
//! They are stored, because a home may really use that network. The annotations of [`node_claims`] keep other nodes and
//! the controllers from giving way to them. What is stored without a mark never gets one.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;

use ipnet::IpNet;
use litek8s_crds::node_claims::{
    self, ANNOTATION_GATEWAY_ADDRESSES, ANNOTATION_NAME, ANNOTATION_VIP_ADDRESSES,
};
use litek8s_crds::{VipNetwork, names};
use litek8s_store::{GroupResource, View};
use serde::Deserialize;
use serde_json::Value;

use super::INTERNAL;
use crate::node_keys;
use crate::strategy::WriteContext;

/// Sets the annotations in a write of the node itself. `old` is null for a create.
pub(super) fn mark(cx: &WriteContext<'_>, node: &mut Value, old: &Value) {
    let Some(name) = cx.user.node_name() else { return };
    let stored = |annotation: &str| old["metadata"]["annotations"][annotation].as_str();
    let warn = |what: String, annotation: &str| {
        cx.warnings.add(format!(
            "{what}; an administrator confirms it with `kubectl annotate node {name} {annotation}-`"
        ));
    };
    for claim in [Claim::Exemption, Claim::Reservation] {
        let annotation = claim.annotation();
        let (before, marked) =
            (claim.addresses(old), node_claims::parse(stored(annotation).unwrap_or_default()));
        let mut addresses = claim.addresses(node);
        addresses.retain(|&address| {
            let is_marked = marked.contains(&address);
            if (before.contains(&address) && !is_marked) || is_proven(cx, name, address) {
                return false;
            }
            if is_marked {
                // A gateway may be deleted and created again.
                return claim == Claim::Exemption || claim.owner(cx.view, node, address).is_some();
            }
            let Some(owner) = claim.owner(cx.view, node, address) else { return false };
            warn(format!("status.addresses: other nodes keep routing {address} to {owner}"), annotation);
            true
        });
        let value = Vec::from_iter(addresses.iter().map(IpAddr::to_string)).join(",");
        annotate(node, annotation, Some(value.as_str()).filter(|value| !value.is_empty()));
    }
    // A single label is no public name, and resolvers try their search domains before it.
    let may_be_taken = old.is_null()
        && (name.contains('.') || name == "localhost")
        && !node_keys::is_on_server(cx.view, name);
    if may_be_taken {
        warn(
            format!("metadata.name: pods resolve {name} through the upstream DNS servers, not to this node"),
            ANNOTATION_NAME,
        );
    }
    annotate(node, ANNOTATION_NAME, stored(ANNOTATION_NAME).or(may_be_taken.then_some("true")));
}

/// What a node gets by an address.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Claim {
    /// It is reached without a gateway.
    Exemption,
    /// It cannot become a VIP.
    Reservation,
}

impl Claim {
    fn annotation(self) -> &'static str {
        match self {
            Self::Exemption => ANNOTATION_GATEWAY_ADDRESSES,
            Self::Reservation => ANNOTATION_VIP_ADDRESSES,
        }
    }

    /// Those by which a Node makes this claim.
    fn addresses(self, node: &Value) -> BTreeSet<IpAddr> {
        let all = node["status"]["addresses"].as_array().into_iter().flatten();
        let counted = all.filter(|entry| match self {
            Self::Exemption => entry["type"] == INTERNAL,
            Self::Reservation => entry["type"].as_str().is_some_and(|kind| kind.ends_with("IP")),
        });
        counted.filter_map(|entry| entry["address"].as_str()?.parse().ok()).collect()
    }

    /// The kind and name of the object that would lose the address.
    fn owner(self, view: &View, node: &Value, address: IpAddr) -> Option<String> {
        let (kind, plural) = match self {
            Self::Exemption => ("VipGateway", "vipgateways"),
            Self::Reservation => ("VipNetwork", "vipnetworks"),
        };
        let resource = GroupResource::new(names::GROUP, plural);
        let owner = view.list(&resource, None).find(|object| {
            let object: Value = serde_json::from_slice(&object.json).unwrap_or_default();
            match self {
                Self::Exemption => {
                    contains(object["spec"]["destinationCIDR"].as_str().unwrap_or_default(), address)
                }
                Self::Reservation => reserves(&object, node, address),
            }
        })?;
        Some(format!("{kind} {}", owner.key.name))
    }
}

/// A VipNetwork shares the addresses outside its pool with the nodes that are attached to it.
fn reserves(object: &Value, node: &Value, address: IpAddr) -> bool {
    let Ok(network) = VipNetwork::deserialize(object).map(|network| network.completed()) else {
        return false;
    };
    let labels = BTreeMap::<String, String>::deserialize(&node["metadata"]["labels"]).unwrap_or_default();
    let is_elsewhere = network.node_selector.as_ref().is_some_and(|selector| !selector.matches(&labels));
    (is_elsewhere && contains(&network.network_cidr, address))
        || network.pool.iter().any(|range| contains(range, address))
}

/// `range` is a network, `FIRST-LAST` or one address.
fn contains(text: &str, address: IpAddr) -> bool {
    let (first, last) = text.split_once('-').unwrap_or((text, text));
    match first.parse::<IpAddr>().ok().zip(last.parse::<IpAddr>().ok()) {
        Some((first, last)) => (first..=last).contains(&address),
        None => text.parse::<IpNet>().is_ok_and(|network| network.contains(&address)),
    }
}

/// Whether the node connects from this address, or runs beside a server that has it.
fn is_proven(cx: &WriteContext<'_>, name: &str, address: IpAddr) -> bool {
    node_keys::source(cx.view, name) == Some(address)
        || (node_keys::is_on_server(cx.view, name)
            && cx.server_addresses().iter().any(|server| server.ip() == address))
}

fn annotate(node: &mut Value, annotation: &str, value: Option<&str>) {
    if let Some(value) = value {
        node["metadata"]["annotations"][annotation] = value.into();
    } else if let Some(Value::Object(all)) = node.pointer_mut("/metadata/annotations") {
        all.remove(annotation);
    }
}
