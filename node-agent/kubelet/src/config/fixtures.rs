//! The pod, node and sources that the tests of volumes and configuration share.

use std::sync::Arc;

use k8s_openapi::api::core::v1::Pod;
use serde_json::{Value, json};

use super::{PodContext, pod_spec};
use crate::objects::{Reference, Source, Sources};

pub(crate) fn parse<T: serde::de::DeserializeOwned>(value: Value) -> T {
    serde_json::from_value(value).unwrap()
}

/// The pod `ns/web` with this spec, which gets a container `c` if it has none.
pub(crate) fn pod(mut spec: Value) -> Pod {
    spec.as_object_mut().unwrap().entry("containers").or_insert(json!([{"name": "c"}]));
    let labels = json!({"tier": "front", "app": "web"});
    parse(
        json!({"metadata": {"namespace": "ns", "name": "web", "uid": "uid-1", "labels": labels}, "spec": spec}),
    )
}

/// A pod whose only container has these fields.
pub(crate) fn pod_with(mut container: Value) -> Pod {
    container["name"] = json!("c");
    pod(json!({"containers": [container]}))
}

pub(crate) fn first(pod: &Pod) -> &k8s_openapi::api::core::v1::Container {
    &pod_spec(pod).containers[0]
}

pub(crate) fn context() -> PodContext {
    let resources = |list| litek8s_podspec::Resources::from_list(Some(&parse(list)));
    PodContext {
        node_name: "node-1".to_owned(),
        host_ips: vec!["192.0.2.1".parse().unwrap()],
        pod_ips: vec!["10.42.0.2".parse().unwrap(), "fd00::2".parse().unwrap()],
        allocatable: resources(json!({"cpu": "1500m", "memory": "3Gi"})),
        capacity: resources(json!({"cpu": "2", "memory": "4Gi"})),
        cluster_dns: vec!["10.43.0.10".parse().unwrap()],
        cluster_domain: "cluster.local".to_owned(),
        resolv_conf: "/etc/resolv.conf".into(),
    }
}

/// The ConfigMaps `settings` and `large`, and the Secrets `login` and `binary`. `absent` is known not to exist.
pub(crate) fn sources() -> Sources {
    let config_map = |value| Some(Source::ConfigMap(Arc::new(parse(value))));
    let secret = |data| Some(Source::Secret(Arc::new(parse(json!({"data": data})))));
    let settings = json!({"data": {"a": "1", "b": "$(a)"}, "binaryData": {"dump.bin": "3soA"}});
    let mut sources = Sources::default();
    sources.insert(&Reference::config_map("settings"), config_map(settings));
    sources
        .insert(&Reference::config_map("large"), config_map(json!({"data": {"large": "x".repeat(1 << 20)}})));
    sources.insert(&Reference::config_map("absent"), None);
    sources.insert(&Reference::secret("login"), secret(json!({"password": "aHVudGVyMg=="})));
    sources.insert(&Reference::secret("binary"), secret(json!({"key": "aHVudGVyMgA="})));
    sources.insert(&Reference::secret("absent"), None);
    sources
}
