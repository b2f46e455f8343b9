//! Reads the part of a kubelet's `stats/v1alpha1` Summary that the metrics API shows.

use std::collections::BTreeMap;

use k8s_openapi::apimachinery::pkg::apis::meta::v1::Time;
use serde::Deserialize;

/// One measurement of a node or a container.
#[derive(Debug, Clone, PartialEq)]
pub(crate) struct Sample {
    /// When the CPU usage was measured, by the node's clock.
    pub(crate) time: Time,
    pub(crate) nano_cores: u64,
    pub(crate) working_set_bytes: u64,
}

/// What a node and its pods use.
#[derive(Debug, PartialEq)]
pub(crate) struct Summary {
    pub(crate) node: Option<Sample>,
    /// The running containers of each pod, by the pod's UID and their name. A pod is missing until all are measured.
    pub(crate) pods: BTreeMap<String, BTreeMap<String, Sample>>,
}

#[derive(Deserialize)]
struct Document {
    node: Stats,
    pods: Option<Vec<PodStats>>,
}

#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct PodStats {
    pod_ref: PodReference,
    containers: Option<Vec<Stats>>,
}

#[derive(Deserialize)]
struct PodReference {
    uid: String,
}

#[derive(Deserialize)]
struct Stats {
    #[serde(default)]
    name: String,
    cpu: Option<CpuStats>,
    memory: Option<MemoryStats>,
}

#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct CpuStats {
    time: Option<Time>,
    usage_nano_cores: Option<u64>,
}

#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct MemoryStats {
    working_set_bytes: Option<u64>,
}

impl Stats {
    /// `None` for a container that has ended: it is listed without memory, or with none in use.
    fn working_set_bytes(&self) -> Option<u64> {
        self.memory.as_ref()?.working_set_bytes.filter(|bytes| *bytes > 0)
    }

    /// `None` also before the second reading of the CPU time, which a rate needs.
    fn sample(&self) -> Option<Sample> {
        let cpu = self.cpu.as_ref()?;
        Some(Sample {
            time: cpu.time.clone()?,
            nano_cores: cpu.usage_nano_cores?,
            working_set_bytes: self.working_set_bytes()?,
        })
    }
}

impl Summary {
    pub(crate) fn parse(json: &[u8]) -> Result<Self, serde_json::Error> {
        let Document { node, pods } = serde_json::from_slice(json)?;
        let pods = pods.into_iter().flatten().filter_map(|pod| {
            let running = pod.containers.iter().flatten().filter(|stats| stats.working_set_bytes().is_some());
            let samples: BTreeMap<_, _> =
                running.map(|stats| Some((stats.name.clone(), stats.sample()?))).collect::<Option<_>>()?;
            (!samples.is_empty()).then_some((pod.pod_ref.uid, samples))
        });
        Ok(Self { node: node.sample(), pods: pods.collect() })
    }
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::*;

    #[test]
    fn a_pod_is_shown_when_all_of_its_running_containers_are_measured() {
        let stats = |name: &str, cores: Option<u64>, bytes: u64| {
            let cpu = json!({"time": "2026-01-01T00:00:00Z", "usageNanoCores": cores});
            json!({"name": name, "cpu": cpu, "memory": {"workingSetBytes": bytes}})
        };
        let pod = |uid: &str, containers: Value| json!({"podRef": {"uid": uid}, "containers": containers});
        let document = json!({"node": {"nodeName": "n"}, "pods": [
            pod("whole", json!([stats("init", None, 0), stats("app", Some(0), 4096)])),
            pod("starting", json!([stats("app", Some(5), 4096), stats("side", None, 4096)])),
            pod("ended", json!([{"name": "app"}])),
            pod("empty", Value::Null),
        ]});
        let summary = Summary::parse(document.to_string().as_bytes()).unwrap();
        assert_eq!(summary.node, None);
        assert_eq!(summary.pods.keys().collect::<Vec<_>>(), ["whole"]);
        assert_eq!(summary.pods["whole"].keys().collect::<Vec<_>>(), ["app"]);
        assert!(Summary::parse(b"<html>").is_err() && Summary::parse(b"{}").is_err());
    }
}
