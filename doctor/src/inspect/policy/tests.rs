//! The words of `litek8s policy explain`, for a cluster that exists only as objects.

use serde::de::DeserializeOwned;
use serde_json::{Value, json};

use super::*;
use crate::inspect::Listed;

pub(crate) fn typed<T: Clone + DeserializeOwned + kube::Resource>(value: Value) -> Listed<T> {
    serde_json::from_value::<Vec<T>>(value).unwrap().into()
}

/// `web` on node `a` accepts `client` on its port `http`. Node `b` reaches `a` through `c`.
fn objects() -> Snapshot {
    let pod = |name: &str, node: &str, address: &str| {
        let container = json!({"name": "main", "ports": [{"name": "http", "containerPort": 8080}]});
        json!({"metadata": {"name": name, "namespace": "shop", "labels": {"app": name}},
            "spec": {"nodeName": node, "containers": [container]}, "status": {"podIP": address}})
    };
    let node = |name: &str, address: &str, route: litek8s_crds::Route| {
        let routes = litek8s_crds::Routes::of([("a".into(), route)].into()).to_string();
        json!({"metadata": {"name": name, "annotations": {"litek8s.dev/wireguard-routes": routes}},
            "status": {"addresses": [{"type": "InternalIP", "address": address}]}})
    };
    let cluster = Snapshot {
        namespaces: typed(json!([{"metadata": {"name": "shop"}}])),
        nodes: typed(json!([
            node("a", "192.0.2.1", litek8s_crds::Route::Direct),
            node("b", "192.0.2.2", litek8s_crds::Route::Via("c".into())),
            node("c", "192.0.2.3", litek8s_crds::Route::Direct),
        ])),
        pods: typed(json!([
            pod("web", "a", "10.42.0.2"),
            pod("client", "b", "10.42.1.2"),
            pod("other", "c", "10.42.2.2")
        ])),
        policies: typed(json!([{"metadata": {"name": "web", "namespace": "shop"}, "spec": {
            "podSelector": {"matchLabels": {"app": "web"}},
            "ingress": [{"from": [{"podSelector": {"matchLabels": {"app": "client"}}}], "ports": [{"port": "http"}]}],
        }}])),
        ..Snapshot::default()
    };
    let services = typed(json!([{"metadata": {"name": "front", "namespace": "shop"},
        "spec": {"clusterIPs": ["10.43.0.7"], "ports": [{"port": 80, "nodePort": 30080}]}}]));
    let slices = typed(json!([{
        "metadata": {"namespace": "shop", "labels": {"kubernetes.io/service-name": "front"}},
        "addressType": "IPv4", "ports": [{"port": 8080}], "endpoints": [{"addresses": ["10.42.0.2"]}]}]));
    let states = crate::inspect::NodeStates::without_leases(&cluster.nodes[..]);
    Snapshot { services, slices, states, ..cluster }
}

fn explain(from: &str, to: &str, port: &str) -> String {
    explain_in(&objects(), from, to, port)
}

fn explain_in(objects: &Snapshot, from: &str, to: &str, port: &str) -> String {
    let cluster = objects.policy_input().unwrap();
    let mut model = Model::new(&cluster);
    let to = resolve::look_up(objects, &mut model, "shop", to);
    let flows = port.parse().and_then(|port| resolve::flows(objects, &model, "shop", [from, &to], &port));
    flows.map_or_else(|error| error.to_string(), |flows| answer::answer(objects, &model, &flows).to_string())
}

#[test]
fn an_answer_names_the_rule_at_each_end_and_the_path() {
    assert_eq!(
        explain("client", "shop/web", "http"),
        "allowed: pod shop/client (10.42.1.2) to pod shop/web (10.42.0.2), 8080/TCP\n  \
         egress:  no policy isolates the pod for egress\n  \
         ingress: accepted by NetworkPolicy shop/web, rule ingress[0]\n  \
         path:    relay, from b via c to a: the direct path is not confirmed yet\n"
    );
    let denied = explain("other", "web", "8080");
    assert!(
        denied.starts_with("denied") && denied.contains("isolated by NetworkPolicy shop/web"),
        "{denied}"
    );
    assert!(denied.contains("direct, from c to a through the mesh"), "{denied}");
    assert!(explain("client", "web", "8080/udp").starts_with("denied"));
    assert!(explain("client", "web", "icmp").starts_with("denied"));
    assert!(explain("node/a", "web", "1").contains("a node always reaches its own pods"));
}

#[test]
fn a_domain_name_is_judged_by_the_rules_that_list_it() {
    let cluster_policies = typed(json!([{"metadata": {"name": "out"}, "spec": {
        "tier": "Admin", "priority": 1, "subject": {"namespaces": {}}, "egress": [
            {"action": "Accept", "to": [{"domainNames": ["*.example.org"]}]},
            {"action": "Deny", "to": [{"networks": ["0.0.0.0/0"]}]}]}}]));
    let objects = Snapshot { cluster_policies, ..objects() };
    let allowed = explain_in(&objects, "client", "api.example.org", "443");
    assert!(allowed.starts_with("allowed: pod shop/client (10.42.1.2) to api.example.org"), "{allowed}");
    assert!(explain_in(&objects, "client", "example.org", "443").starts_with("denied"));
}

#[test]
fn a_service_is_explained_by_its_backends() {
    for (to, port) in [("svc/front", "80"), ("10.43.0.7", "80"), ("node/c", "30080")] {
        let text = explain("client", to, port);
        assert!(text.contains("to pod shop/web (10.42.0.2), 8080/TCP, by Service shop/front"), "{text}");
    }
}

#[test]
fn a_mistake_is_named() {
    for (from, to, port, error) in [
        ("nobody", "web", "80", "there is no pod shop/nobody"),
        ("bar/client", "web", "80", "there is no namespace \"bar\""),
        ("client", "front", "80", "for the Service write svc/shop/front"),
        ("client", "svc/front", "81", "its ports are: 80/TCP"),
        ("svc/front", "web", "80", "a Service does not open connections"),
        ("client", "web", "admin", "no port named \"admin\""),
        ("client", "web", "70000", "give 1 to 65535"),
        ("client", "web", "80/gre", "has an unknown protocol"),
        ("client", "2001:db8::1", "80", "no addresses of the same IP family"),
    ] {
        let text = explain(from, to, port);
        assert!(text.contains(error), "{text}");
    }
}

#[test]
fn a_peer_reaches_only_pods_and_a_client_of_a_default_route_only_its_gateway() {
    let objects = Snapshot {
        mesh_peers: typed(json!([{"metadata": {"name": "phone"}, "spec": {"publicKey": "k"},
            "status": {"addresses": ["10.42.255.1"], "relay": "c"}}])),
        gateways: typed(
            json!([{"metadata": {"name": "vpn"}, "spec": {"destinationCIDR": "::/0", "routeTable": 200,
            "routingPriority": 100, "podSelector": {"matchLabels": {"app": "vpn"}},
            "clients": {"namespaces": ["shop"], "podSelector": {"matchLabels": {"app": "client"}}}}}]),
        ),
        ..objects()
    };
    for (from, to, verdict, words) in [
        ("meshpeer/phone", "other", "allowed", "enters at c, then same node"),
        ("10.42.255.1", "svc/front", "denied: MeshPeer phone", "isolated by"),
        ("meshpeer/phone", "node/a", "denied", "reaches only pods"),
        ("other", "meshpeer/phone", "denied", "nothing can open"),
        ("client", "198.51.100.1", "denied", "can leave the cluster only through VipGateway vpn"),
        ("client", "other", "allowed", "from b to c"),
        ("other", "198.51.100.1", "allowed", "out of the cluster"),
    ] {
        let text = explain_in(&objects, from, to, "80");
        assert!(text.starts_with(verdict) && text.contains(words), "{text}");
    }
    assert!(
        explain_in(&objects, "client", "other", "53/udp")
            .contains("can send DNS queries only to the cluster's DNS")
    );
}

#[test]
fn on_a_litek8s_node_one_allowed_endpoint_opens_the_api() {
    let explain = |kubelet: &str, servers: [&str; 2], allowed: &str| {
        let objects = Snapshot {
            nodes: typed(
                json!([{"metadata": {"name": "b"}, "status": {"nodeInfo": {"kubeletVersion": kubelet}}}]),
            ),
            services: typed(json!([{"metadata": {"name": "kubernetes", "namespace": "default"},
                "spec": {"clusterIPs": ["10.43.0.1"], "ports": [{"port": 443}]}}])),
            slices: typed(json!([{"metadata": {"name": "kubernetes", "namespace": "default",
                    "labels": {"kubernetes.io/service-name": "kubernetes"}},
                "addressType": "IPv4", "ports": [{"port": 6443}],
                "endpoints": servers.map(|server| json!({"addresses": [server]}))}])),
            policies: typed(
                json!([{"metadata": {"name": "api", "namespace": "shop"}, "spec": {"podSelector": {},
                "policyTypes": ["Egress"], "egress": [{"to": [{"ipBlock": {"cidr": allowed}}]}]}}]),
            ),
            // This gateway has no pod, and so closes every other way out.
            gateways: typed(json!([{"metadata": {"name": "vpn"}, "spec": {"destinationCIDR": "0.0.0.0/0",
                "routeTable": 200, "routingPriority": 100, "podSelector": {"matchLabels": {"app": "vpn"}},
                "clients": {"namespaces": ["shop"], "podSelector": {"matchLabels": {"app": "client"}}}}}])),
            ..objects()
        };
        let text = explain_in(&objects, "client", "10.43.0.1", "443");
        (text.matches("allowed: ").count(), text.matches("denied: ").count())
    };
    let (ours, servers) = ("v1.37.0+0.3.0-litek8s", ["198.51.100.1", "198.51.100.2"]);
    assert_eq!(explain(ours, servers, "198.51.100.2/32"), (1, 0));
    assert_eq!(explain(ours, servers, "10.43.0.1/32"), (0, 2));
    assert_eq!(explain(ours, ["2001:db8::1", "2001:db8::2"], "2001:db8::/64"), (2, 0));
    assert_eq!(explain("v1.34.0", servers, "198.51.100.2/32"), (0, 2));
}
