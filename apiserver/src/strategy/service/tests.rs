//! Tests of what a write keeps, adds and removes in a Service. The allocation is tested with a store.

use super::*;

fn settled(spec: Value) -> Value {
    let mut object = json!({"metadata": {"name": "a"}, "spec": spec});
    settle(&mut object);
    object["spec"].clone()
}

#[test]
fn what_follows_from_the_type_is_filled_in() {
    let plain = settled(json!({"ports": [{"port": 80}]}));
    assert_eq!(
        plain,
        json!({
            "type": "ClusterIP", "sessionAffinity": "None", "internalTrafficPolicy": "Cluster",
            "ports": [{"port": 80, "protocol": "TCP", "targetPort": 80}],
        })
    );
    let balancer = settled(json!({"type": "LoadBalancer", "ports": []}));
    assert_eq!(
        (&balancer["allocateLoadBalancerNodePorts"], &balancer["externalTrafficPolicy"]),
        (&json!(true), &json!("Cluster"))
    );
    let external = settled(json!({"externalIPs": ["203.0.113.1"], "ports": []}));
    assert_eq!(external["externalTrafficPolicy"], "Cluster");
    let name = settled(
        json!({"type": "ExternalName", "externalName": "a.example.com", "internalTrafficPolicy": "Local"}),
    );
    assert!(name.get("internalTrafficPolicy").is_none());
}

#[test]
fn an_update_that_names_no_address_keeps_the_old_one() {
    let old = json!({"spec": {"type": "NodePort", "clusterIP": "10.43.0.9", "clusterIPs": ["10.43.0.9"],
        "ipFamilies": ["IPv4"], "ipFamilyPolicy": "SingleStack", "ports": [{"port": 80, "nodePort": 30001}]}});
    let mut new = json!({"spec": {"type": "NodePort", "ports": [{"port": 81}]}});
    carry_over(&mut new, &old);
    assert_eq!(new["spec"]["clusterIPs"], json!(["10.43.0.9"]));
    assert_eq!(new["spec"]["ports"][0]["nodePort"], 30001);
    let mut plain = json!({"spec": {"type": "ClusterIP", "ports": [{"port": 80, "nodePort": 30001}]}});
    drop_leftovers(&mut plain, &old);
    assert!(plain["spec"]["ports"][0].get("nodePort").is_none());
    let mut name = json!({"spec": {"type": "ExternalName", "externalName": "x", "clusterIP": "10.43.0.9", "clusterIPs": ["10.43.0.9"]}});
    drop_leftovers(&mut name, &old);
    assert!(addresses(&name).is_empty());
}

#[test]
fn a_service_loses_what_its_new_type_has_no_use_for() {
    let old = json!({"status": {"loadBalancer": {"ingress": [{"ip": "203.0.113.1"}]}}, "spec": {
        "type": "LoadBalancer", "externalIPs": ["203.0.113.1"], "externalTrafficPolicy": "Local",
        "healthCheckNodePort": 30002, "loadBalancerClass": "a", "ports": [{"port": 80, "nodePort": 30001}],
    }});
    let changed = |old: &Value, field: &str, value: Value| {
        let mut new = old.clone();
        new["spec"][field] = value;
        drop_leftovers(&mut new, old);
        new
    };
    assert_eq!(changed(&old, "type", json!("LoadBalancer")), old);
    let spec = json!({"type": "ExternalName", "externalIPs": ["203.0.113.1"], "ports": [{"port": 80}]});
    assert_eq!(
        changed(&old, "type", json!("ExternalName")),
        json!({"spec": spec, "status": {"loadBalancer": {}}})
    );
    let plain = changed(&old, "type", json!("ClusterIP"));
    assert_eq!(plain["spec"]["externalTrafficPolicy"], "Local", "it still has an external address");
    let inner = changed(&plain, "externalIPs", Value::Null);
    assert_eq!(inner["spec"], json!({"type": "ClusterIP", "ports": [{"port": 80}]}));
}

#[test]
fn a_node_port_belongs_to_the_name_of_its_port() {
    let old = json!({"spec": {"type": "NodePort", "ports": [
        {"name": "a", "port": 80, "nodePort": 30001}, {"name": "b", "port": 81, "nodePort": 30002},
    ]}});
    let ports = json!([{"name": "b", "port": 80}, {"name": "c", "port": 81}]);
    let mut new = json!({"spec": {"type": "NodePort", "ports": ports}});
    carry_over(&mut new, &old);
    let ports = &new["spec"]["ports"];
    assert_eq!((&ports[0]["nodePort"], &ports[1]["nodePort"]), (&json!(30002), &Value::Null));
}

#[test]
fn what_is_wrong_is_said_with_its_place() {
    let errors = |spec: Value| {
        let service = litek8s_machinery::gvk::GroupVersionKind::new("", "v1", "Service");
        let resource = litek8s_machinery::resource::find_kind(&service).unwrap();
        let object = json!({"metadata": {"name": "a", "namespace": "b"}, "spec": spec});
        let found = litek8s_machinery::validate::object(resource, &object, None);
        found.iter().map(ToString::to_string).collect::<Vec<_>>().join("\n")
    };
    let cases = [
        (json!({"ports": []}), "spec.ports: Required value"),
        (json!({"ports": [{"port": 1}], "externalIPs": ["127.0.0.1"]}), "may not be in the loopback range"),
        (
            json!({"ports": [{"port": 1}], "externalIPs": ["010.0.0.1"]}),
            "spec.externalIPs[0]: Invalid value: \"010.0.0.1\"",
        ),
        (
            json!({"ports": [{"port": 1}], "loadBalancerClass": "x"}),
            "may only be used when `type` is 'LoadBalancer'",
        ),
        (
            json!({"type": "ClusterIP", "ports": [{"port": 1, "nodePort": 30001}]}),
            "may not be used when `type` is 'ClusterIP'",
        ),
        (
            json!({"type": "ExternalName", "externalName": "x", "clusterIP": "10.43.0.10"}),
            "spec.clusterIPs: Forbidden: may not be set for ExternalName services",
        ),
        (
            json!({"type": "ExternalName", "externalName": "x", "clusterIPs": ["10.43.0.10"]}),
            "spec.clusterIPs: Forbidden: may not be set for ExternalName services",
        ),
        (
            json!({"type": "ExternalName", "externalName": "x", "ipFamilies": ["IPv4"]}),
            "spec.ipFamilies: Forbidden",
        ),
        (json!({"type": "Other", "ports": [{"port": 1}]}), "spec.type: Unsupported value: \"Other\""),
    ];
    for (spec, text) in cases {
        let found = errors(spec.clone());
        assert!(found.contains(text), "{spec}: {found}");
    }
    assert_eq!(errors(json!({"ports": [{"port": 1}], "externalIPs": ["203.0.113.1"]})), "");
}

#[test]
fn only_what_a_type_has_is_claimed() {
    let claimed = |kind: &str| {
        let spec =
            json!({"type": kind, "clusterIP": "10.43.0.9", "ports": [{"port": 80, "nodePort": 30001}]});
        Service.claims(&json!({"spec": spec})).len()
    };
    assert_eq!(["ExternalName", "ClusterIP", "NodePort", "LoadBalancer"].map(claimed), [0, 1, 2, 2]);
}

#[tokio::test]
async fn a_changed_cluster_ip_is_refused_by_every_verb() {
    let server = crate::endpoints::tests::Server::start().await;
    let service = |address: &str| {
        json!({"apiVersion": "v1", "kind": "Service", "metadata": {"name": "a"},
            "spec": {"clusterIP": address, "ports": [{"port": 53}]}})
    };
    let (path, apply) =
        ("/api/v1/namespaces/default/services/a?fieldManager=m", "application/apply-patch+yaml");
    assert_eq!(server.patch(path, apply, service("10.43.0.52")).await.code, 201);
    for other in ["10.43.0.53", "None"] {
        for answer in [
            server.patch(path, apply, service(other)).await,
            server.patch(path, "application/merge-patch+json", service(other)).await,
            server.put(path, service(other)).await,
        ] {
            assert!(answer.code == 422 && answer.text.contains("may not change once set"), "{}", answer.text);
        }
    }
    assert_eq!(server.put(path, service("")).await.body["spec"]["clusterIP"], "10.43.0.52");
}
