//! The part of a Pod that controllers of the whole cluster read. There may be many pods, so the rest is skipped while
//! decoding. That also keeps a mistake elsewhere in a pod from hiding it.

use std::borrow::Cow;
use std::collections::BTreeMap;

use k8s_openapi::NamespaceResourceScope;
use k8s_openapi::api::core::v1::Pod;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::Time;
use kube::Resource;
use kube::api::ObjectMeta;
use serde::{Deserialize, Deserializer};

/// A pod's identity, labels, node, addresses and named ports.
#[derive(Debug, Clone, Default, PartialEq)]
pub(crate) struct PodSummary {
    pub(crate) metadata: ObjectMeta,
    /// The value of the annotation that says which network policies it has to wait for.
    pub(crate) fence: Option<String>,
    /// `None` until it is scheduled.
    pub(crate) node: Option<String>,
    pub(crate) host_network: bool,
    pub(crate) phase: Option<String>,
    pub(crate) start_time: Option<Time>,
    pub(crate) addresses: Vec<String>,
    /// Those of its containers and sidecars.
    pub(crate) named_ports: Vec<NamedPort>,
}

/// A container port with a name.
#[derive(Debug, Clone, Default, PartialEq, Eq, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub(crate) struct NamedPort {
    pub(crate) name: Option<String>,
    /// TCP if `None`.
    pub(crate) protocol: Option<String>,
    pub(crate) container_port: Option<i64>,
}

/// A list in which the list and each item may be `null`, as earlier releases stored them.
type List<T> = Option<Vec<Option<T>>>;

fn items<T>(list: List<T>) -> impl Iterator<Item = T> {
    list.into_iter().flatten().flatten()
}

#[derive(Deserialize)]
struct Stored {
    metadata: Metadata,
    spec: Option<Spec>,
    status: Option<Status>,
}

#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct Metadata {
    name: Option<String>,
    namespace: Option<String>,
    uid: Option<String>,
    resource_version: Option<String>,
    creation_timestamp: Option<Time>,
    deletion_timestamp: Option<Time>,
    labels: Option<BTreeMap<String, Option<String>>>,
    annotations: Option<Annotations>,
}

#[derive(Deserialize)]
struct Annotations {
    #[serde(rename = "litek8s.dev/policy-fence")]
    fence: Option<String>,
}

#[derive(Default, Deserialize)]
#[serde(rename_all = "camelCase")]
struct Spec {
    node_name: Option<String>,
    host_network: Option<bool>,
    containers: List<Container>,
    init_containers: List<Container>,
}

#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct Container {
    ports: List<NamedPort>,
    restart_policy: Option<String>,
}

#[derive(Default, Deserialize)]
struct Status {
    phase: Option<String>,
    #[serde(rename = "startTime")]
    start_time: Option<Time>,
    #[serde(rename = "podIP")]
    pod_ip: Option<String>,
    #[serde(rename = "podIPs")]
    pod_ips: List<Address>,
}

#[derive(Deserialize)]
struct Address {
    ip: Option<String>,
}

impl<'de> Deserialize<'de> for PodSummary {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        let Stored { metadata, spec, status } = Stored::deserialize(deserializer)?;
        let (spec, status) = (spec.unwrap_or_default(), status.unwrap_or_default());
        let mut addresses: Vec<String> = items(status.pod_ips).filter_map(|address| address.ip).collect();
        if addresses.is_empty() {
            addresses.extend(status.pod_ip.filter(|address| !address.is_empty()));
        }
        let sidecars =
            items(spec.init_containers).filter(|init| init.restart_policy.as_deref() == Some("Always"));
        let ports = items(spec.containers).chain(sidecars).flat_map(|container| items(container.ports));
        let labels = metadata.labels.into_iter().flatten();
        Ok(Self {
            metadata: ObjectMeta {
                name: metadata.name,
                namespace: metadata.namespace,
                uid: metadata.uid,
                resource_version: metadata.resource_version,
                creation_timestamp: metadata.creation_timestamp,
                deletion_timestamp: metadata.deletion_timestamp,
                labels: Some(labels.map(|(key, value)| (key, value.unwrap_or_default())).collect()),
                ..ObjectMeta::default()
            },
            fence: metadata.annotations.and_then(|annotations| annotations.fence),
            node: spec.node_name.filter(|node| !node.is_empty()),
            host_network: spec.host_network.unwrap_or_default(),
            phase: status.phase,
            start_time: status.start_time,
            addresses,
            named_ports: ports.filter(|port| port.name.is_some()).collect(),
        })
    }
}

impl Resource for PodSummary {
    type DynamicType = ();
    type Scope = NamespaceResourceScope;

    fn kind((): &()) -> Cow<'_, str> {
        Pod::kind(&())
    }

    fn group((): &()) -> Cow<'_, str> {
        Pod::group(&())
    }

    fn version((): &()) -> Cow<'_, str> {
        Pod::version(&())
    }

    fn plural((): &()) -> Cow<'_, str> {
        Pod::plural(&())
    }

    fn meta(&self) -> &ObjectMeta {
        &self.metadata
    }

    fn meta_mut(&mut self) -> &mut ObjectMeta {
        &mut self.metadata
    }
}

#[cfg(test)]
mod tests {
    use kube::ResourceExt;
    use serde_json::json;

    use super::*;

    #[test]
    fn a_pod_that_typed_clients_cannot_read_is_summarized_all_the_same() {
        let port = |name: &str| json!([null, {"containerPort": 1}, {"name": name, "containerPort": 80}]);
        let stored = json!({"metadata": {"name": "web", "labels": {"app": "web", "empty": null}},
            "spec": {"nodeName": "node-1", "containers": [{"args": [null], "ports": port("http")}, null],
                "initContainers": [{"ports": port("init")}, {"restartPolicy": "Always", "ports": port("sidecar")}]},
            "status": {"phase": "Running", "podIP": "10.42.0.5"}});
        assert!(serde_json::from_value::<Pod>(stored.clone()).is_err());
        let pod: PodSummary = serde_json::from_value(stored).unwrap();
        assert_eq!((pod.labels()["app"].as_str(), pod.labels()["empty"].as_str()), ("web", ""));
        let names: Vec<_> = pod.named_ports.iter().filter_map(|port| port.name.as_deref()).collect();
        assert_eq!(names, ["http", "sidecar"]);
        assert_eq!((pod.addresses, pod.phase.unwrap()), (vec!["10.42.0.5".to_owned()], "Running".to_owned()));
    }
}
