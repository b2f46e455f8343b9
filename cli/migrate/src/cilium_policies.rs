//! Rewrites a policy of Cilium as a NetworkPolicy, and its `toFQDNs` as a ClusterNetworkPolicy. Pure.
//!
//! Only a policy whose every field has a counterpart is rewritten, so that the result never silently allows more or less.

use litek8s_manifests::Object;
use serde_json::{Map, Value, json};

use crate::counterparts::with_objects;
use crate::json::{items, scalar, text};

const NAMESPACE_LABEL: &str = "io.kubernetes.pod.namespace";
const NAME_LABEL: &str = "kubernetes.io/metadata.name";

/// The error is the field that has no counterpart.
type Rewritten<T> = Result<T, String>;

pub(crate) fn advice(policy: &Object) -> String {
    match rewrite(policy) {
        Ok(objects) => {
            let place = match objects.first().is_some_and(|first| first["metadata"]["namespace"].is_null()) {
                true => ", the NetworkPolicy in every namespace that the original covers",
                false => "",
            };
            let advice = format!(
                "litek8s does not enforce it. Apply this instead{place}; unlike in Cilium, a CIDR also matches pods, \
                 and `*` in domainNames also matches dots"
            );
            with_objects(&advice, &objects)
        }
        Err(field) => format!(
            "litek8s does not enforce it, and its `{field}` cannot be converted: write it as a NetworkPolicy or a \
             ClusterNetworkPolicy, whose domainNames replace toFQDNs (docs/networking/network-policy.md)"
        ),
    }
}

/// Fails at the first field of a map that is not among these.
fn only(value: &Value, fields: &str) -> Rewritten<()> {
    let mut keys = value.as_object().into_iter().flat_map(Map::keys);
    keys.find(|key| !fields.split(' ').any(|field| field == *key)).map_or(Ok(()), |other| Err(other.clone()))
}

fn rewrite(policy: &Object) -> Rewritten<Vec<Value>> {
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
    let (mut own, mut types, mut by_name) = (json!({"podSelector": pods}), Vec::new(), Vec::new());
    for (field, policy_type, side) in [("ingress", "Ingress", "from"), ("egress", "Egress", "to")] {
        let mut rules = Vec::new();
        // An empty rule allows nothing, and only isolates the pods.
        for rule in
            items(&spec[field]).filter(|rule| rule.as_object().is_some_and(|fields| !fields.is_empty()))
        {
            match rule.get("toFQDNs") {
                Some(_) => by_name.push(rule_with_names(rule)?),
                None => rules.push(plain_rule(rule, side, is_clusterwide)?),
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
    if !by_name.is_empty() {
        let subject = json!({"pods": {"namespaceSelector": namespaces, "podSelector": pods}});
        objects.push(
            json!({"apiVersion": "policy.networking.k8s.io/v1alpha2", "kind": "ClusterNetworkPolicy",
            "metadata": {"name": namespace.map_or(name.clone(), |namespace| format!("{namespace}-{name}"))},
            "spec": {"tier": "Admin", "priority": 100, "subject": subject, "egress": by_name}}),
        );
    }
    Ok(objects)
}

/// The selector of pods, and that of namespaces if it names any.
fn selector(cilium: &Value) -> Rewritten<(Value, Option<Value>)> {
    only(cilium, "matchLabels")?;
    let (mut pods, mut namespaces) = (Map::new(), Map::new());
    for (key, value) in cilium["matchLabels"].as_object().into_iter().flatten() {
        let label = key.trim_start_matches("k8s:").trim_start_matches("any:");
        let of_namespace = label.strip_prefix("io.cilium.k8s.namespace.labels.");
        match of_namespace.or((label == NAMESPACE_LABEL).then_some(NAME_LABEL)) {
            Some(label) => namespaces.insert(label.to_owned(), value.clone()),
            None if label.contains(':') || label.starts_with("io.cilium.") => return Err(key.clone()),
            None => pods.insert(label.to_owned(), value.clone()),
        };
    }
    Ok((json!({"matchLabels": pods}), (!namespaces.is_empty()).then(|| json!({"matchLabels": namespaces}))))
}

fn plain_rule(rule: &Value, side: &str, is_clusterwide: bool) -> Rewritten<Value> {
    let mut peers = Vec::new();
    for (field, list) in rule.as_object().into_iter().flatten().filter(|(field, _)| *field != "toPorts") {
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
            Some("CIDR") => peers.extend(items(list).map(|cidr| json!({"ipBlock": {"cidr": cidr}}))),
            Some("CIDRSet") => {
                items(list).try_for_each(|block| only(block, "cidr except"))?;
                peers.extend(items(list).map(|block| json!({"ipBlock": block})));
            }
            Some("Entities") if *list == json!(["all"]) => {
                peers.extend(["0.0.0.0/0", "::/0"].map(|cidr| json!({"ipBlock": {"cidr": cidr}})));
            }
            _ => return Err(field.clone()),
        }
    }
    let port = |Port { protocol, first, last }| {
        let mut port = json!({"protocol": protocol, "port": first});
        if let Some(last) = last {
            port["endPort"] = last.into();
        }
        port
    };
    let fields = [(side, peers), ("ports", ports(rule)?.into_iter().map(port).collect())];
    Ok(fields.into_iter().filter(|(_, list)| !list.is_empty()).collect())
}

fn rule_with_names(rule: &Value) -> Rewritten<Value> {
    only(rule, "toFQDNs toPorts")?;
    let name = |one: &Value| {
        let name = text(&one["matchName"]).or(text(&one["matchPattern"]));
        name.filter(|name| !name.strip_prefix("*.").unwrap_or(name).contains('*'))
            .map(str::to_owned)
            .ok_or("matchPattern")
    };
    let names = items(&rule["toFQDNs"]).map(name).collect::<Result<Vec<_>, _>>()?;
    let protocol = |Port { protocol, first, last }| {
        let port = last
            .map_or_else(|| json!({"number": first}), |last| json!({"range": {"start": first, "end": last}}));
        json!({protocol.to_lowercase(): {"destinationPort": port}})
    };
    let (mut rewritten, ports) = (json!({"action": "Accept", "to": [{"domainNames": names}]}), ports(rule)?);
    if !ports.is_empty() {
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

#[cfg(test)]
mod tests {
    use super::*;

    fn rewritten(direction: &str, rule: &Value) -> Rewritten<Vec<Value>> {
        let spec = json!({"endpointSelector": {"matchLabels": {"k8s:app": "web"}}, direction: [rule]});
        let policy = json!({"apiVersion": "cilium.io/v2", "kind": "CiliumNetworkPolicy", "metadata": {"name": "a"}, "spec": spec});
        rewrite(&litek8s_manifests::object(policy).unwrap())
    }

    #[test]
    fn a_clusterwide_policy_has_peers_in_all_namespaces() {
        for (labels, metadata) in [
            (json!({}), json!({"name": "a"})),
            (json!({NAMESPACE_LABEL: "shop"}), json!({"name": "a", "namespace": "shop"})),
        ] {
            let spec =
                json!({"endpointSelector": {"matchLabels": labels}, "ingress": [{"fromEndpoints": [{}]}]});
            let policy = json!({"apiVersion": "cilium.io/v2", "kind": "CiliumClusterwideNetworkPolicy",
                "metadata": {"name": "a"}, "spec": spec});
            let policy = litek8s_manifests::object(policy).unwrap();
            let rewritten = &rewrite(&policy).unwrap()[0];
            assert_eq!(rewritten["metadata"], metadata);
            assert_eq!(rewritten["spec"]["ingress"][0]["from"][0]["namespaceSelector"], json!({}));
            assert_eq!(advice(&policy).contains("in every namespace"), metadata["namespace"].is_null());
        }
    }

    #[test]
    fn a_rule_allows_the_same_or_is_not_rewritten() {
        let ports = json!([{"ports": [{"port": "80", "protocol": "TCP"}]}]);
        let from = json!([{"matchLabels": {"k8s:io.kubernetes.pod.namespace": "proxy"}}]);
        let spec =
            &rewritten("ingress", &json!({"fromEndpoints": from, "toPorts": ports})).unwrap()[0]["spec"];
        let peer = json!({"podSelector": {"matchLabels": {}}, "namespaceSelector": {"matchLabels": {NAME_LABEL: "proxy"}}});
        assert_eq!(spec["ingress"], json!([{"from": [peer], "ports": [{"protocol": "TCP", "port": 80}]}]));
        assert_eq!(spec["podSelector"], json!({"matchLabels": {"app": "web"}}));

        let closed = &rewritten("egress", &json!({})).unwrap()[0]["spec"];
        assert_eq!((&closed["egress"], &closed["policyTypes"]), (&json!([]), &json!(["Egress"])));
        let named = rewritten("egress", &json!({"toFQDNs": [{"matchPattern": "*.example.org"}]})).unwrap();
        assert_eq!(named[0]["spec"], *closed);
        assert_eq!(
            named[1]["spec"]["egress"],
            json!([{"action": "Accept", "to": [{"domainNames": ["*.example.org"]}]}])
        );

        for (rule, field) in [
            (json!({"toEntities": ["world"]}), "toEntities"),
            (json!({"toEndpoints": []}), "toEndpoints"),
            (json!({"toEndpoints": [{"matchLabels": {"reserved:host": ""}}]}), "reserved:host"),
            (json!({"toPorts": [{"ports": [{"port": "80"}], "rules": {"http": []}}]}), "rules"),
            (json!({"toPorts": []}), "toPorts"),
            (json!({"toFQDNs": [{"matchPattern": "api-*.example.org"}]}), "matchPattern"),
        ] {
            assert_eq!(rewritten("egress", &rule), Err(field.to_owned()));
        }
    }
}
