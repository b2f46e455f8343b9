//! A small cluster for tests.

use std::sync::Arc;

use hickory_proto::rr::Name;
use litek8s_client::Change;
use proptest::test_runner::{Config, RngSeed};
use serde::de::DeserializeOwned;
use serde_json::{Value, json};

use crate::settings::Settings;
use crate::view::View;

pub(crate) fn seeded(cases: u32) -> Config {
    Config { cases, rng_seed: RngSeed::Fixed(53), failure_persistence: None, ..Config::default() }
}

pub(crate) fn name(text: &str) -> Name {
    crate::name::join([text]).unwrap()
}

pub(crate) fn listed<K: DeserializeOwned>(objects: Value) -> Change<K> {
    Change::Listed(serde_json::from_value::<Vec<K>>(objects).unwrap().into_iter().map(Arc::new).collect())
}

pub(crate) fn view() -> View {
    let service = |name, spec| json!({"metadata": {"name": name, "namespace": "ns"}, "spec": spec});
    let ports = json!([{"name": "http", "port": 80}]);
    let slice = |name, service, endpoints: Value| {
        let labels = json!({"kubernetes.io/service-name": service});
        let metadata = json!({"name": name, "namespace": "ns", "labels": labels});
        json!({"metadata": metadata, "addressType": "IPv4", "endpoints": endpoints, "ports": ports})
    };
    let member = json!({"addresses": ["10.42.0.2"], "hostname": "db-0"});
    let unready = json!({"addresses": ["10.42.0.3"], "conditions": {"ready": false}});
    let many: Value = (1..=100).map(|last| json!({"addresses": [format!("10.42.1.{last}")]})).collect();
    let mut view = View::default();
    view.services.apply(&listed(json!([
        service("web", json!({"clusterIPs": ["10.43.0.5", "fd43::5"], "ports": ports})),
        service("db", json!({"clusterIP": "None"})),
        service("big", json!({"clusterIP": "None"})),
        service("empty", json!({"clusterIP": "None"})),
        service("early", json!({"clusterIP": "None", "publishNotReadyAddresses": true})),
        service("in", json!({"type": "ExternalName", "externalName": "web.ns.svc.cluster.local"})),
        service("out", json!({"type": "ExternalName", "externalName": "a.example."})),
        service("loop", json!({"type": "ExternalName", "externalName": "loop.ns.svc.cluster.local"})),
    ])));
    view.slices.apply(&listed(json!([
        slice("db-a", "db", json!([member, unready])),
        slice("db-b", "db", json!([member])),
        slice("early-a", "early", json!([unready])),
        slice("big-a", "big", many),
    ])));
    let addresses = json!([{"type": "InternalIP", "address": "192.0.2.1"}]);
    view.nodes.apply(&listed(json!([{"metadata": {"name": "node-1"}, "status": {"addresses": addresses}}])));
    let rewrites = "app.example web.ns.svc.cluster.local\n*.apps.example db.ns.svc.cluster.local\n*.cdn.example a.cdn.example";
    let data = [("hosts", "192.0.2.7 nas.example"), ("rewrites", rewrites)];
    view.settings = Settings::parse(
        &data.map(|(key, text)| (key.to_owned(), text.to_owned())).into(),
        "cluster.local",
        &[],
    )
    .unwrap();
    view
}
