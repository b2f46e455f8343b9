//! The pods that have a claim. Only their node knows when they have ended, so nothing here waits.

use anyhow::{Result, bail, ensure};
use k8s_openapi::api::core::v1::{Node, Pod, PodSpec};
use kube::api::{EvictParams, ListParams, PostParams};
use kube::{Api, Client, ResourceExt};
use litek8s_daemon::errln;
use litek8s_podspec::{claim_name, is_terminal, matches_node, untolerated};

use crate::bind::Claim;

/// Fails if a pod is in the way of a move. Changes nothing.
pub(super) async fn check(client: &Client, claim: &Claim, may_evict: bool) -> Result<()> {
    let api = Api::namespaced(client.clone(), &claim.namespace);
    for pod in users(&api, claim).await? {
        ensure!(may_evict, "the pod {} uses {claim}: stop it, or pass --evict", pod.name_any());
        evict_one(&api, &pod, true).await?;
    }
    Ok(())
}

/// Fails if the claim has pods, and none of them could run on `node`. One is enough: the others may be of an older template.
pub(super) async fn check_fit(client: &Client, claim: &Claim, node: &Node) -> Result<()> {
    let pods = with_claim(&Api::namespaced(client.clone(), &claim.namespace), claim, "").await?;
    let obstacles: Option<Vec<String>> = pods.iter().map(|pod| obstacle(pod.spec.as_ref()?, node)).collect();
    match pods.iter().zip(obstacles.unwrap_or_default()).next() {
        Some((pod, obstacle)) => {
            bail!("the pod {} would not be able to run on {}: {obstacle}", pod.name_any(), node.name_any())
        }
        None => Ok(()),
    }
}

/// A node that is cordoned, not ready or under pressure has a taint too.
fn obstacle(pod: &PodSpec, node: &Node) -> Option<String> {
    let taints = node.spec.as_ref().and_then(|spec| spec.taints.as_deref()).unwrap_or_default();
    if let Some(taint) = untolerated(pod, taints, &["NoSchedule", "NoExecute"]).next() {
        let value = taint.value.as_ref().filter(|value| !value.is_empty()).map(|value| format!("={value}"));
        return Some(format!("it does not tolerate the taint {}{}", taint.key, value.unwrap_or_default()));
    }
    (!matches_node(pod, node)).then(|| "change its nodeSelector or node affinity first".to_owned())
}

/// Fails if a pod has come to a node since the move began. It waits for the move, which must not wait for it.
pub(super) async fn check_ending(client: &Client, claim: &Claim) -> Result<()> {
    match users(&Api::namespaced(client.clone(), &claim.namespace), claim).await?.first() {
        Some(pod) => bail!(
            "the pod {} uses {claim}: stop it, and remove any nodeName from its template",
            pod.name_any()
        ),
        None => Ok(()),
    }
}

pub(super) async fn evict(client: &Client, claim: &Claim) -> Result<()> {
    let api = Api::namespaced(client.clone(), &claim.namespace);
    for pod in users(&api, claim).await? {
        evict_one(&api, &pod, false).await?;
        errln!("evicted the pod {}", pod.name_any());
    }
    Ok(())
}

async fn evict_one(api: &Api<Pod>, pod: &Pod, dry_run: bool) -> Result<()> {
    let name = pod.name_any();
    ensure!(
        pod.owner_references().iter().any(|owner| owner.controller == Some(true)),
        "no controller would replace the pod {name}: delete it yourself"
    );
    let parameters = EvictParams {
        post_options: PostParams { dry_run, ..PostParams::default() },
        ..EvictParams::default()
    };
    match api.evict(&name, &parameters).await {
        Err(kube::Error::Api(status)) if status.code == 404 => Ok(()),
        Err(kube::Error::Api(status)) => bail!("failed to evict the pod {name}: {}", status.message),
        result => Ok(result.map(drop)?),
    }
}

/// Those on a node that are not ending.
async fn users(api: &Api<Pod>, claim: &Claim) -> Result<Vec<Pod>> {
    with_claim(api, claim, "spec.nodeName!=").await
}

pub(super) async fn with_claim(api: &Api<Pod>, claim: &Claim, fields: &str) -> Result<Vec<Pod>> {
    let mut pods = api.list(&ListParams::default().fields(fields)).await?.items;
    pods.retain(|pod| {
        let mut volumes = pod.spec.iter().flat_map(|spec| spec.volumes.iter().flatten());
        !is_terminal(pod)
            && pod.metadata.deletion_timestamp.is_none()
            && volumes.any(|volume| claim_name(&pod.name_any(), volume).as_ref() == Some(&claim.name))
    });
    Ok(pods)
}
