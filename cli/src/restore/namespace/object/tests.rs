//! The choice of objects, and what counts as a difference.

use super::*;

/// `title` is `API_VERSION KIND NAME`.
fn saved(title: &str, mut json: Value) -> Saved {
    let words = Vec::from_iter(title.split(' '));
    (json["apiVersion"], json["kind"]) = (json!(words[0]), json!(words[1]));
    json["metadata"]["name"] = json!(words[2]);
    Saved::new(&format!("{}s", words[1].to_lowercase()), json).unwrap()
}

fn owned_by(kind: &str) -> Value {
    json!({"metadata": {"ownerReferences": [{"kind": kind, "controller": true}]}})
}

#[test]
fn what_controllers_make_again_is_left_out_and_pods_come_after_what_they_need() {
    let all = vec![
        saved("v1 ResourceQuota limits", json!({})),
        saved("apps/v1 Deployment web", json!({})),
        saved("apps/v1 ReplicaSet web-1", owned_by("Deployment")),
        saved("v1 Pod web-1-a", owned_by("ReplicaSet")),
        saved("v1 Pod done", json!({"status": {"phase": "Succeeded"}})),
        saved("v1 Pod single", json!({})),
        saved("batch/v1 Job migrate", json!({})),
        saved("example.org/v1 Job custom", json!({})),
        saved("v1 Secret password", owned_by("Database")),
        saved("v1 Secret leaving", json!({"metadata": {"deletionTimestamp": "2026-01-01T00:00:00Z"}})),
        saved("v1 ConfigMap kube-root-ca.crt", json!({})),
        saved("v1 PersistentVolumeClaim data-0", owned_by("StatefulSet")),
        saved("v1 PersistentVolumeClaim scratch", owned_by("Pod")),
        saved("v1 Service web", json!({"spec": {"selector": {"app": "web"}}})),
        saved("v1 Endpoints web", json!({})),
        saved("v1 Endpoints printer", json!({})),
        saved("v1 ServiceAccount ci", json!({})),
        saved("v1 Namespace shop", json!({})),
    ];
    let names = Vec::from_iter(select(all).iter().map(|it| it.name().to_owned()));
    assert_eq!(
        names,
        ["shop", "ci", "password", "data-0", "web", "printer", "custom", "web", "single", "limits"]
    );
}

#[test]
fn only_what_an_author_can_set_is_a_difference() {
    let service = |ip: &str, port: u16| {
        let metadata = json!({"uid": ip, "resourceVersion": ip, "annotations": {"deployment.kubernetes.io/revision": ip}});
        saved(
            "v1 Service web",
            json!({"metadata": metadata, "spec": {"clusterIP": ip, "ports": [{"port": port}]}, "status": ip}),
        )
    };
    let old = service("10.0.0.1", 80);
    assert_eq!(old.change(None), Change::Create);
    assert_eq!(old.change(Some(&service("10.0.0.2", 80).json)), Change::None);
    let present = service("10.0.0.2", 81).json;
    assert_eq!(old.change(Some(&present)), Change::Replace);
    assert_eq!(old.replacement(&present)["spec"], json!({"clusterIP": "10.0.0.2", "ports": [{"port": 80}]}));
}

#[test]
fn a_token_is_issued_again_and_a_claim_is_bound_again() {
    let token = saved(
        "v1 Secret ci",
        json!({"type": "kubernetes.io/service-account-token", "data": {"token": "b2xk"}}),
    );
    assert!(token.desired().get("data").is_none());
    let annotations = json!({"pv.kubernetes.io/bind-completed": "yes", "note": "kept"});
    let claim = json!({"metadata": {"annotations": annotations}, "spec": {"volumeName": "gone"}});
    let claim = saved("v1 PersistentVolumeClaim data", claim).desired();
    assert_eq!((&claim["spec"], &claim["metadata"]["annotations"]), (&json!({}), &json!({"note": "kept"})));
}

#[test]
fn a_node_port_that_nobody_wrote_is_restored_as_allocated() {
    let service = json!({"metadata": {"managedFields": [{"fieldsV1": {}}]},
        "spec": {"type": "LoadBalancer", "ports": [{"port": 80, "nodePort": 30080}]}});
    let restored = saved("v1 Service web", service).desired();
    assert_eq!(restored["metadata"]["annotations"][node_ports::ANNOTATION_ALLOCATED], "30080/TCP");
}

#[test]
fn a_service_gives_up_only_the_allocation_that_is_taken() {
    let mut service = json!({"spec": {"clusterIP": "10.0.0.1", "ports": [{"nodePort": 30080}]}});
    assert!(!release_allocations(&mut service, "spec.selector: Invalid value"));
    assert!(release_allocations(&mut service, "spec.clusterIPs: Invalid value"));
    assert_eq!(service["spec"], json!({"ports": [{"nodePort": 30080}]}));
    assert!(release_allocations(&mut service, "spec.ports[0].nodePort: Invalid value"));
    assert_eq!(service["spec"], json!({"ports": [{}]}));
}

#[test]
fn a_service_asks_for_its_vips_before_one_without_any_is_created() {
    let condition = json!({"type": "netwrangler.dev/VipsReady", "status": "True", "reason": "Ready", "message": "",
        "lastTransitionTime": "2026-01-01T00:00:00Z"});
    let balancer = |name: &str, ingress: Value| {
        let status = json!({"conditions": [condition], "loadBalancer": {"ingress": ingress}});
        saved(&format!("v1 Service {name}"), json!({"spec": {"type": "LoadBalancer"}, "status": status}))
    };
    let web = balancer("web", json!([{"ip": "192.0.2.50"}, {"ip": "fd00::50"}]));
    assert_eq!(web.change(Some(&web.json)), Change::None);
    let all = select(vec![balancer("admin", json!([])), web]);
    let annotations = Vec::from_iter(all.iter().map(|it| it.desired()["metadata"]["annotations"].clone()));
    assert_eq!(annotations, [json!({ANNOTATION_PREVIOUS_ADDRESSES: "192.0.2.50,fd00::50"}), json!({})]);
}
