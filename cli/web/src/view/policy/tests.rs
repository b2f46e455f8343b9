//! The matrix of a cluster that exists only as objects.

use litek8s_doctor::inspect::{Update, request};
use serde_json::{Value, json};

use super::*;
use crate::view::listing;

fn pod(name: &str, host: usize) -> Value {
    let ports = json!([{"containerPort": 80}, {"containerPort": 9090}]);
    json!({"metadata": {"name": name, "namespace": "shop", "labels": {"app": name}},
        "spec": {"nodeName": "a", "containers": [{"name": "main", "ports": ports}]},
        "status": {"podIP": format!("10.42.0.{host}")}})
}

/// `web` accepts `client` on port 80.
fn objects() -> Snapshot {
    let rule =
        json!({"from": [{"podSelector": {"matchLabels": {"app": "client"}}}], "ports": [{"port": 80}]});
    let mut objects = Snapshot::default();
    objects.pods = listing(json!([pod("client", 2), pod("web", 3)]));
    objects.policies = listing(json!([{"metadata": {"name": "web", "namespace": "shop"},
            "spec": {"podSelector": {"matchLabels": {"app": "web"}}, "ingress": [rule]}}]));
    objects
}

fn matrix(objects: &Snapshot, namespace: &str, port: &str) -> Matrix {
    Input::gather(objects, &Question::parse(namespace, port, "").unwrap()).judge()
}

fn allowed(matrix: &Matrix, from: usize, to: usize) -> Vec<(&str, bool)> {
    let verdicts = matrix.verdicts[from][to].iter();
    verdicts.map(|one| (one.port.as_str(), one.egress.allowed && one.ingress.allowed)).collect()
}

#[test]
fn each_pair_has_a_verdict_with_its_rule_for_each_port() {
    let (matrix, [client, web, outside]) = (matrix(&objects(), "", ""), [0, 1, 2]);
    assert_eq!(allowed(&matrix, client, web), [("80/TCP", true), ("9090/TCP", false)]);
    assert_eq!(allowed(&matrix, web, client), [("80/TCP", true), ("9090/TCP", true)]);
    assert_eq!(allowed(&matrix, web, outside), [("443/TCP", true)]);
    for from in [web, outside] {
        assert_eq!(allowed(&matrix, from, web), [("80/TCP", false), ("9090/TCP", false)]);
    }
    assert!(allowed(&matrix, outside, outside).is_empty());
    let reason = &matrix.reasons[matrix.verdicts[client][web][0].ingress.reason];
    assert_eq!(reason, "accepted by NetworkPolicy shop/web, rule ingress[0]");
}

#[test]
fn a_chosen_port_replaces_the_declared_ones() {
    assert_eq!(allowed(&matrix(&objects(), "shop", "80/udp"), 0, 1), [("80/UDP", false)]);
    for (port, outside) in [("0", ""), ("70000", ""), ("80/icmp", ""), ("http", ""), ("", "example.com")] {
        assert_eq!(Question::parse("", port, outside).unwrap_err().cause, Cause::Invalid, "{port}{outside}");
    }
}

#[test]
fn without_the_policies_nothing_is_called_allowed() {
    let no = || request::Failure::new(None, "no");
    let forbidden = Update::Listed(Access::Forbidden(no()), Vec::new());
    let failed = Update::Failed(no());
    for (update, access) in [(forbidden, Access::Forbidden(no())), (failed, Access::Failed(no()))] {
        let mut objects = objects();
        objects.policies.update(Update::Listed(Access::Loading, Vec::new()));
        objects.policies.update(update);
        let matrix = matrix(&objects, "", "");
        assert!(matrix.verdicts.is_empty());
        assert_eq!(matrix.notices[0], Notice { kind: "NetworkPolicy", access });
    }
}

#[test]
fn workloads_over_the_limit_are_counted() {
    let pods = (0..endpoints::MAX_WORKLOADS + 2).map(|host| pod(&format!("p{host}"), host)).collect();
    let mut objects = objects();
    objects.pods = listing(Value::Array(pods));
    assert_eq!(matrix(&objects, "", "").omitted, 2);
    let other = matrix(&objects, "other", "");
    assert_eq!((other.omitted, other.endpoints.len(), other.namespaces), (0, 0, vec!["shop".to_owned()]));
}
