//! Takes a node's pods and VIPs away, lifts fences, and undoes that. Each step can be repeated.

use std::collections::BTreeSet;
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use k8s_openapi::api::core::v1::Pod;
use kube::ResourceExt;
use litek8s_crds::names::{ANNOTATION_DRAIN, LABEL_MANAGED_BY};
use litek8s_doctor::inspect::objects::{is_pod_ready, key};
use litek8s_protocol::fence::{self, ANNOTATION_FENCE};
use serde_json::json;

use super::baseline::Phase;
use super::objects::{Objects, is_terminating, workload};
use super::pods::{Departure, exhausted_budgets};
use super::record::Current;
use crate::api::Api;
use crate::health::{retry, retry_within};
use crate::state;

/// A node ends a pod's lease with its next renewal after it has lifted the fence.
const RENEWAL_TIME: Duration = Duration::from_secs(5);

/// Evicts the pods that can move, one of each workload at a time, and waits for their replacements. The budgets in
/// `ignored` are not waited for.
pub(super) async fn move_pods(
    api: &Api,
    current: &Current,
    ignored: &BTreeSet<String>,
    patience: Duration,
) -> Result<()> {
    let Current { name, baseline, changes, .. } = current;
    if changes.has_cordoned {
        api.patch(&format!("/api/v1/nodes/{name}"), &json!({"spec": {"unschedulable": true}})).await?;
    }
    // By UID, because a replacement can have the same name, and one that names the node comes back to it.
    let objects = Objects::read(api).await?;
    let leaving = Departure::of(&objects, name, changes.has_cordoned).leaving;
    let leaving = BTreeSet::from_iter(leaving.into_iter().map(ResourceExt::uid));
    let mut was_busy = BTreeSet::new();
    retry_within(patience, "its pods to move", async || {
        // This fails if another run has taken over while this one slept.
        api.host.call(&["true"]).await?;
        let objects = Objects::read(api).await?;
        let mut busy = baseline.lacking(&objects, Phase::Draining);
        let mut problems = Vec::new();
        for pod in objects.pods.iter().filter(|pod| leaving.contains(&pod.uid())) {
            // Between the end of a StatefulSet's pod and its replacement, nothing seems to be lacking for a moment.
            let is_next = !busy.contains(&workload(pod)) && !was_busy.contains(&workload(pod));
            let evicted = match !is_terminating(pod) && (is_next || !is_pod_ready(pod)) {
                true => api.evict(&pod.namespace().unwrap_or_default(), &pod.name_any()).await.map(|()| true),
                false => Ok(false),
            };
            busy.extend(matches!(evicted, Ok(true)).then(|| workload(pod)));
            problems.push(match evicted {
                Ok(_) => format!("{} is still there", key(pod)),
                Err(error) => format!("{}: {error:#}", key(pod)),
            });
        }
        problems.extend(busy.union(&was_busy).map(|workload| format!("{workload} lacks a ready pod")));
        was_busy = busy;
        let switching = baseline.unsettled_claims(&objects, Phase::Draining);
        problems.extend(switching.iter().map(|claim| format!("the standby of {claim} is taking over")));
        if problems.is_empty() {
            let exhausted = exhausted_budgets(&objects, name);
            let forbids = |budget| format!("the PodDisruptionBudget {budget} allows no further disruption");
            problems.extend(exhausted.difference(ignored).map(forbids));
        }
        ensure!(problems.is_empty(), "{}", problems.join("; "));
        Ok(())
    })
    .await
}

/// After the pods, because a VIP with `externalTrafficPolicy: Local` can only go where one of them is.
pub(super) async fn move_vips(api: &Api, current: &Current) -> Result<()> {
    let name = &current.name;
    if current.changes.has_drained_vips {
        let drain = json!({"metadata": {"annotations": {ANNOTATION_DRAIN: "true"}}});
        api.patch(&format!("/api/v1/nodes/{name}"), &drain).await?;
    }
    retry("its VIPs to move", async || {
        let all = api
            .get(&format!("/apis/netwrangler.dev/v1/vipaddresses?labelSelector={LABEL_MANAGED_BY}"))
            .await?;
        let held = state::items(&all["items"]).filter(|address| address["spec"]["node"] == name.as_str());
        let held = Vec::from_iter(held.map(|address| state::text(&address["spec"]["virtualCIDR"])));
        ensure!(held.is_empty(), "it still has {}; `litek8s vip explain` shows why", held.join(", "));
        Ok(())
    })
    .await
}

pub(super) async fn lift_fences(api: &Api, uids: &BTreeSet<String>) -> Result<()> {
    if uids.is_empty() {
        return Ok(());
    }
    set_fences(api, uids, false).await?;
    retry("the fences to be lifted", async || {
        let objects = Objects::read(api).await?;
        let fenced =
            Vec::from_iter(with_uid(&objects, uids).filter(|pod| fence::is_acknowledged(pod)).map(key));
        ensure!(fenced.is_empty(), "still fenced: {}", fenced.join(", "));
        Ok(())
    })
    .await?;
    tokio::time::sleep(RENEWAL_TIME).await;
    Ok(())
}

pub(super) async fn undo(api: &Api, Current { name, changes, .. }: &Current) -> Result<()> {
    let path = format!("/api/v1/nodes/{name}");
    let undone = retry("the API", async || {
        if changes.has_cordoned {
            api.patch(&path, &json!({"spec": {"unschedulable": null}})).await?;
        }
        if changes.has_drained_vips {
            api.patch(&path, &json!({"metadata": {"annotations": {ANNOTATION_DRAIN: null}}})).await?;
        }
        set_fences(api, &changes.unfenced, true).await
    });
    undone.await.with_context(|| format!("failed to let {name} take pods and VIPs again"))
}

async fn set_fences(api: &Api, uids: &BTreeSet<String>, is_fenced: bool) -> Result<()> {
    let patch = json!({"metadata": {"annotations": {ANNOTATION_FENCE: is_fenced.to_string()}}});
    let objects = Objects::read(api).await?;
    for pod in with_uid(&objects, uids) {
        let path =
            format!("/api/v1/namespaces/{}/pods/{}", pod.namespace().unwrap_or_default(), pod.name_any());
        api.patch(&path, &patch).await.with_context(|| format!("failed to annotate the pod {}", key(pod)))?;
    }
    Ok(())
}

fn with_uid<'a>(objects: &'a Objects, uids: &'a BTreeSet<String>) -> impl Iterator<Item = &'a Pod> {
    objects.pods.iter().filter(|pod| pod.uid().is_some_and(|uid| uids.contains(&uid)))
}
