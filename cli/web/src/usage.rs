//! The processor and memory usage of nodes and pods, from the API that `kubectl top` reads.

use std::collections::BTreeMap;

use bytes::Bytes;
use k8s_openapi::apimachinery::pkg::api::resource::Quantity;
use kube::Client;
use kube::api::ObjectMeta;
use litek8s_doctor::inspect::request;
use litek8s_podspec::{CPU, MEMORY, quantity};
use serde::Deserialize;

use crate::reply::{Failure, json};

const API: &str = "/apis/metrics.k8s.io/v1beta1";

#[derive(Deserialize)]
struct List {
    items: Vec<Metrics>,
}

/// Of a node, a pod or a container.
#[derive(Default, Deserialize)]
#[serde(default)]
struct Metrics {
    metadata: ObjectMeta,
    usage: BTreeMap<String, Quantity>,
    containers: Vec<Metrics>,
}

impl Metrics {
    fn sum(&self, resource: &str, read: fn(&Quantity) -> i64) -> i64 {
        let own = self.usage.get(resource).map_or(0, read);
        self.containers.iter().map(|container| container.sum(resource, read)).fold(own, i64::saturating_add)
    }
}

pub(crate) async fn of_nodes(client: Client) -> Result<Bytes, Failure> {
    json(&figures(&request::json(&client, &format!("{API}/nodes")).await?))
}

/// Those of `namespace`, if the user may not read all.
pub(crate) async fn of_pods(client: Client, namespace: String) -> Result<Bytes, Failure> {
    let list = match request::json(&client, &format!("{API}/pods")).await {
        Err(failure) if failure.code == Some(403) => {
            request::json(&client, &format!("{API}/namespaces/{namespace}/pods")).await
        }
        list => list,
    };
    json(&figures(&list?))
}

/// Millicores and bytes, by the name of a node or by `namespace/name` of a pod.
fn figures(list: &List) -> BTreeMap<String, [i64; 2]> {
    let entry = |one: &Metrics| {
        let names = [&one.metadata.namespace, &one.metadata.name].into_iter().flatten().map(String::as_str);
        (Vec::from_iter(names).join("/"), [one.sum(CPU, quantity::millis), one.sum(MEMORY, quantity::units)])
    };
    list.items.iter().map(entry).collect()
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn a_pod_uses_what_its_containers_use() {
        let usage = json!({"cpu": "2000000n", "memory": "1024Ki"});
        let list = json!({"items": [{"metadata": {"name": "node"}, "usage": usage},
            {"metadata": {"namespace": "a", "name": "b"}, "containers": [{"usage": usage}, {"usage": usage}]}]});
        let found = figures(&serde_json::from_value(list).unwrap());
        assert_eq!(json!(found), json!({"node": [2, 1 << 20], "a/b": [4, 2 << 20]}));
    }
}
