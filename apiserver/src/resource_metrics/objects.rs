//! The kinds `NodeMetrics` and `PodMetrics`, and how they are made from a stored object and its node's summary.

use std::collections::BTreeMap;

use k8s_openapi::apimachinery::pkg::api::resource::Quantity;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::Time;
use litek8s_machinery::quantity;
use litek8s_store::Object;
use serde::{Deserialize, Serialize};

use crate::node_stats::summary::{Sample, Summary};

/// The time over which a kubelet averages CPU usage. A Summary does not say it.
const WINDOW: &str = "10s";

/// `cpu` and `memory`.
pub(crate) type Usage = BTreeMap<String, Quantity>;

#[derive(Debug, Clone, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct Metadata {
    pub(crate) name: String,
    #[serde(default, skip_serializing_if = "String::is_empty")]
    namespace: String,
    creation_timestamp: Option<Time>,
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    labels: BTreeMap<String, String>,
}

#[derive(Debug, Serialize)]
pub(super) struct NodeMetrics {
    metadata: Metadata,
    timestamp: Time,
    window: &'static str,
    usage: Usage,
}

#[derive(Debug, Clone, Serialize, Deserialize)]
pub(crate) struct PodMetrics {
    pub(crate) metadata: Metadata,
    /// The end of the window.
    pub(crate) timestamp: Time,
    /// The time over which the CPU usage is averaged, as a duration of Go.
    pub(crate) window: String,
    pub(crate) containers: Vec<ContainerMetrics>,
}

#[derive(Debug, Clone, Serialize, Deserialize)]
pub(crate) struct ContainerMetrics {
    pub(crate) name: String,
    pub(crate) usage: Usage,
}

impl Metadata {
    fn new(object: &Object, measured: &Time) -> Self {
        Self {
            name: object.key.name.to_string(),
            namespace: object.key.namespace.to_string(),
            creation_timestamp: Some(measured.clone()),
            labels: object.meta.labels.clone(),
        }
    }
}

impl NodeMetrics {
    pub(super) fn new(node: &Object, summary: &Summary) -> Option<Self> {
        let sample = summary.node.as_ref()?;
        let metadata = Metadata::new(node, &sample.time);
        Some(Self { metadata, timestamp: sample.time.clone(), window: WINDOW, usage: usage(sample) })
    }

    pub(super) fn usage(&self) -> Vec<&Usage> {
        vec![&self.usage]
    }
}

impl PodMetrics {
    pub(super) fn new(pod: &Object, summary: &Summary) -> Option<Self> {
        let samples = summary.pods.get(&pod.meta.uid)?;
        let timestamp = Time(samples.values().map(|sample| sample.time.0).min()?);
        let containers = samples.iter();
        let containers =
            containers.map(|(name, sample)| ContainerMetrics { name: name.clone(), usage: usage(sample) });
        let metadata = Metadata::new(pod, &timestamp);
        Some(Self { metadata, timestamp, window: WINDOW.to_owned(), containers: containers.collect() })
    }

    pub(super) fn usage(&self) -> Vec<&Usage> {
        self.containers.iter().map(|container| &container.usage).collect()
    }
}

fn usage(sample: &Sample) -> Usage {
    Usage::from([
        ("cpu".to_owned(), cpu(sample.nano_cores.into())),
        ("memory".to_owned(), memory(sample.working_set_bytes.into())),
    ])
}

pub(super) fn cpu(nano_cores: i128) -> Quantity {
    canonical(format!("{nano_cores}n"))
}

pub(super) fn memory(bytes: i128) -> Quantity {
    canonical(if bytes % 1024 == 0 { format!("{}Ki", bytes / 1024) } else { bytes.to_string() })
}

fn canonical(text: String) -> Quantity {
    Quantity(quantity::canonical(&text).unwrap_or(text))
}

/// The node of a pod that is bound and has not ended.
pub(super) fn running_on(pod: &Object) -> Option<String> {
    #[derive(Deserialize)]
    struct Pod {
        spec: Spec,
        status: Option<Status>,
    }
    #[derive(Deserialize)]
    #[serde(rename_all = "camelCase")]
    struct Spec {
        node_name: Option<String>,
    }
    #[derive(Deserialize)]
    struct Status {
        phase: Option<String>,
    }
    let Pod { spec, status } = serde_json::from_slice(&pod.json).ok()?;
    let ended = matches!(status.and_then(|status| status.phase).as_deref(), Some("Succeeded" | "Failed"));
    spec.node_name.filter(|name| !name.is_empty() && !ended)
}
