//! Inputs from objects as users write them.

use std::sync::Arc;

use litek8s_crds::names;
use litek8s_protocol::failover::ANNOTATION_CUT_OFF_ENDPOINTS;
use serde::de::DeserializeOwned;
use serde_json::{Value, json};

use super::objects::SERVICE_NAME;
use super::*;
use crate::runtime::liveness::LeaseFact;
use crate::vip::fixture::at;

fn read<K: DeserializeOwned>(value: Value) -> Vec<Arc<K>> {
    vec![Arc::new(serde_json::from_value(value).unwrap())]
}

fn service_with(labels: Value, annotations: Value, spec: Value) -> Objects {
    Objects {
        services: read(json!({
            "metadata": {
                "name": "web", "namespace": "shop", "uid": "u", "labels": labels, "annotations": annotations,
                "creationTimestamp": "2024-01-01T00:00:00Z",
            },
            "spec": spec,
        })),
        ..Objects::default()
    }
}

fn gathered(objects: &Objects) -> Inputs {
    Inputs::read(objects, "netwrangler", at(0))
}

#[test]
fn a_vip_leaves_draining_pods_at_once_where_only_local_ones_answer() {
    for (policy, annotation, expected) in [
        ("Local", None, Terminating::Release),
        ("Local", Some("keep"), Terminating::Keep),
        ("Cluster", None, Terminating::Keep),
    ] {
        let annotations: BTreeMap<_, _> =
            annotation.map(|value| (names::ANNOTATION_TERMINATING, value)).into_iter().collect();
        let labels = json!({ "netwrangler.dev/ingress": "enabled" });
        let objects = service_with(labels, json!(annotations), json!({ "externalTrafficPolicy": policy }));
        assert_eq!(gathered(&objects).services[0].terminating, expected, "{policy}, {annotation:?}");
    }
}

#[test]
fn a_service_asks_by_its_label_or_by_its_class() {
    let external = json!({ "externalIPs": ["203.0.113.10", "203.0.113.11"] });
    let enabled = json!({ "netwrangler.dev/ingress": "enabled", "netwrangler.dev/egress": "enabled" });
    let inputs = gathered(&service_with(enabled.clone(), json!({}), external.clone()));
    assert_eq!(inputs.services[0].requested, ["203.0.113.10", "203.0.113.11"]);
    assert!(inputs.services[0].egress);
    let others = [json!({}), json!({ "netwrangler.dev/ingress": "disabled" })];
    for labels in others {
        assert!(gathered(&service_with(labels, json!({}), external.clone())).services.is_empty());
    }
    let balanced = json!({ "type": "LoadBalancer", "loadBalancerClass": "netwrangler.dev/vip" });
    let annotations = json!({ "netwrangler.dev/addresses": "203.0.113.20;\n203.0.113.21, ", "netwrangler.dev/terminating": "release" });
    let inputs = gathered(&service_with(json!({}), annotations.clone(), balanced));
    assert_eq!(inputs.services[0].requested, ["203.0.113.20", "203.0.113.21"]);
    assert_eq!((inputs.services[0].egress, inputs.services[0].terminating), (false, Terminating::Release));
    let other = json!({ "type": "LoadBalancer", "loadBalancerClass": "other/class" });
    assert!(gathered(&service_with(json!({}), annotations, other)).services.is_empty());
}

#[test]
fn a_load_balancer_that_names_no_address_is_given_some() {
    let asked = |extra: Value, annotations: Value, config: bool| -> Option<Service> {
        let mut spec = json!({ "type": "LoadBalancer", "ipFamilies": ["IPv4"] });
        spec.as_object_mut().unwrap().extend(extra.as_object().unwrap().clone());
        let mut objects = service_with(json!({}), annotations, spec);
        objects.configs = read(json!({
            "metadata": { "name": "default" },
            "spec": { "firewallMark": 1, "firewallMarkMask": 127, "routeTable": 1, "routingPriority": 1,
                "maxAddressCount": 1, "clusterCIDRs": ["10.0.0.0/8"], "defaultLoadBalancer": config },
        }));
        gathered(&objects).services.pop()
    };
    let ours = json!({ "loadBalancerClass": "netwrangler.dev/vip" });
    let plain = asked(ours.clone(), json!({}), false).unwrap();
    assert_eq!((plain.requested.as_slice(), plain.unnamed), (&[][..], Some(Unnamed::default())));
    let network = json!({ "netwrangler.dev/network": "public" });
    assert_eq!(asked(ours, network, false).unwrap().unnamed.unwrap().network.as_deref(), Some("public"));
    assert!(asked(json!({}), json!({}), false).is_none(), "somebody else's, unless the VipConfig says so");
    assert!(asked(json!({}), json!({}), true).unwrap().unnamed.is_some());
    assert!(asked(json!({ "loadBalancerClass": "other/class" }), json!({}), true).is_none());
    let named = asked(json!({ "loadBalancerIP": "203.0.113.9" }), json!({}), true).unwrap();
    assert_eq!((named.requested, named.unnamed), (vec!["203.0.113.9".to_owned()], None));
}

#[test]
fn a_status_without_our_condition_is_another_implementations() {
    let mut objects = service_with(
        json!({}),
        json!({}),
        json!({ "type": "LoadBalancer", "loadBalancerClass": "netwrangler.dev/vip" }),
    );
    let mut read_with = |conditions: Value| -> Unnamed {
        let balancer = json!({ "ingress": [{ "ip": "203.0.113.50" }] });
        let status = json!({ "loadBalancer": balancer, "conditions": conditions });
        Arc::make_mut(&mut objects.services[0]).status = serde_json::from_value(status).unwrap();
        gathered(&objects).services.remove(0).unnamed.unwrap()
    };
    let foreign = read_with(json!([]));
    assert_eq!((foreign.had.len(), foreign.foreign), (1, true));
    let ours = json!([{ "type": names::CONDITION_VIPS_READY, "status": "True", "reason": "Ready", "message": "",
        "lastTransitionTime": "2024-01-01T00:00:00Z" }]);
    assert!(!read_with(ours).foreign);
}

#[test]
fn what_an_endpoint_does_not_say_means_ready() {
    let mut objects = service_with(
        json!({ "netwrangler.dev/ingress": "enabled" }),
        json!({}),
        json!({ "externalIPs": [] }),
    );
    objects.slices = read(json!({
        "metadata": {
            "name": "web-x", "namespace": "shop", "labels": { "kubernetes.io/service-name": "web" },
        },
        "addressType": "IPv4",
        "endpoints": [
            { "addresses": ["10.42.1.5"], "nodeName": "a" },
            { "addresses": ["10.42.1.6"], "nodeName": "b", "conditions": { "ready": false, "serving": true,
              "terminating": true }, "targetRef": { "kind": "Pod", "name": "p", "uid": "pod-uid" } },
            { "addresses": ["not-an-address"] },
        ],
    }));
    let endpoints = &gathered(&objects).services[0].endpoints;
    assert_eq!(endpoints.len(), 2);
    assert!(endpoints[0].ready && endpoints[0].serving && !endpoints[0].terminating);
    assert!(!endpoints[1].ready && endpoints[1].serving && endpoints[1].terminating);
    assert_eq!((endpoints[1].uid.as_deref(), endpoints[1].pod.as_deref()), (Some("pod-uid"), Some("p")));
}

#[test]
fn an_endpoint_that_is_only_cut_off_counts_as_ready() {
    let mut objects = service_with(json!({ "netwrangler.dev/ingress": "enabled" }), json!({}), json!({}));
    let endpoints =
        ["10.42.1.5", "10.42.1.50"].map(|ip| json!({ "addresses": [ip], "conditions": { "ready": false } }));
    objects.slices = read(json!({
        "metadata": { "namespace": "shop", "labels": { SERVICE_NAME: "web" },
            "annotations": { ANNOTATION_CUT_OFF_ENDPOINTS: "nonsense,10.42.1.50" } },
        "addressType": "IPv4", "endpoints": endpoints,
    }));
    let ready: Vec<bool> = gathered(&objects).services[0].endpoints.iter().map(|found| found.ready).collect();
    assert_eq!(ready, [false, true]);
}

#[test]
fn a_node_that_may_hold_no_vip_says_why() {
    let ineligible = |extra: Value| -> Option<String> {
        let mut node = json!({ "metadata": { "name": "a" } });
        node.as_object_mut().unwrap().extend(extra.as_object().unwrap().clone());
        gathered(&Objects { nodes: read(node), ..Objects::default() }).nodes[0].ineligible.clone()
    };
    assert_eq!(ineligible(json!({})), None);
    assert_eq!(ineligible(json!({ "spec": { "unschedulable": true } })), None, "a cordon is not a drain");
    let ready = |status: &str| json!({ "status": { "conditions": [{ "type": "Ready", "status": status }] } });
    assert_eq!(ineligible(ready("True")), None);
    assert_eq!(ineligible(ready("Unknown")).as_deref(), Some("is not ready"));
    let taint = json!({ "spec": { "taints": [{ "key": "node.kubernetes.io/out-of-service", "effect": "NoExecute" }] } });
    assert_eq!(ineligible(taint).as_deref(), Some("is out of service"));
    let label = json!({ "metadata": { "name": "a", "labels": { "node.kubernetes.io/exclude-from-external-load-balancers": "" } } });
    assert_eq!(ineligible(label).as_deref(), Some("is excluded from external load balancers"));
    let drain = json!({ "metadata": { "name": "a", "annotations": { "netwrangler.dev/drain": "true" } } });
    assert_eq!(ineligible(drain).as_deref(), Some("is drained"));
}

#[test]
fn a_node_with_an_agent_is_not_dead_because_its_kubelet_is_silent_or_says_that_it_is_not_ready() {
    let judged = |ready: &str, leases: Vec<LeaseFact>| {
        let condition = json!([{ "type": "Ready", "status": ready }]);
        let node = json!({ "metadata": { "name": "a" }, "status": { "conditions": condition } });
        let objects = Objects { nodes: read(node), leases, ..Objects::default() };
        let node = Inputs::read(&objects, "netwrangler", at(60)).nodes.remove(0);
        (node.dead, node.ineligible)
    };
    let lease = |node: &str, heard: i64, unreachable: &[&str]| LeaseFact {
        node: node.into(),
        heard: at(heard),
        unreachable: unreachable.iter().map(|&node| node.to_owned()).collect(),
        passed: true,
        ..LeaseFact::default()
    };
    let says = |why: &str| Some(why.to_owned());
    let not_ready = (says("is not ready"), says("is not ready"));
    assert_eq!(judged("Unknown", vec![lease("b", 60, &[])]), not_ready, "it never had an agent");
    let silent = || lease("a", 0, &[]);
    assert_eq!(judged("Unknown", vec![silent()]), (None, None), "there is nobody else");
    assert_eq!(judged("Unknown", vec![silent(), lease("b", 0, &[])]), (None, None), "nobody is heard");
    assert_eq!(judged("Unknown", vec![silent(), lease("b", 60, &[])]), (None, None), "b reaches it");
    let unanswered = (says("does not answer"), says("does not answer"));
    assert_eq!(judged("Unknown", vec![silent(), lease("b", 60, &["a"])]), unanswered);
    let lives = || vec![lease("a", 60, &[])];
    assert_eq!(judged("Unknown", lives()), (None, None));
    assert_eq!(judged("False", lives()), (None, says("is not ready")), "its agent is asked to let go");
}

#[test]
fn only_ip_addresses_of_a_node_are_its_addresses() {
    let node = json!({
        "metadata": { "name": "a" },
        "status": { "addresses": [
            { "type": "InternalIP", "address": "192.0.2.1" },
            { "type": "ExternalIP", "address": "203.0.113.77" },
            { "type": "Hostname", "address": "10.0.0.1" },
        ] },
    });
    let inputs = gathered(&Objects { nodes: read(node), ..Objects::default() });
    let addresses: Vec<String> = inputs.nodes[0].addresses.iter().map(ToString::to_string).collect();
    assert_eq!(addresses, ["192.0.2.1", "203.0.113.77"]);
}

#[test]
fn where_agents_run_a_node_without_one_takes_nothing_new() {
    let nodes = ["a", "b"].map(|name| {
        read::<k8s_openapi::api::core::v1::Node>(json!({ "metadata": { "name": name } })).remove(0)
    });
    let mut objects = Objects { nodes: nodes.to_vec(), ..Objects::default() };
    let no_new_vips = |objects: &Objects| -> Vec<Option<String>> {
        gathered(objects).nodes.into_iter().map(|node| node.no_new_vips).collect()
    };
    assert_eq!(no_new_vips(&objects), [None, None], "no agent has a Lease");
    objects.leases.push(LeaseFact { node: "a".into(), heard: at(0), passed: true, ..LeaseFact::default() });
    assert_eq!(no_new_vips(&objects), [None, Some("no agent runs there".into())]);
}

#[test]
fn a_node_is_freed_of_its_taint_when_its_agent_is_ready() {
    let taint = |key: &str| json!({ "key": key, "effect": "NoSchedule" });
    let node = json!({
        "metadata": { "name": "a", "resourceVersion": "7" },
        "spec": { "taints": [taint("example.org/gpu"), taint(names::TAINT_AGENT_NOT_READY)] },
    });
    let mut objects = Objects { nodes: read(node), ..Objects::default() };
    let freed = |objects: &Objects| gathered(objects).nodes.remove(0).freed;
    assert_eq!(freed(&objects), None, "no agent is there");
    let lease = |passed| LeaseFact { node: "a".into(), heard: at(0), passed, ..LeaseFact::default() };
    objects.leases = vec![lease(false)];
    assert_eq!(freed(&objects), None, "it has not looked at its node yet");
    objects.leases = vec![lease(true)];
    let found = freed(&objects).unwrap();
    assert_eq!((found.version.as_str(), &found.taints), ("7", &json!([taint("example.org/gpu")])));
}
