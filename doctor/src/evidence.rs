//! What a diagnosis reads beside the snapshot: objects of all other kinds, the pods' ConfigMaps, recent drops, logs,
//! and role bindings. Each part has a limit in number and time. It reads no Secret.
//!
//! # Reasons: doctor: not checked
//!
//! - `EvidenceIncomplete`: Some ConfigMaps, RoleBindings or metrics were not read, because a request failed or a limit
//!   was reached.

pub(crate) mod bindings;
pub(crate) mod errors;
pub(crate) mod facts;
mod kinds;
pub(crate) mod logs;
pub(crate) mod networks;

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use crate::inspect::objects::containers;
use crate::inspect::request::{self, Failure};
use futures::StreamExt;
use futures::future::BoxFuture;
use k8s_openapi::api::core::v1::{Container, Pod};
use kube::{Client, ResourceExt};
use serde_json::Value;

use crate::servers::Servers;
use crate::{Area, Finding, Severity, Snapshot};
pub(crate) use kinds::{Kinds, Object, Progress};

const CONCURRENCY: usize = 16;
/// The time for all ConfigMaps, for the drops, and for all logs.
const TIMEOUT: Duration = Duration::from_secs(3);
const MAX_CONFIG_MAPS: usize = 100;
/// A longer value of a ConfigMap is left out.
const MAX_VALUE_BYTES: usize = 64 << 10;
/// `increase(litek8s_policy_dropped_packets_total[1m]) > 0`
const DROPS_PATH: &str =
    "/prometheus/api/v1/query?query=increase%28litek8s_policy_dropped_packets_total%5B1m%5D%29%3E0";

/// The values of each ConfigMap, by its namespace and name.
pub(crate) type ConfigMaps = BTreeMap<(String, String), BTreeMap<String, String>>;

/// The parts that do not depend on what the checks find.
pub(crate) struct Evidence {
    pub(crate) servers: Servers,
    pub(crate) kinds: Kinds,
    pub(crate) config_maps: ConfigMaps,
}

/// A policy has dropped packets of a pod within the last minute.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Dropped {
    /// The titles of the two.
    pub(crate) pod: String,
    pub(crate) policy: String,
    pub(crate) is_egress: bool,
}

/// The finding that `what` was not read, or not all of it.
pub(crate) fn gap(failure: &Failure, area: Area, what: &str) -> Finding {
    match failure.is_forbidden() {
        true => failure.unchecked(area, what),
        false => Finding::new(Severity::Unchecked, area, what, "EvidenceIncomplete", &failure.message),
    }
}

fn late(timeout: Duration) -> Failure {
    Failure::new(None, format!("no answer within {} s", timeout.as_secs()))
}

/// A request with the time for evidence.
async fn json(client: &Client, path: &str) -> Result<Value, Failure> {
    tokio::time::timeout(TIMEOUT, request::json(client, path)).await.map_err(|_| late(TIMEOUT))?
}

/// The results that come within `timeout`, in any order.
async fn collect<T>(requests: Vec<BoxFuture<'_, T>>, timeout: Duration) -> Vec<T> {
    let deadline = tokio::time::Instant::now() + timeout;
    let (mut results, mut pending) = (Vec::new(), futures::stream::FuturesUnordered::new());
    let mut requests = requests.into_iter();
    pending.extend(requests.by_ref().take(CONCURRENCY));
    while let Ok(Some(result)) = tokio::time::timeout_at(deadline, pending.next()).await {
        results.push(result);
        pending.extend(requests.next());
    }
    results
}

/// The ConfigMaps from which a pod takes all values, as variables or files.
pub(crate) fn whole_config_maps(pod: &Pod) -> impl Iterator<Item = &String> {
    let sources = containers(pod).flat_map(|container| container.env_from.iter().flatten());
    let volumes = pod.spec.iter().flat_map(|spec| spec.volumes.iter().flatten());
    let as_variables = sources.filter_map(|source| Some(&source.config_map_ref.as_ref()?.name));
    as_variables.chain(volumes.filter_map(|volume| Some(&volume.config_map.as_ref()?.name)))
}

fn keyed_config_maps(container: &Container) -> impl Iterator<Item = &String> {
    let variables = container.env.iter().flatten();
    variables.filter_map(|one| Some(&one.value_from.as_ref()?.config_map_key_ref.as_ref()?.name))
}

/// Those that pods use, first in `namespace`, and a finding if any there, or without a namespace any at all, is unread.
pub(crate) async fn config_maps(
    client: &Client,
    cluster: &Snapshot,
    namespace: Option<&str>,
) -> (ConfigMaps, Option<Finding>) {
    let mut wanted = BTreeSet::new();
    for pod in cluster.pods.iter() {
        let home = pod.namespace().unwrap_or_default();
        for name in whole_config_maps(pod).chain(containers(pod).flat_map(keyed_config_maps)) {
            // A pod may name any text, which must not become part of a path.
            if litek8s_command::is_name(name) {
                wanted.insert((namespace != Some(home.as_str()), home.clone(), name.clone()));
            }
        }
    }
    let counts = |home: &str| namespace.is_none_or(|own| own == home);
    let count = wanted.iter().filter(|(_, home, _)| counts(home)).count();
    let mut requests: Vec<BoxFuture<'_, _>> = Vec::new();
    for (_, home, name) in wanted.into_iter().take(MAX_CONFIG_MAPS) {
        requests.push(Box::pin(async move {
            let path = format!("/api/v1/namespaces/{home}/configmaps/{name}");
            ((home, name), request::json::<Value>(client, &path).await.map(|object| values(&object)))
        }));
    }
    let (mut read, mut failed) = (ConfigMaps::new(), None);
    for (key, answer) in collect(requests, TIMEOUT).await {
        match answer {
            Err(failure) if failure.code != Some(404) => {
                failed = failed.or(counts(&key.0).then_some(failure))
            }
            answer => read.extend([(key, answer.unwrap_or_default())]),
        }
    }
    let unread = count - read.keys().filter(|(home, _)| counts(home)).count();
    let failure = failed.unwrap_or_else(|| match count > MAX_CONFIG_MAPS {
        true => Failure::new(
            None,
            format!("at most {MAX_CONFIG_MAPS} are read; check one namespace with -n NAME"),
        ),
        false => late(TIMEOUT),
    });
    let what = format!("the Services that are named in {unread} of {count} ConfigMaps");
    (read, (unread > 0).then(|| gap(&failure, Area::Services, &what)))
}

fn values(config_map: &Value) -> BTreeMap<String, String> {
    let all = config_map["data"].as_object().into_iter().flatten();
    let texts = all.filter_map(|(key, value)| Some((key, value.as_str()?)));
    let short = texts.filter(|(_, text)| text.len() <= MAX_VALUE_BYTES);
    short.map(|(key, text)| (key.clone(), text.to_owned())).collect()
}

/// None on a cluster without the query API.
pub(crate) async fn drops(client: &Client, cluster: &Snapshot) -> Result<BTreeSet<Dropped>, Failure> {
    if cluster.policies.is_empty() && cluster.cluster_policies.is_empty() {
        return Ok(BTreeSet::new());
    }
    let answer = match json(client, DROPS_PATH).await {
        Err(failure) if failure.code == Some(404) => Value::Null,
        answer => answer?,
    };
    let series = answer["data"]["result"].as_array().into_iter().flatten();
    Ok(series.filter_map(|one| dropped(cluster, &one["metric"])).collect())
}

/// The samples outlast the pod and the policy.
fn dropped(cluster: &Snapshot, labels: &Value) -> Option<Dropped> {
    let (namespace, pod) = (labels["namespace"].as_str()?, labels["pod"].as_str()?);
    cluster.pods.named(namespace, pod)?;
    let policy = labels["policy"].as_str()?;
    let kind = match policy.split_once('/') {
        Some((namespace, name)) => cluster.policies.named(namespace, name).map(|_| "NetworkPolicy"),
        None => cluster.cluster_policies.named("", policy).map(|_| "ClusterNetworkPolicy"),
    };
    Some(Dropped {
        pod: format!("Pod {namespace}/{pod}"),
        policy: format!("{} {policy}", kind?),
        is_egress: labels["direction"] == "egress",
    })
}
