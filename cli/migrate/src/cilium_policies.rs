//! Rewrites a policy of Cilium as a NetworkPolicy, and as ClusterNetworkPolicies for its egress to names, nodes and the
//! world. Pure.
//!
//! Only a policy whose every field has a counterpart is rewritten, and the advice names each way in which the result
//! allows more or less.

mod entities;
mod selectors;
#[cfg(test)]
mod tests;

use std::collections::BTreeSet;
use std::mem::take;
use std::net::IpAddr;

use ipnet::IpNet;
use litek8s_manifests::Object;
use serde_json::{Map, Value, json};

use crate::counterparts::with_objects;
use crate::json::{items, scalar, text};
use crate::report::excerpt;
use selectors::{NAME_LABEL, selector};

/// Of the rules of a ClusterNetworkPolicy, and of the names and the ports of each.
const MAX_ITEMS: usize = 25;
const CIDRS: &str = "a CIDR also matches pods and nodes";
const WILDCARDS: &str = "`*` in domainNames also matches dots";

/// The error is the field that has no counterpart.
type Rewritten<T> = Result<T, String>;

/// What the rules of a policy need beside a NetworkPolicy.
#[derive(Default)]
struct Extras {
    /// Egress rules for names and nodes.
    accepted: Vec<Value>,
    /// Egress rules for networks, which must not see the traffic to pods and nodes.
    outside: Vec<Value>,
    differences: BTreeSet<&'static str>,
}

pub(crate) fn advice(policy: &Object) -> String {
    let mut extras = Extras::default();
    match rewrite(policy, &mut extras) {
        Ok(objects) => {
            let place = match objects.first().is_some_and(|first| first["metadata"]["namespace"].is_null()) {
                true => ", the NetworkPolicy in every namespace that the original covers",
                false => "",
            };
            let differences = match Vec::from_iter(extras.differences).join("; ") {
                none if none.is_empty() => none,
                some => format!(" The replacement differs from the original: {some}."),
            };
            with_objects(
                &format!("litek8s does not enforce it.{differences} Apply this instead{place}"),
                &objects,
            )
        }
        Err(field) => {
            let how = match field.as_str() {
                "fromEntities: remote-node" => "with an ipBlock for the addresses of your nodes",
                "fromEntities: ingress" | "toEntities: ingress" => {
                    "that selects the pods of your ingress controller"
                }
                _ => "or a ClusterNetworkPolicy, whose domainNames replace toFQDNs",
            };
            format!(
                "litek8s does not enforce it, and its `{}` cannot be converted: write it as a NetworkPolicy {how} \
                 (docs/networking/network-policy.md)",
                excerpt(&field)
            )
        }
    }
}

/// Fails at the first field of a map that is not among these.
fn only(value: &Value, fields: &str) -> Rewritten<()> {
    let mut keys = value.as_object().into_iter().flat_map(Map::keys);
    keys.find(|key| !fields.split(' ').any(|field| field == *key)).map_or(Ok(()), |other| Err(other.clone()))
}

fn rewrite(policy: &Object, extras: &mut Extras) -> Rewritten<Vec<Value>> {
    let (name, spec) = (&policy.name, &policy.content["spec"]);
    let is_clusterwide = policy.kind.kind == "CiliumClusterwideNetworkPolicy";
    only(&policy.content, "apiVersion kind metadata spec status")?;
    only(spec, "description labels endpointSelector ingress egress")?;
    let (pods, namespaces) = match selector(spec.get("endpointSelector").ok_or("endpointSelector")?)? {
        (pods, namespaces) if is_clusterwide => (pods, namespaces.unwrap_or_else(|| json!({}))),
        (pods, None) => (pods, json!({"matchLabels": {NAME_LABEL: policy.namespace().unwrap_or("default")}})),
        (_, Some(_)) => return Err("endpointSelector".to_owned()),
    };
    let namespace = text(&namespaces["matchLabels"][NAME_LABEL]);
    let (mut own, mut types) = (json!({"podSelector": pods}), Vec::new());
    for (field, policy_type, side) in [("ingress", "Ingress", "from"), ("egress", "Egress", "to")] {
        let mut rules = Vec::new();
        // An empty rule allows nothing, and only isolates the pods.
        for rule in
            items(&spec[field]).filter(|rule| rule.as_object().is_some_and(|fields| !fields.is_empty()))
        {
            match rule.get("toFQDNs") {
                Some(_) if side == "to" => add_names(rule, extras)?,
                Some(_) => return Err("toFQDNs".to_owned()),
                None => rules.extend(plain_rule(rule, side, is_clusterwide, extras)?),
            }
        }
        if items(&spec[field]).next().is_some() {
            own[field] = rules.into();
            types.push(policy_type);
        }
    }
    if types.is_empty() {
        return Err("spec".to_owned());
    }
    own["policyTypes"] = types.into();
    let metadata =
        namespace.map_or(json!({"name": name}), |namespace| json!({"name": name, "namespace": namespace}));
    let mut objects = vec![
        json!({"apiVersion": "networking.k8s.io/v1", "kind": "NetworkPolicy", "metadata": metadata, "spec": own}),
    ];
    let subject = json!({"pods": {"namespaceSelector": namespaces, "podSelector": pods}});
    let mut outside = take(&mut extras.outside);
    if !outside.is_empty() {
        outside.insert(0, json!({"action": "Pass", "to": [{"namespaces": {}}, {"nodes": {}}]}));
    }
    // A `Pass` ends its tier, so it comes after the names and nodes of all other converted policies.
    for (suffix, priority, rules) in [("", 100, take(&mut extras.accepted)), ("-world", 200, outside)] {
        if rules.len() > MAX_ITEMS {
            return Err("egress".to_owned());
        } else if !rules.is_empty() {
            let prefix = namespace.map(|namespace| format!("{namespace}-")).unwrap_or_default();
            objects.push(
                json!({"apiVersion": "policy.networking.k8s.io/v1alpha2", "kind": "ClusterNetworkPolicy",
                "metadata": {"name": format!("{prefix}{name}{suffix}")},
                "spec": {"tier": "Admin", "priority": priority, "subject": subject, "egress": rules}}),
            );
        }
    }
    Ok(objects)
}

/// The rule of the NetworkPolicy, unless all of its peers need none, or are in `extras`.
fn plain_rule(
    rule: &Value,
    side: &str,
    is_clusterwide: bool,
    extras: &mut Extras,
) -> Rewritten<Option<Value>> {
    let (mut peers, mut has_peers) = (Vec::new(), false);
    for (field, list) in rule.as_object().into_iter().flatten().filter(|(field, _)| *field != "toPorts") {
        has_peers = true;
        match field.strip_prefix(side).filter(|_| items(list).next().is_some()) {
            Some("Endpoints") => {
                for endpoint in items(list) {
                    peers.push(match selector(endpoint)? {
                        (pods, Some(namespaces)) => {
                            json!({"podSelector": pods, "namespaceSelector": namespaces})
                        }
                        (pods, None) if is_clusterwide => {
                            json!({"podSelector": pods, "namespaceSelector": {}})
                        }
                        (pods, None) => json!({"podSelector": pods}),
                    });
                }
            }
            Some("CIDR") => {
                peers.extend(items(list).map(|cidr| json!({"ipBlock": {"cidr": with_length(cidr)}})));
                extras.differences.insert(CIDRS);
            }
            Some("CIDRSet") => {
                items(list).try_for_each(|block| only(block, "cidr except"))?;
                peers.extend(items(list).map(|block| json!({"ipBlock": block})));
                extras.differences.insert(CIDRS);
            }
            Some("Entities") => {
                let entities =
                    entities::convert(list, side == "from").map_err(|name| format!("{field}: {name}"))?;
                peers.extend(entities.plain);
                if !entities.nodes.is_empty() {
                    extras.accepted.push(accept(entities.nodes.into(), rule)?);
                }
                if !entities.outside.is_empty() {
                    extras.outside.push(accept(json!([{"networks": entities.outside}]), rule)?);
                }
                extras.differences.extend(entities.differences);
            }
            _ => return Err(field.clone()),
        }
    }
    // Without peers, a rule would allow all of them.
    if has_peers && peers.is_empty() {
        return ports(rule).map(|_| None);
    }
    let port = |Port { protocol, first, last }| {
        let mut port = json!({"protocol": protocol, "port": first});
        if let Some(last) = last {
            port["endPort"] = last.into();
        }
        port
    };
    let fields = [(side, peers), ("ports", ports(rule)?.into_iter().map(port).collect())];
    Ok(Some(fields.into_iter().filter(|(_, list)| !list.is_empty()).collect()))
}

/// Cilium also takes a single address.
fn with_length(cidr: &Value) -> Value {
    let address = text(cidr).and_then(|text| text.parse::<IpAddr>().ok());
    address.map_or_else(|| cidr.clone(), |address| IpNet::from(address).to_string().into())
}

fn add_names(rule: &Value, extras: &mut Extras) -> Rewritten<()> {
    only(rule, "toFQDNs toPorts")?;
    let name = |one: &Value| {
        let name = text(&one["matchName"]).or(text(&one["matchPattern"]));
        name.filter(|name| !name.strip_prefix("*.").unwrap_or(name).contains('*'))
            .map(str::to_owned)
            .ok_or("matchPattern")
    };
    let names = items(&rule["toFQDNs"]).map(name).collect::<Result<Vec<_>, _>>()?;
    if !(1..=MAX_ITEMS * MAX_ITEMS).contains(&names.len()) {
        return Err("toFQDNs".to_owned());
    }
    extras.differences.extend(names.iter().any(|name| name.contains('*')).then_some(WILDCARDS));
    let peers = names.chunks(MAX_ITEMS).map(|names| json!({"domainNames": names}));
    extras.accepted.push(accept(peers.collect(), rule)?);
    Ok(())
}

/// A rule of a ClusterNetworkPolicy, with the ports of Cilium's `rule`.
fn accept(peers: Value, rule: &Value) -> Rewritten<Value> {
    let protocol = |Port { protocol, first, last }| {
        let port = last
            .map_or_else(|| json!({"number": first}), |last| json!({"range": {"start": first, "end": last}}));
        json!({protocol.to_lowercase(): {"destinationPort": port}})
    };
    let (mut rewritten, ports) = (json!({"action": "Accept", "to": peers}), ports(rule)?);
    if ports.len() > MAX_ITEMS {
        return Err("toPorts".to_owned());
    } else if !ports.is_empty() {
        rewritten["protocols"] = ports.into_iter().map(protocol).collect();
    }
    Ok(rewritten)
}

struct Port {
    protocol: &'static str,
    first: u16,
    last: Option<u64>,
}

fn ports(rule: &Value) -> Rewritten<Vec<Port>> {
    let mut all = Vec::new();
    for entry in items(&rule["toPorts"]) {
        // That rule only lets Cilium see the lookups, which the node's DNS server does anyway.
        let sees_lookups = entry["rules"] == json!({"dns": [{"matchPattern": "*"}]});
        only(entry, if sees_lookups { "ports rules" } else { "ports" })?;
        for port in items(&entry["ports"]) {
            let first = scalar(&port["port"])
                .and_then(|port| port.parse().ok())
                .filter(|port| *port != 0)
                .ok_or("port")?;
            let wanted = text(&port["protocol"]).unwrap_or("ANY");
            let protocols = Vec::from_iter(
                ["TCP", "UDP", "SCTP"].into_iter().filter(|known| wanted == "ANY" || wanted == *known),
            );
            protocols.first().ok_or("protocol")?;
            all.extend(protocols.into_iter().map(|protocol| Port {
                protocol,
                first,
                last: port["endPort"].as_u64(),
            }));
        }
    }
    // Without ports, a rule would allow all of them.
    if all.is_empty() && rule.get("toPorts").is_some() { Err("toPorts".to_owned()) } else { Ok(all) }
}
