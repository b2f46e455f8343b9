//! What each kind of rule becomes.

use super::selectors::NAMESPACE_LABEL;
use super::*;

fn policy(direction: &str, rule: &Value) -> Object {
    let spec = json!({"endpointSelector": {"matchLabels": {"k8s:app": "web"}}, direction: [rule]});
    let policy = json!({"apiVersion": "cilium.io/v2", "kind": "CiliumNetworkPolicy", "metadata": {"name": "a"}, "spec": spec});
    litek8s_manifests::object(policy).unwrap()
}

fn rewritten(direction: &str, rule: &Value) -> Rewritten<Vec<Value>> {
    rewrite(&policy(direction, rule), &mut Extras::default())
}

#[test]
fn a_clusterwide_policy_has_peers_in_all_namespaces() {
    for (labels, metadata) in [
        (json!({}), json!({"name": "a"})),
        (json!({NAMESPACE_LABEL: "shop"}), json!({"name": "a", "namespace": "shop"})),
    ] {
        let spec = json!({"endpointSelector": {"matchLabels": labels}, "ingress": [{"fromEndpoints": [{}]}]});
        let policy = json!({"apiVersion": "cilium.io/v2", "kind": "CiliumClusterwideNetworkPolicy",
                "metadata": {"name": "a"}, "spec": spec});
        let policy = litek8s_manifests::object(policy).unwrap();
        let rewritten = &rewrite(&policy, &mut Extras::default()).unwrap()[0];
        assert_eq!(rewritten["metadata"], metadata);
        assert_eq!(rewritten["spec"]["ingress"][0]["from"][0]["namespaceSelector"], json!({}));
        assert_eq!(advice(&policy).contains("in every namespace"), metadata["namespace"].is_null());
    }
}

#[test]
fn a_rule_allows_the_same_or_is_not_rewritten() {
    let ports = json!([{"ports": [{"port": "80", "protocol": "TCP"}]}]);
    let from = json!([{"matchLabels": {"k8s:io.kubernetes.pod.namespace": "proxy"}}]);
    let spec = &rewritten("ingress", &json!({"fromEndpoints": from, "toPorts": ports})).unwrap()[0]["spec"];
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
        (json!({"toEntities": ["world", "ingress"]}), "toEntities: ingress"),
        (json!({"toEntities": []}), "toEntities"),
        (json!({"toFQDNs": []}), "toFQDNs"),
        (json!({"toEndpoints": []}), "toEndpoints"),
        (json!({"toEndpoints": [{"matchLabels": {"reserved:host": ""}}]}), "reserved:host"),
        (json!({"toPorts": [{"ports": [{"port": "80"}], "rules": {"http": []}}]}), "rules"),
        (json!({"toPorts": []}), "toPorts"),
        (json!({"toFQDNs": [{"matchPattern": "api-*.example.org"}]}), "matchPattern"),
    ] {
        assert_eq!(rewritten("egress", &rule), Err(field.to_owned()));
    }
}

#[test]
fn an_entity_that_needs_no_peer_leaves_no_rule_that_allows_all() {
    let ports = json!([{"ports": [{"port": "80", "protocol": "TCP"}]}]);
    for entities in [json!(["host"]), json!(["kube-apiserver", "health"]), json!(["none"])] {
        let objects = rewritten("ingress", &json!({"fromEntities": entities, "toPorts": ports})).unwrap();
        assert_eq!((objects.len(), &objects[0]["spec"]["ingress"]), (1, &json!([])), "{entities}");
        assert_eq!(objects[0]["spec"]["policyTypes"], json!(["Ingress"]));
    }
    let nodes = policy("ingress", &json!({"fromEntities": ["host", "remote-node"]}));
    assert!(advice(&nodes).contains("`fromEntities: remote-node` cannot be converted"));
}

#[test]
fn egress_to_nodes_and_the_world_keeps_its_ports_and_spares_the_pods() {
    let ports = json!([{"ports": [{"port": "443", "protocol": "TCP"}]}]);
    let objects =
        rewritten("egress", &json!({"toEntities": ["world-ipv4", "kube-apiserver"], "toPorts": ports}))
            .unwrap();
    let [own, servers, world] = [0, 1, 2].map(|index| &objects[index]["spec"]["egress"]);
    let protocols = json!([{"tcp": {"destinationPort": {"number": 443}}}]);
    assert_eq!((own, &servers[0]["protocols"]), (&json!([]), &protocols));
    assert_eq!(servers[0]["to"][0]["nodes"]["matchExpressions"][0]["key"], crate::labels::CONTROL_PLANE);
    assert_eq!(
        *world,
        json!([{"action": "Pass", "to": [{"namespaces": {}}, {"nodes": {}}]},
            {"action": "Accept", "to": [{"networks": ["0.0.0.0/0"]}], "protocols": protocols}])
    );
}

#[test]
fn the_advice_says_where_a_replacement_allows_more() {
    for (direction, rule, words) in [
        ("egress", json!({"toEntities": ["host"]}), Some("allows more than before")),
        ("egress", json!({"toEntities": ["host", "remote-node"]}), None),
        ("egress", json!({"toEntities": ["cluster"]}), None),
        ("egress", json!({"toCIDR": ["192.0.2.1"]}), Some("a CIDR also matches pods")),
        ("ingress", json!({"fromEntities": ["world"]}), Some("also admits the nodes")),
        ("ingress", json!({"fromEntities": ["world", "cluster"]}), None),
    ] {
        let advice = advice(&policy(direction, &rule));
        assert!(
            advice.contains("kind: NetworkPolicy") && advice.contains(words.unwrap_or("enforce it. Apply")),
            "{advice}"
        );
    }
}

#[test]
fn expressions_are_split_between_pods_and_namespaces() {
    let one = |key: &str| json!({"key": key, "operator": "In", "values": ["a"]});
    let from = json!([{"matchExpressions": [one("k8s:app"), one(NAMESPACE_LABEL)]}]);
    let objects = rewritten("ingress", &json!({"fromEndpoints": from})).unwrap();
    let peer = &objects[0]["spec"]["ingress"][0]["from"][0];
    assert_eq!(peer["podSelector"]["matchExpressions"], json!([one("app")]));
    assert_eq!(peer["namespaceSelector"]["matchExpressions"], json!([one(NAME_LABEL)]));
}
