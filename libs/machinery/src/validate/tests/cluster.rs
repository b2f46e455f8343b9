//! One mistake in each kind that is no workload. `make test-upstream` tries thousands, but needs kube-apiserver.

use serde_json::{Value, json};

use super::builtin;
use crate::gvk::GroupVersionKind;
use crate::resource::find_kind;

fn object(api_version: &str, kind: &str, name: &str, mut fields: Value) -> Value {
    let resource = GroupVersionKind::of(&json!({"apiVersion": api_version, "kind": kind})).unwrap();
    let resource = find_kind(&resource).unwrap();
    (fields["apiVersion"], fields["kind"]) = (json!(api_version), json!(kind));
    fields["metadata"] =
        if resource.namespaced { json!({"name": name, "namespace": "b"}) } else { json!({"name": name}) };
    crate::defaults::apply(resource.schema.get(), &mut fields);
    fields
}

#[track_caller]
fn assert_refused(object: &Value, old: Option<&Value>, start: &str) {
    let found = builtin(object, old);
    assert!(found.len() == 1 && found[0].starts_with(start), "{object}\n{start}\n{found:#?}");
}

#[test]
fn a_stored_network_policy_has_one_meaning() {
    let policy = |spec: Value| object("networking.k8s.io/v1", "NetworkPolicy", "a", json!({"spec": spec}));
    let from = |peer: Value| policy(json!({"ingress": [{"from": [peer]}]}));
    let port = |port: Value| policy(json!({"egress": [{"ports": [port]}]}));
    let block = |cidr: &str, except: &str| from(json!({"ipBlock": {"cidr": cidr, "except": [except]}}));
    for (policy, start) in [
        (policy(json!({"policyTypes": ["egress"]})), "spec.policyTypes[0]: Unsupported value"),
        (from(json!({})), "spec.ingress[0].from[0]: Required value: must specify a peer"),
        (from(json!({"podSelector": {}, "ipBlock": {"cidr": "::/0"}})), "spec.ingress[0].from[0]: Forbidden"),
        (
            from(json!({"podSelector": {"matchLabels": {"a b": ""}}})),
            "spec.ingress[0].from[0].podSelector.match",
        ),
        (block("10.0.0.0/8", "10.0.0.0/8"), "spec.ingress[0].from[0].ipBlock.except[0]: Invalid"),
        (block("10.0.0.0/8", "11.0.0.0/16"), "spec.ingress[0].from[0].ipBlock.except[0]: Invalid"),
        (block("0.0.0.0/0", "::/1"), "spec.ingress[0].from[0].ipBlock.except[0]: Invalid"),
        (block("010.0.0.0/8", "10.1.0.0/16"), "spec.ingress[0].from[0].ipBlock.cidr: Invalid"),
        (port(json!({"port": 80, "endPort": 79})), "spec.egress[0].ports[0].endPort: Invalid value: 79"),
        (port(json!({"port": "http", "endPort": 90})), "spec.egress[0].ports[0].endPort: Invalid value: 90"),
        (port(json!({"endPort": 90})), "spec.egress[0].ports[0].endPort: Invalid value: 90"),
        (port(json!({"protocol": ""})), "spec.egress[0].ports[0].protocol: Unsupported value"),
    ] {
        assert_refused(&policy, None, start);
    }
    for valid in [
        block("10.0.0.1/8", "10.1.0.0/16"),
        block("::/0", "fd00::/8"),
        port(json!({"port": 1, "endPort": 1})),
    ] {
        assert_eq!(builtin(&valid, None), [""; 0], "{valid}");
    }
}

#[test]
fn a_node_may_only_gain_a_pod_network_of_the_other_family() {
    let node = |networks: &[&str]| object("v1", "Node", "a", json!({"spec": {"podCIDRs": networks}}));
    let (four, six) = ("10.42.0.0/24", "fd42::/64");
    assert_eq!(builtin(&node(&[four, six]), Some(&node(&[four]))), [""; 0]);
    for (old, new) in [
        (&[four][..], &[six, four][..]),
        (&[four], &[four, "10.42.1.0/24"]),
        (&[four], &["10.42.1.0/24", six]),
        (&[four, six], &[four]),
        (&[four, six], &[four, "fd42:1::/64"]),
    ] {
        let errors = builtin(&node(new), Some(&node(old)));
        assert!(
            errors.iter().any(|error| error.starts_with("spec.podCIDRs")),
            "{old:?} to {new:?}: {errors:?}"
        );
    }
}

#[test]
fn other_kinds_refuse_their_mistakes() {
    let scaled = json!({"apiVersion": "apps/v1", "kind": "Deployment", "name": "a"});
    let role = json!({"kind": "Role", "name": "a"});
    let (taint, limit) = (
        json!({"key": "a", "effect": "NoSchedule"}),
        json!({"type": "Pod", "min": {"cpu": "2"}, "max": {"cpu": "1"}}),
    );
    for (version, kind, fields, start) in [
        ("v1", "Endpoints", json!({"subsets": [{}]}), "subsets[0]: Required value"),
        ("v1", "Node", json!({"spec": {"taints": [taint, taint]}}), "metadata.taints[1]: Duplicate value"),
        ("v1", "LimitRange", json!({"spec": {"limits": [limit]}}), "spec.limits[0].min[cpu]: Invalid value"),
        (
            "v1",
            "ResourceQuota",
            json!({"spec": {"hard": {"storage": "1"}}}),
            "spec.hard[storage]: Invalid value",
        ),
        ("v1", "Namespace", json!({"spec": {"finalizers": ["mine"]}}), "spec.finalizers: Invalid value"),
        (
            "policy/v1",
            "PodDisruptionBudget",
            json!({"spec": {"minAvailable": "101%"}}),
            "spec.minAvailable: Invalid",
        ),
        (
            "networking.k8s.io/v1",
            "ServiceCIDR",
            json!({"spec": {"cidrs": ["10.0.0.1/24"]}}),
            "spec.cidrs[0]: Invalid",
        ),
        (
            "autoscaling/v2",
            "HorizontalPodAutoscaler",
            json!({"spec": {"scaleTargetRef": scaled, "maxReplicas": 2, "metrics": [{"type": "Pods"}]}}),
            "spec.metrics[0].pods: Required value",
        ),
        (
            "rbac.authorization.k8s.io/v1",
            "RoleBinding",
            json!({"roleRef": role, "subjects": [{"kind": "ServiceAccount", "name": "a", "apiGroup": "v1"}]}),
            "subjects[0].apiGroup: Unsupported value",
        ),
    ] {
        assert_refused(&object(version, kind, "a", fields), None, start);
    }
}

#[test]
fn the_mandatory_flow_schemas_stay_as_they_are() {
    let schema = |precedence: i64| {
        let spec =
            json!({"matchingPrecedence": precedence, "priorityLevelConfiguration": {"name": "catch-all"}});
        object("flowcontrol.apiserver.k8s.io/v1", "FlowSchema", "catch-all", json!({"spec": spec}))
    };
    assert_refused(&schema(5), Some(&schema(10_000)), "spec: Invalid value");
}
