//! The volumes that are not of `local-path`, and the claims that have none.

use anyhow::{Context, Result, ensure};
use futures::future::join_all;
use k8s_openapi::api::core::v1::{Node, PersistentVolume, PersistentVolumeClaim};
use kube::{Client, ResourceExt};
use litek8s_client::{Selector, list};
use litek8s_protocol::local_path;
use serde::{Deserialize, Serialize};

use crate::{agent, inventory};

#[derive(Debug, Default, Serialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct Other {
    pub(crate) name: Option<String>,
    pub(crate) claim: Option<String>,
    pub(crate) phase: Option<String>,
    /// `csi:DRIVER`, `nfs:SERVER:PATH`, or a path.
    pub(crate) source: Option<String>,
    /// Those that report it as mounted.
    pub(crate) nodes: Vec<String>,
    pub(crate) used_bytes: Option<u64>,
    pub(crate) capacity_bytes: Option<u64>,
    pub(crate) available_bytes: Option<u64>,
}

/// What is needed of a kubelet's `stats/summary`.
#[derive(Deserialize)]
struct Summary {
    pods: Vec<PodStats>,
}

#[derive(Deserialize)]
struct PodStats {
    #[serde(default)]
    volume: Vec<VolumeStats>,
}

#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct VolumeStats {
    pvc_ref: Option<ClaimReference>,
    used_bytes: Option<u64>,
    available_bytes: Option<u64>,
}

#[derive(Deserialize)]
struct ClaimReference {
    namespace: String,
    name: String,
}

pub(crate) async fn read(client: &Client) -> Result<Vec<Other>> {
    let claims =
        list::<PersistentVolumeClaim>(client, Selector::all()).await.context("failed to list the PVCs")?;
    let volumes =
        list::<PersistentVolume>(client, Selector::all()).await.context("failed to list the volumes")?;
    let volumes = volumes.iter().filter(|volume| !volume.annotations().contains_key(local_path::NODE));
    let mut all: Vec<Other> = volumes.map(Other::of_volume).collect();
    if all.iter().any(Other::is_bound) {
        measure(client, &mut all).await?;
    }
    all.extend(claims.iter().map(Other::of_claim).filter(|claim| !claim.is_bound()));
    all.sort_by(|a, b| (&a.claim, &a.name).cmp(&(&b.claim, &b.name)));
    Ok(all)
}

/// The claims of the client's namespace, for a user who may see no more.
pub(crate) async fn read_claims(client: &Client) -> Result<Vec<Other>> {
    let namespace = client.default_namespace();
    ensure!(litek8s_command::is_name(namespace), "{namespace:?} is not the name of a namespace");
    let claims = list(client, Selector::namespace(namespace)).await.context("failed to list the PVCs")?;
    let row = |claim: &PersistentVolumeClaim| Other {
        name: claim.spec.as_ref().and_then(|spec| spec.volume_name.clone()),
        ..Other::of_claim(claim)
    };
    Ok(claims.iter().map(row).collect())
}

/// A node that does not answer leaves its volumes without figures.
async fn measure(client: &Client, all: &mut [Other]) -> Result<()> {
    let nodes: Vec<String> =
        list::<Node>(client, Selector::all()).await?.iter().map(Node::name_any).collect();
    let summaries =
        join_all(nodes.iter().map(|node| agent::get::<Summary>(client, node, "stats/summary"))).await;
    for (node, summary) in nodes.iter().zip(summaries) {
        for stats in summary.into_iter().flat_map(|it| it.pods).flat_map(|pod| pod.volume) {
            let claim = stats.pvc_ref.map(|it| format!("{}/{}", it.namespace, it.name));
            if let Some(volume) =
                all.iter_mut().find(|it| it.is_bound() && it.claim == claim && !it.nodes.contains(node))
            {
                volume.nodes.push(node.clone());
                (volume.used_bytes, volume.available_bytes) = (stats.used_bytes, stats.available_bytes);
            }
        }
    }
    Ok(())
}

impl Other {
    fn of_volume(volume: &PersistentVolume) -> Self {
        let spec = volume.spec.clone().unwrap_or_default();
        let sources = [
            spec.csi.map(|csi| format!("csi:{}", csi.driver)),
            spec.nfs.map(|nfs| format!("nfs:{}:{}", nfs.server, nfs.path)),
            spec.local.map(|local| local.path),
            spec.host_path.map(|host| host.path),
        ];
        Self {
            name: volume.metadata.name.clone(),
            claim: inventory::claim_of(volume),
            phase: volume.status.as_ref().and_then(|status| status.phase.clone()),
            capacity_bytes: inventory::capacity_of(volume),
            source: sources.into_iter().flatten().next(),
            ..Self::default()
        }
    }

    fn of_claim(claim: &PersistentVolumeClaim) -> Self {
        Self {
            claim: claim.namespace().map(|namespace| format!("{namespace}/{}", claim.name_any())),
            phase: claim.status.as_ref().and_then(|status| status.phase.clone()),
            ..Self::default()
        }
    }

    fn is_bound(&self) -> bool {
        self.phase.as_deref() == Some("Bound")
    }
}
