//! `/metrics/resource`, which metrics-server and the servers read, and the node's present state in `/metrics`.
//!
//! # Metrics: The kubelet port
//!
//! - `kubelet_node_name`, `kubelet_running_pods`, `kubelet_running_containers`: The node's name, pods and containers.
//! - `node_cpu_usage_seconds_total`, `node_memory_working_set_bytes`, `pod_cpu_usage_seconds_total`,
//!   `pod_memory_working_set_bytes`: The usage of the node and its pods, at `/metrics/resource`.
//! - `kube_pod_container_status_restarts_total`, `node_filesystem_size_bytes`, `node_filesystem_avail_bytes`: Restarts
//!   of containers, and the node's disk, for `litek8s query`.

use std::collections::BTreeMap;

use super::{Reading, Sample, Scope};
use crate::exposition::{Exposition, Labels, Seconds};
use crate::host::Host;
use crate::pod::{name, namespace};
use crate::table::PodView;

pub(super) fn pod_labels(view: &PodView) -> Labels {
    Labels::of(&[("namespace", namespace(&view.pod)), ("pod", name(&view.pod))])
}

pub(super) fn container_labels(view: &PodView, container: &str) -> Labels {
    Labels::of(&[("container", container), ("namespace", namespace(&view.pod)), ("pod", name(&view.pod))])
}

/// With [`Scope::Traffic`] it also has what `litek8s query` keeps of traffic, the node's disk and restarts.
pub(crate) fn resource(sample: &Sample) -> String {
    let node = [(Labels::default(), &sample.node)];
    let (mut pods, mut containers) = (Vec::new(), Vec::new());
    let (mut starts, mut restarts) = (BTreeMap::new(), BTreeMap::new());
    for of in &sample.pods {
        pods.push((pod_labels(&of.view), &of.pod));
        for (container, run) in &of.view.containers {
            let labels = container_labels(&of.view, container);
            if let Some(reading) = of.containers.get(container) {
                starts.insert(labels.clone(), run.started_at.as_second());
                containers.push((labels.clone(), reading));
            }
            restarts.insert(labels, run.restart_count);
        }
    }
    let mut out = Exposition::at(sample.time);
    for (prefix, series) in [("node", &node[..]), ("pod", &pods), ("container", &containers)] {
        let cpu = series.iter().map(|(labels, of)| (labels, Seconds(of.usage.cpu_nanos)));
        out.family(&format!("{prefix}_cpu_usage_seconds_total"), cpu);
        let memory = series.iter().map(|(labels, of)| (labels, of.usage.working_set_bytes));
        out.family(&format!("{prefix}_memory_working_set_bytes"), memory);
    }
    out.family("container_start_time_seconds", &starts);
    if sample.scope == Scope::Traffic {
        out.family("kube_pod_container_status_restarts_total", &restarts);
        traffic(&mut out, "container", "interface", &pods);
        traffic(&mut out, "node", "device", &node);
        out.single("node_filesystem_size_bytes", &[], sample.disk.bytes.capacity);
        out.single("node_filesystem_avail_bytes", &[], sample.disk.bytes.available);
    }
    out.finish()
}

fn traffic(out: &mut Exposition, prefix: &str, label: &str, owners: &[(Labels, &Reading)]) {
    let mut all = Vec::new();
    for (labels, reading) in owners {
        // A kernel with tunnel modules gives every namespace several unused interfaces.
        let used =
            reading.interfaces.iter().filter(|one| one.received.bytes > 0 || one.transmitted.bytes > 0);
        all.extend(used.map(|one| (labels.and(&[(label, &one.name)]), one)));
    }
    let received = all.iter().map(|(labels, one)| (labels, one.received.bytes));
    out.family(&format!("{prefix}_network_receive_bytes_total"), received);
    let transmitted = all.iter().map(|(labels, one)| (labels, one.transmitted.bytes));
    out.family(&format!("{prefix}_network_transmit_bytes_total"), transmitted);
}

/// The kubelet's own series.
pub(crate) fn kubelet(host: &Host, out: &mut Exposition) {
    out.single("kubelet_node_name", &[("node", host.client.node_name())], 1);
    out.single("kubernetes_build_info", &[("git_version", litek8s_client::KUBELET_VERSION)], 1);
    let views = host.table.all();
    out.single("kubelet_running_pods", &[], views.iter().filter(|view| view.sandbox.is_some()).count());
    let states = [("running", true), ("exited", false)].map(|(state, running)| {
        let runs = views.iter().flat_map(|view| view.containers.values());
        (Labels::of(&[("container_state", state)]), runs.filter(|run| run.running == running).count())
    });
    out.family("kubelet_running_containers", &BTreeMap::from(states));
    host.metrics.write(out);
}
