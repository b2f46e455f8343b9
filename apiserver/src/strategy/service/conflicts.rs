//! Tells the writer of a Service that an address or a port is another's. Only what a write adds is judged, so a stored
//! Service can always be changed. The nodes decide what is served, also after concurrent writes.

use std::collections::BTreeSet;
use std::net::IpAddr;

use litek8s_crds::load_balancer::requests_address;
use litek8s_crds::{Port, PortProtocol, names};
use litek8s_machinery::field::FieldError;
use litek8s_machinery::object::metadata;
use litek8s_store::{GroupResource, Object, ObjectKey};
use memchr::memmem::Finder;
use serde_json::Value;

use super::allocated_ports::load_balancer;
use super::{is_published, protocol};
use crate::decoding;
use crate::strategy::WriteContext;
use crate::strategy::endpoints::NodeNetworks;

/// Refuses external IPs with the port of a server, or with that of a Service in another namespace. A request for VIPs
/// is left to their controller: whoever merely lists an address must not keep its owner from asking for it.
pub(super) fn external_ips(cx: &WriteContext<'_>, object: &Value, old: &Value) -> Vec<FieldError> {
    let listed = addresses(&object["spec"]["externalIPs"]);
    if listed.is_empty() {
        return Vec::new();
    }
    let old = if asks_for_vips(old) && !asks_for_vips(object) { &Value::Null } else { old };
    let (wanted, old_ips, old_ports) =
        (ports(object, "port"), addresses(&old["spec"]["externalIPs"]), ports(old, "port"));
    if listed.is_subset(&old_ips) && wanted.is_subset(&old_ports) {
        return Vec::new();
    }
    let conflict = |ips: &BTreeSet<IpAddr>, ports: &BTreeSet<Port>, owner: &str| {
        let (any, new) = (
            ports.intersection(&wanted).next(),
            ports.intersection(&wanted).find(|it| !old_ports.contains(it)),
        );
        let (ip, port) = ips
            .intersection(&listed)
            .find_map(|ip| Some((ip, if old_ips.contains(ip) { new } else { any }?)))?;
        let detail = format!("port {port} of this address belongs to {owner}: use another address or port");
        Some(FieldError::invalid("spec.externalIPs", ip.to_string(), detail))
    };
    let servers = cx.server_addresses().into_iter().filter_map(|server| {
        let port = Port { number: server.port(), protocol: PortProtocol::Tcp };
        conflict(&[server.ip()].into(), &[port].into(), "an API server")
    });
    let mut errors: Vec<FieldError> = servers.collect();
    if !asks_for_vips(object) {
        for (key, other) in others(cx, object, "\"ingress\"", |other| *other.key.namespace != *cx.namespace) {
            let ingress = other["status"]["loadBalancer"]["ingress"].as_array().into_iter().flatten();
            let mut ips = addresses(&other["spec"]["externalIPs"]);
            ips.extend(ingress.filter_map(|entry| entry["ip"].as_str()?.parse::<IpAddr>().ok()));
            errors.extend(conflict(&ips, &ports(&other, "port"), &title(key)));
        }
    }
    errors
}

/// Warns of each new port on the nodes' addresses that another Service uses, and says which of the two gets it.
pub(super) fn warn_of_ports(cx: &WriteContext<'_>, object: &Value, old: &Value) {
    if !is_published(object) {
        return;
    }
    let node_ports = &ports(object, "nodePort") - &ports(old, "nodePort");
    let mut own_ports = &balancer_ports(object) - &balancer_ports(old);
    if !own_ports.is_empty() && vips_are_default(cx) {
        own_ports.clear();
    }
    if node_ports.is_empty() && own_ports.is_empty() {
        return;
    }
    let (mut nodes, mut warned) = (None, BTreeSet::new());
    let on_nodes = Finder::new(names::CONDITION_LOAD_BALANCER_PORTS);
    let may_use_nodes = |other: &Object| {
        !other.meta.labels.contains_key(names::LABEL_INGRESS) || on_nodes.find(&other.json).is_some()
    };
    let mut others = Vec::from_iter(others(cx, object, names::CONDITION_LOAD_BALANCER_PORTS, may_use_nodes));
    // A Service that only waits for the port has no address.
    others.sort_by_key(|(_, other)| other["status"]["loadBalancer"]["ingress"][0].is_null());
    for (key, other) in others {
        let mut warn = |port: &Port, takes: bool, why: &str| {
            if !warned.insert(*port) {
                return;
            }
            let outcome =
                if takes { "which loses it to this Service" } else { "so this Service does not get it" };
            cx.warnings
                .add(format!("port {port} of the nodes is in use by {}, {outcome}: {why}", title(key)));
        };
        let mut conditions = other["status"]["conditions"].as_array().into_iter().flatten();
        if conditions.any(|condition| condition["type"] == names::CONDITION_LOAD_BALANCER_PORTS) {
            let theirs = balancer_ports(&other);
            for port in theirs.iter().filter(|port| own_ports.contains(port) || node_ports.contains(port)) {
                warn(port, false, "the Service that already uses a port keeps it");
            }
        }
        let theirs = ports(&other, "port");
        let common = theirs.iter().filter(|port| own_ports.contains(port) || node_ports.contains(port));
        for port in common.filter(|_| *key.namespace != *cx.namespace) {
            let mut listed = addresses(&other["spec"]["externalIPs"]).into_iter();
            if listed.any(|ip| nodes.get_or_insert_with(|| NodeNetworks::of(cx.view)).contains(ip)) {
                warn(port, true, "on a node's address, externalIPs have the lowest priority");
            }
        }
    }
}

/// The other Services that are `wanted`, and have external IPs or this `word`. The rest is not parsed.
fn others<'a>(
    cx: &'a WriteContext<'_>,
    object: &'a Value,
    word: &'static str,
    wanted: impl Fn(&Object) -> bool,
) -> impl Iterator<Item = (&'a ObjectKey, Value)> {
    let words = ["\"externalIPs\"", word].map(Finder::new);
    let all = cx.view.list(&GroupResource::new("", "services"), None).filter(move |other| wanted(other));
    let own = (cx.namespace, metadata::text(object, "name"));
    all.filter(move |other| (&*other.key.namespace, &*other.key.name) != own)
        .filter(move |other| words.iter().any(|word| word.find(&other.json).is_some()))
        .filter_map(|other| Some((&other.key, decoding::stored(other).ok()?)))
}

fn vips_are_default(cx: &WriteContext<'_>) -> bool {
    let key = ObjectKey::new(GroupResource::new(names::GROUP, "vipconfigs"), "", names::CONFIG_NAME);
    let config = cx.view.get(&key).and_then(|config| decoding::stored::<Value>(config).ok());
    config.is_some_and(|config| config["spec"]["defaultLoadBalancer"] == true)
}

fn asks_for_vips(service: &Value) -> bool {
    service["metadata"]["labels"][names::LABEL_INGRESS] == names::ENABLED
}

/// The ports that a Service asks all nodes to open as its load balancer.
fn balancer_ports(service: &Value) -> BTreeSet<Port> {
    let asks = service["spec"]["loadBalancerClass"].is_null()
        && load_balancer(service).is_some_and(|service| !requests_address(&service));
    if asks { ports(service, "port") } else { BTreeSet::new() }
}

fn ports(service: &Value, field: &str) -> BTreeSet<Port> {
    let port = |entry: &Value| {
        Some(Port {
            number: entry[field].as_u64()?.try_into().ok()?,
            protocol: PortProtocol::parse(protocol(entry))?,
        })
    };
    service["spec"]["ports"].as_array().into_iter().flatten().filter_map(port).collect()
}

fn addresses(list: &Value) -> BTreeSet<IpAddr> {
    list.as_array().into_iter().flatten().filter_map(|text| text.as_str()?.parse().ok()).collect()
}

fn title(key: &ObjectKey) -> String {
    format!("Service {}/{}", key.namespace, key.name)
}
