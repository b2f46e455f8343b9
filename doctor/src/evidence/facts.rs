//! Asks the nodes what they have observed about the pods that have a problem.

use std::collections::BTreeMap;

use crate::inspect::objects::{container_statuses, containers, controller, is_pod_ready, title};
use crate::inspect::request;
use futures::future::BoxFuture;
use jiff::Timestamp;
use k8s_openapi::api::core::v1::Pod;
use kube::{Client, ResourceExt};
use litek8s_crds::{Probe, ProbeKind};
use litek8s_podspec::facts::{PARAMETER, PodFacts};
use litek8s_policy_compiler::pod_addresses;

use super::{TIMEOUT, collect};
use crate::Snapshot;
use crate::inspections::Inspections;
use crate::runtime::pods::GRACE;
use crate::servers::is_litek8s;

const MAX_PODS: usize = 50;

/// Asks about the pods that have started and are not ready, and those at which one of the `probes` has failed. In
/// `namespace` it also asks about the pods whose configuration may be outdated.
pub(crate) async fn read(
    client: &Client,
    cluster: &Snapshot,
    namespace: Option<&str>,
    probes: &[&Probe],
) -> Inspections {
    let closed = probes.iter().filter(|probe| probe.kind == ProbeKind::TargetPort && probe.failure.is_some());
    let closed = Vec::from_iter(closed.map(|probe| probe.target.ip()));
    let (mut replicas, mut wanted) = (BTreeMap::<String, usize>::new(), Vec::new());
    for pod in cluster.active_pods().filter(|pod| pod.metadata.deletion_timestamp.is_none()) {
        let is_near = namespace.is_some() && pod.metadata.namespace.as_deref() == namespace;
        let has_problem =
            is_failing(pod, cluster.now) || pod_addresses(pod).iter().any(|address| closed.contains(address));
        if has_problem || is_near && keeps_configuration(pod) {
            let owner = controller(&pod.metadata).map_or_else(|| title(pod), |owner| owner.uid.clone());
            let replica = replicas.entry(owner).and_modify(|count| *count += 1).or_default();
            wanted.push(((!is_near, *replica, !has_problem), pod));
        }
    }
    // One pod of each workload comes before a second one of any.
    wanted.sort_by_key(|(rank, _)| *rank);
    let (mut answers, mut requests) = (BTreeMap::new(), Vec::<BoxFuture<'_, _>>::new());
    for (_, pod) in wanted {
        let why = if !runs_on_litek8s(cluster, pod) {
            "only litek8s nodes report what they observe".to_owned()
        } else if requests.len() == MAX_PODS {
            format!("the nodes are asked about at most {MAX_PODS} pods")
        } else {
            requests.push(Box::pin(async move { (title(pod), ask(client, pod).await) }));
            format!("the node did not answer within {} s", TIMEOUT.as_secs())
        };
        answers.insert(title(pod), Err(why));
    }
    answers.extend(collect(requests, TIMEOUT).await);
    Inspections::new(answers)
}

/// A pod in a crash loop may be ready for a moment.
fn is_failing(pod: &Pod, now: Timestamp) -> bool {
    container_statuses(pod).any(|container| {
        let ended =
            container.last_state.as_ref().and_then(|state| state.terminated.as_ref()?.finished_at.as_ref());
        let has_run = container.container_id.is_some() || ended.is_some();
        has_run && !is_pod_ready(pod) || ended.is_some_and(|time| now.duration_since(time.0) < GRACE)
    })
}

/// Whether it reads a ConfigMap or a Secret only once.
fn keeps_configuration(pod: &Pod) -> bool {
    containers(pod).any(|container| {
        let mut sources = container.env.iter().flatten().filter_map(|one| one.value_from.as_ref());
        container.env_from.iter().flatten().next().is_some()
            || sources.any(|source| source.config_map_key_ref.is_some() || source.secret_key_ref.is_some())
            || container.volume_mounts.iter().flatten().any(|mount| mount.sub_path.is_some())
    })
}

fn runs_on_litek8s(cluster: &Snapshot, pod: &Pod) -> bool {
    let node = pod.spec.as_ref().and_then(|spec| cluster.nodes.named("", spec.node_name.as_deref()?));
    // Somebody who may not list the nodes can still ask.
    node.and_then(|node| node.status.as_ref()?.node_info.as_ref())
        .is_none_or(|info| is_litek8s(&info.kubelet_version))
}

async fn ask(client: &Client, pod: &Pod) -> Result<PodFacts, String> {
    const TOO_OLD: &str = "the server or the node cannot report what the node observes";
    let (namespace, name) = (pod.namespace().unwrap_or_default(), pod.name_any());
    // A server that does not know the parameter sends the log, whose text the pod chooses. So no line of it is asked for.
    let path = format!("/api/v1/namespaces/{namespace}/pods/{name}/log?{PARAMETER}=true&tailLines=0");
    match request::text(client, &path).await {
        Ok(text) => serde_json::from_str(&text).map_err(|_| TOO_OLD.to_owned()),
        Err(failure) if failure.is_forbidden() => {
            Err("you are not allowed to read the pod's logs".to_owned())
        }
        Err(failure) if matches!(failure.code, Some(400 | 404)) => Err(TOO_OLD.to_owned()),
        Err(failure) => Err(failure.to_string()),
    }
}
