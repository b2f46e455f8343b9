//! `/stats/summary`, in the kubelet's format (`stats/v1alpha1`), with CPU, memory, volumes and the node's file system.

use serde_json::{Value, json};

use super::{Reading, Sample, VolumeSample};
use crate::pod::{name, namespace, uid};

pub(crate) fn summary(node_name: &str, sample: &Sample, volumes: &VolumeSample) -> Value {
    let time = sample.time.to_string();
    let usage = |mut of: Value, Reading { usage, nano_cores }: Reading| {
        of["cpu"] = json!({"time": time, "usageCoreNanoSeconds": usage.cpu_nanos});
        if let Some(nano_cores) = nano_cores {
            of["cpu"]["usageNanoCores"] = json!(nano_cores);
        }
        of["memory"] = json!({
            "time": time,
            "usageBytes": usage.memory_bytes,
            "workingSetBytes": usage.working_set_bytes,
            "rssBytes": usage.rss_bytes,
        });
        of
    };
    let pods = sample.pods.iter().map(|of| {
        let containers = of.containers.iter().map(|(name, reading)| {
            let started = of.view.containers.get(name).map(|run| run.started_at.to_string());
            usage(json!({"name": name, "startTime": started}), *reading)
        });
        let pod = &of.view.pod;
        let mut head = json!({
            "podRef": {"name": name(pod), "namespace": namespace(pod), "uid": uid(pod)},
            "startTime": of.view.start_time.map(|time| time.to_string()),
            "containers": containers.collect::<Vec<_>>(),
            "process_stats": {"process_count": of.pod.usage.pids},
        });
        if let Some(volumes) = volumes.of_pod(uid(pod), &time) {
            head["volume"] = volumes;
        }
        usage(head, of.pod)
    });
    let (bytes, inodes) = (sample.disk.bytes, sample.disk.inodes);
    let fs = json!({
        "time": time,
        "capacityBytes": bytes.capacity,
        "availableBytes": bytes.available,
        "inodes": inodes.capacity,
        "inodesFree": inodes.available,
    });
    let mut node = usage(json!({"nodeName": node_name, "fs": fs}), sample.node);
    node["memory"]["availableBytes"] = json!(sample.memory.available);
    json!({"node": node, "pods": pods.collect::<Vec<_>>()})
}
