//! What `vip doctor` finds in objects and Leases.

use serde_json::{Value, json};

use super::*;
use crate::inspect::NodeStates;
use crate::inspect::policy::tests::typed;

fn found(mut cluster: Snapshot) -> Vec<(bool, String, String)> {
    cluster.now = "2026-01-01T00:00:20Z".parse().unwrap();
    cluster.states = NodeStates::new(&cluster.nodes[..], &cluster.leases[..], cluster.now);
    let diagnosis = doctor(&VipSnapshot::of(&cluster).unwrap());
    diagnosis
        .findings
        .into_iter()
        .map(|found| (found.wrong, found.finding.object, found.finding.reason))
        .collect()
}

fn lease(node: &str, renewed: &str, findings: &str) -> Value {
    json!({
        "metadata": {"name": format!("{}{node}", names::AGENT_LEASE_PREFIX),
            "annotations": {names::ANNOTATION_FINDINGS: findings}},
        "spec": {"renewTime": renewed},
    })
}

#[test]
fn what_is_missing_and_what_agents_report_is_told() {
    let node = |name: &str| json!({"metadata": {"name": name}});
    let nodes = typed(json!([node("a"), node("b"), node("c")]));
    let wrong = r#"[{"reason":"WrongInterface","message":"m"}]"#;
    let leases = [
        lease("d", "2026-01-01T00:00:19.000000Z", wrong),
        lease("a", "2026-01-01T00:00:19.000000Z", r#"[{"reason":"RpFilterStrict","message":"m"}]"#),
        lease("b", "2026-01-01T00:00:01.000000Z", wrong),
    ];
    let told = found(Snapshot { nodes, leases: typed(json!(leases)), ..Snapshot::default() });
    let expected = [
        (true, "Node b", "AgentSilent"),
        (false, "Node a", "RpFilterStrict"),
        (true, "Node d", "WrongInterface"),
        (false, "Node c", "NoAgent"),
    ];
    assert_eq!(told, expected.map(|(wrong, object, reason)| (wrong, object.to_owned(), reason.to_owned())));
}

#[test]
fn a_service_that_seems_to_ask_is_told() {
    let service = |name: &str, labels: Value| {
        json!({"metadata": {"name": name, "namespace": "shop", "labels": labels},
                "spec": {"externalIPs": ["198.51.100.1", "203.0.113.10"]}})
    };
    let network = json!({"metadata": {"name": "public"}, "spec": {"interface": "eth1",
            "gatewayIP": "203.0.113.254", "networkCIDR": "203.0.113.0/24"}});
    let objects = Snapshot {
        services: typed(json!([
            service("bare", json!({})),
            service("typo", json!({names::LABEL_INGRESS: "true"})),
            service("web", json!({names::LABEL_INGRESS: "enabled", names::LABEL_EGRESS: "require"})),
        ])),
        networks: typed(json!([network])),
        ..Snapshot::default()
    };
    let told = found(objects);
    for (wrong, object, reason) in [
        (false, "Service shop/bare", "NotAsked"),
        (false, "Service shop/typo", "UnknownLabelValue"),
        (false, "Service shop/typo", "NotAsked"),
        (false, "Service shop/web", "UnknownLabelValue"),
    ] {
        assert!(told.contains(&(wrong, object.to_owned(), reason.to_owned())), "{reason}: {told:?}");
    }
}

#[test]
fn a_vip_that_was_taken_for_a_node_and_a_load_balancer_of_nobody_are_told() {
    let node = json!({"metadata": {"name": "a", "annotations": {
                "projectcalico.org/IPv4Address": "203.0.113.10/24", "example.com/note": "203.0.113.1"}},
            "status": {"addresses": [{"type": "InternalIP", "address": "203.0.113.10"},
                {"type": "Hostname", "address": "a"}]}});
    let address = json!({"metadata": {"name": "web-1", "namespace": "shop",
                "labels": {names::LABEL_MANAGED_BY: names::DEFAULT_MANAGER}},
            "spec": {"service": {"namespace": "shop", "name": "web"}, "index": 1, "network": "public", "node": "b",
                "interface": "eth1", "virtualCIDR": "203.0.113.10/24", "gatewayIP": "203.0.113.254",
                "firewallMark": 1, "routeTable": 1, "routingPriority": 1}});
    let service = json!({"metadata": {"name": "lb", "namespace": "shop"}, "spec": {"type": "LoadBalancer"}});
    let told = found(Snapshot {
        nodes: typed(json!([node])),
        addresses: typed(json!([address])),
        services: typed(json!([service])),
        ..Snapshot::default()
    });
    let taken = (true, "Node a".to_owned(), "VipTakenForNode".to_owned());
    assert_eq!(told.iter().filter(|found| **found == taken).count(), 2, "{told:?}");
    assert!(told.contains(&(false, "Service shop/lb".to_owned(), "NotAsked".to_owned())), "{told:?}");
}

#[test]
fn a_definition_that_is_missing_or_of_another_release_is_told() {
    let mut snapshot = Snapshot::default();
    let all = litek8s_crds::definitions();
    snapshot.definitions = all.iter().map(|one| (one.name_any(), Some(one.clone()))).collect();
    let told = |snapshot: &Snapshot| -> Vec<String> {
        let found = VipDiagnosis::new(snapshot)
            .unwrap()
            .findings
            .into_iter()
            .filter(|found| found.reason != "NoConfig");
        found.map(|found| format!("{} {}", found.reason, found.object)).collect()
    };
    assert_eq!(told(&snapshot), Vec::<String>::new());
    snapshot.definitions.insert("vipguards.netwrangler.dev".into(), None);
    let outdated = snapshot.definitions.get_mut("vipaddresses.netwrangler.dev").unwrap().as_mut().unwrap();
    outdated.spec.versions[0].additional_printer_columns = None;
    assert_eq!(
        told(&snapshot),
        [
            "DefinitionOutdated CustomResourceDefinition vipaddresses.netwrangler.dev",
            "DefinitionMissing CustomResourceDefinition vipguards.netwrangler.dev",
        ]
    );
    snapshot.definitions.clear();
    assert_eq!(told(&snapshot), Vec::<String>::new(), "who may not look is told nothing");
}

#[test]
fn an_old_lease_counts_only_where_the_controllers_run_outside_the_servers() {
    let stopped = (true, "Lease netwrangler-controllers".to_owned(), "NoController".to_owned());
    for built_in in [false, true] {
        let labels = built_in.then(|| json!({"litek8s.dev/built-in-controllers": "true"}));
        let lease = json!({"metadata": {"name": lease::NAME, "labels": labels},
            "spec": {"renewTime": "2025-01-01T00:00:00.000000Z"}});
        let told = found(Snapshot {
            configs: typed(json!([{"metadata": {"name": "default"}, "spec": {"clusterCIDRs": []}}])),
            leases: typed(json!([lease])),
            ..Snapshot::default()
        });
        assert_eq!(told.contains(&stopped), !built_in, "{told:?}");
    }
}
