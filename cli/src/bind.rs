//! Names claims, and reserves a directory for a claim's name, for `litek8s restore claim` and `litek8s volume import`.
//!
//! It creates no claim. Most of a claim's fields are immutable, so one made here would conflict with the application's
//! manifest or chart.

use std::path::Path;
use std::time::Duration;

use anyhow::{Context, Result, bail, ensure};
use k8s_openapi::api::core::v1::{Namespace, Node, PersistentVolume, PersistentVolumeClaim};
use kube::api::{Patch, PatchParams, PostParams};
use kube::{Api, Client, ResourceExt};
use litek8s_client::local_volumes::UNMEASURED_PATH;
use litek8s_command::is_name;
use litek8s_daemon::outln;
use litek8s_protocol::local_path;
use litek8s_protocol::local_path::inventory::GENERATION;
use serde_json::{Value, json};

use crate::generations::Generations;
use crate::inventory::{self, Data, Volume};

/// How often, and how far apart, a node is asked whether it has taken a directory out of the trash.
const ATTEMPTS: u32 = 150;
const POLL_INTERVAL: Duration = Duration::from_millis(200);

#[derive(Debug, Clone)]
pub(crate) struct Claim {
    pub(crate) namespace: String,
    pub(crate) name: String,
}

impl std::fmt::Display for Claim {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "{}/{}", self.namespace, self.name)
    }
}

impl Claim {
    pub(crate) fn parse(text: &str) -> Result<Self, String> {
        match text.split_once('/') {
            Some((namespace, name)) if is_name(namespace) && is_name(name) => {
                Ok(Self { namespace: namespace.to_owned(), name: name.to_owned() })
            }
            None if is_name(text) => Ok(Self { namespace: String::new(), name: text.to_owned() }),
            Some(_) | None => Err("expected NAME, pvc/NAME or NAMESPACE/NAME, as in default/data".to_owned()),
        }
    }

    /// Gives `NAME` and `pvc/NAME` the client's namespace, unless there is a namespace `pvc`.
    pub(crate) async fn resolve(&self, client: &Client) -> Result<Self> {
        let is_kind =
            matches!(litek8s_command::split_kind(&self.to_string()), Some(("PersistentVolumeClaim", _)))
                && Api::<Namespace>::all(client.clone()).get_opt(&self.namespace).await?.is_none();
        let namespace = if is_kind || self.namespace.is_empty() {
            client.default_namespace()
        } else {
            self.namespace.as_str()
        };
        ensure!(is_name(namespace), "there is no namespace {namespace:?}: see `kubectl get namespaces`");
        Ok(Self { namespace: namespace.to_owned(), name: self.name.clone() })
    }

    /// Fails unless this resolved claim exists.
    pub(crate) async fn require(&self, client: &Client) -> Result<()> {
        let claims = Api::<PersistentVolumeClaim>::namespaced(client.clone(), &self.namespace);
        let exists = claims.get_metadata_opt(&self.name).await?.is_some();
        ensure!(exists, "there is no PVC {self}: see `litek8s volume list`");
        Ok(())
    }

    /// Fails if the claim has, or is going to get, another volume than `own`, which is at `path`.
    pub(crate) async fn check_free(
        &self,
        client: &Client,
        all: &[Volume],
        own: Option<&String>,
        (node, path): (&str, &Path),
    ) -> Result<()> {
        let key = self.to_string();
        let claims = Api::<PersistentVolumeClaim>::namespaced(client.clone(), &self.namespace);
        let bound = claims.get_opt(&self.name).await?.and_then(|claim| claim.spec?.volume_name);
        if let Some(other) = bound.filter(|other| !other.is_empty() && Some(other) != own) {
            bail!(
                "the PVC {key} is already bound to the volume {other}. Pass another --claim, or keep \
                 both volumes and switch with `litek8s volume rebind {key} --node {node} --directory \
                 {} --evict`",
                path.display()
            );
        }
        let mut reserved =
            all.iter().filter(|volume| matches!(volume.phase.as_deref(), Some("Pending" | "Available")));
        if let Some(other) =
            reserved.find(|other| other.claim.as_ref() == Some(&key) && Some(&other.name) != own)
        {
            bail!(
                "the volume {0} is reserved for {key}: first run `kubectl delete pv {0}`, which \
                 keeps its data",
                other.name
            );
        }
        Ok(())
    }

    fn reference(&self) -> Value {
        json!({"namespace": self.namespace, "name": self.name, "uid": null, "resourceVersion": null})
    }

    pub(crate) fn announce(&self, volume: &str) {
        outln!(
            "{volume} is reserved for the PVC {}/{}; apply that PVC if it does not exist",
            self.namespace,
            self.name
        );
    }
}

/// Fails unless a volume can stay at this path.
pub(crate) fn check_path(directory: &Path) -> Result<()> {
    ensure!(
        directory.to_str().is_some_and(local_path::is_absolute) && directory.parent().is_some(),
        "{directory:?} must be an absolute path below /, without `..`"
    );
    ensure!(
        !directory.iter().any(|part| part == ".trash"),
        "this directory is in the trash, which is emptied automatically: use `litek8s restore claim`"
    );
    Ok(())
}

pub(crate) async fn node(client: &Client, name: &str) -> Result<Node> {
    let found = if is_name(name) { Api::<Node>::all(client.clone()).get_opt(name).await? } else { None };
    found.with_context(|| format!("there is no node {name:?}: see `kubectl get nodes`"))
}

/// Creates a volume that outlasts its claim, and returns its name. The server gives it the size that the claim asks for.
pub(crate) async fn create(
    client: &Client,
    mut metadata: Value,
    node: &str,
    path: &Path,
    claim: &Claim,
) -> Result<String> {
    let found = self::node(client, node).await?;
    metadata["annotations"][local_path::NODE] = json!(node);
    metadata["finalizers"] = json!([local_path::FINALIZER]);
    let volume: PersistentVolume = serde_json::from_value(json!({
        "metadata": metadata,
        "spec": {
            "storageClassName": local_path::CLASS, "persistentVolumeReclaimPolicy": "Retain",
            "accessModes": ["ReadWriteOnce"], "capacity": {"storage": "1Pi"}, "claimRef": claim.reference(),
            "local": {"path": path.to_str().context("the path is not UTF-8")?},
            "nodeAffinity": {"required": local_path::node_selector(&found)},
        },
    }))?;
    let created = Api::all(client.clone()).create(&PostParams::default(), &volume).await;
    Ok(created.context("failed to create the volume")?.name_any())
}

/// Reserves a released volume for a claim, or makes a directory the volume that it was, out of the trash if need be.
pub(crate) async fn reserve(client: &Client, volume: &Volume, claim: &Claim) -> Result<()> {
    if volume.phase.is_some() {
        reserve_again(client, &volume.name, claim).await?;
    } else {
        let generation = Generations::read(client).await?.next(&volume.name, 0).to_string();
        let metadata = json!({"name": volume.name, "annotations": {GENERATION: generation}});
        create(client, metadata, &volume.node, &volume.path, claim).await?;
    }
    if volume.data == Data::Trash {
        wait_until_restored(client, volume).await?;
    }
    claim.announce(&volume.name);
    Ok(())
}

async fn reserve_again(client: &Client, name: &str, claim: &Claim) -> Result<()> {
    let volumes = Api::<PersistentVolume>::all(client.clone());
    let volume = volumes.get(name).await?;
    let (spec, phase) = (volume.spec.unwrap_or_default(), volume.status.and_then(|status| status.phase));
    let is_reclaimed = phase.as_deref() == Some("Released")
        && spec.persistent_volume_reclaim_policy.as_deref() == Some("Delete");
    ensure!(
        !is_reclaimed && volume.metadata.deletion_timestamp.is_none(),
        "{name} is being deleted: run this again when `kubectl get pv` no longer lists it"
    );
    if phase.as_deref() == Some("Bound") {
        let bound = spec.claim_ref.and_then(|bound| bound.namespace.zip(bound.name));
        ensure!(
            bound == Some((claim.namespace.clone(), claim.name.clone())),
            "{name} is bound to another PVC"
        );
        return Ok(());
    }
    let patch = json!({"metadata": {"resourceVersion": volume.metadata.resource_version}, "spec": {"claimRef": claim.reference()}});
    let patched = volumes.patch(name, &PatchParams::default(), &Patch::Merge(patch)).await;
    patched.map(drop).context("failed to reserve the volume")
}

/// The server asks the node for that once the volume exists.
async fn wait_until_restored(client: &Client, Volume { node, path, .. }: &Volume) -> Result<()> {
    for _ in 0..ATTEMPTS {
        let directories = inventory::directories(client, node, UNMEASURED_PATH).await?;
        if directories.iter().any(|directory| directory.location.as_ref() == Some(path)) {
            return Ok(());
        }
        tokio::time::sleep(POLL_INTERVAL).await;
    }
    bail!(
        "timed out waiting for node {node} to restore the deleted volume's directory {path:?} \
         from its trash. To find out why, start a pod that uses the PVC, and look for mount \
         errors with `kubectl describe pod`"
    )
}
