//! What the controller keeps of each object. Each `parse` gives `None` for one that does not concern it.

mod wire;

use std::collections::BTreeSet;
use std::sync::Arc;

use jiff::Timestamp;
use litek8s_protocol::failover::{CONDITION_REACHABLE, REASON_CUT_OFF};
use litek8s_store::{Object, ObjectKey};
use memchr::memmem;
use serde::Serialize;
use serde::de::{DeserializeOwned, IgnoredAny};

use crate::attach::name::VolumeName;
use wire::items;

pub(crate) const OUT_OF_SERVICE: &str = "node.kubernetes.io/out-of-service";

pub(crate) type Parsed<T> = serde_json::Result<Option<T>>;
/// The namespace and the name of a claim.
pub(crate) type ClaimKey = (Arc<str>, Arc<str>);

/// A pod on a node that has claims, and may still use them.
#[derive(Debug, Clone, PartialEq)]
pub(crate) struct Pod {
    pub(crate) key: ObjectKey,
    pub(crate) uid: String,
    pub(crate) node: Arc<str>,
    pub(crate) created: Option<Timestamp>,
    /// Whether a container has started, which proves that its node has mounted its volumes.
    pub(crate) has_started: bool,
    pub(crate) is_terminating: bool,
    pub(crate) claims: BTreeSet<ClaimKey>,
    /// Those of `claims` that the pod must own.
    pub(crate) ephemeral: BTreeSet<ClaimKey>,
}

impl Pod {
    pub(crate) fn parse(object: &Object) -> Parsed<Self> {
        if !["\"claimName\"", "\"ephemeral\""]
            .iter()
            .any(|it| memmem::find(&object.json, it.as_bytes()).is_some())
        {
            return Ok(None);
        }
        let (spec, status): (wire::PodSpec, wire::PodStatus) = parts(object)?;
        let lists =
            [status.container_statuses, status.init_container_statuses, status.ephemeral_container_statuses];
        let states: Vec<_> =
            lists.into_iter().flat_map(items).map(|it| it.state.unwrap_or_default()).collect();
        let is_running = states.iter().any(|state| state.waiting.is_none() && state.terminated.is_none());
        let has_ended =
            matches!(&*status.phase, "Succeeded" | "Failed") || (object.meta.is_terminating() && !is_running);
        if has_ended || spec.node_name.is_empty() {
            return Ok(None);
        }
        let (mut claims, mut ephemeral) = (BTreeSet::<ClaimKey>::new(), BTreeSet::<ClaimKey>::new());
        for volume in items(spec.volumes) {
            let namespace = object.key.namespace.clone();
            if let Some(source) = volume.persistent_volume_claim {
                claims.insert((namespace, source.claim_name.into()));
            } else if volume.ephemeral.is_some() {
                ephemeral.insert((namespace, format!("{}-{}", object.key.name, volume.name).into()));
            }
        }
        Ok(Some(Self {
            key: object.key.clone(),
            uid: object.meta.uid.clone(),
            node: spec.node_name.into(),
            created: time(object.meta.creation_timestamp.as_deref()),
            has_started: status.phase == "Running" || states.iter().any(|state| state.waiting.is_none()),
            is_terminating: object.meta.is_terminating(),
            claims: &claims | &ephemeral,
            ephemeral,
        }))
    }
}

/// A claim that names its PersistentVolume.
#[derive(Debug, Clone, PartialEq)]
pub(crate) struct Claim {
    pub(crate) uid: String,
    pub(crate) controller_uid: Option<String>,
    pub(crate) persistent_volume: Arc<str>,
}

impl Claim {
    pub(crate) fn parse(object: &Object) -> Parsed<Self> {
        let (spec, _): (wire::ClaimSpec, IgnoredAny) = parts(object)?;
        Ok((!spec.volume_name.is_empty()).then(|| Self {
            uid: object.meta.uid.clone(),
            controller_uid: object.meta.controller().map(|owner| owner.uid.clone()),
            persistent_volume: spec.volume_name.into(),
        }))
    }
}

/// A PersistentVolume of a CSI driver.
#[derive(Debug, Clone, PartialEq)]
pub(crate) struct PersistentVolume {
    pub(crate) name: Arc<str>,
    pub(crate) volume: VolumeName,
    /// Whether an access mode allows several nodes.
    pub(crate) is_shared: bool,
    /// The claim and its UID.
    pub(crate) claim: Option<(ClaimKey, String)>,
}

impl PersistentVolume {
    pub(crate) fn parse(object: &Object) -> Parsed<Self> {
        let (spec, _): (wire::VolumeSpec, IgnoredAny) = parts(object)?;
        Ok(spec.csi.map(|csi| Self {
            name: object.key.name.clone(),
            volume: VolumeName::new(&csi.driver, &csi.volume_handle),
            is_shared: items(spec.access_modes).any(|mode| mode == "ReadWriteMany" || mode == "ReadOnlyMany"),
            claim: spec.claim_ref.map(|claim| ((claim.namespace.into(), claim.name.into()), claim.uid)),
        }))
    }
}

/// A CSIDriver.
#[derive(Debug, Clone, PartialEq)]
pub(crate) struct Driver {
    pub(crate) attach_required: bool,
}

impl Driver {
    pub(crate) fn parse(object: &Object) -> Parsed<Self> {
        let (spec, _): (wire::DriverSpec, IgnoredAny) = parts(object)?;
        Ok(Some(Self { attach_required: spec.attach_required.unwrap_or(true) }))
    }
}

/// A VolumeAttachment.
#[derive(Debug, Clone, PartialEq)]
pub(crate) struct Attachment {
    pub(crate) key: ObjectKey,
    pub(crate) node: Arc<str>,
    pub(crate) persistent_volume: Arc<str>,
    pub(crate) created: Option<Timestamp>,
    pub(crate) deleted: Option<Timestamp>,
    pub(crate) attached: bool,
    /// How and when the attacher last failed at what it is asked for now.
    pub(crate) error: Option<(String, Option<Timestamp>)>,
}

impl Attachment {
    pub(crate) fn parse(object: &Object) -> Parsed<Self> {
        let (spec, status): (wire::AttachmentSpec, wire::AttachmentStatus) = parts(object)?;
        let error = if object.meta.is_terminating() { status.detach_error } else { status.attach_error };
        Ok(Some(Self {
            key: object.key.clone(),
            node: spec.node_name.into(),
            persistent_volume: spec.source.persistent_volume_name.into(),
            created: time(object.meta.creation_timestamp.as_deref()),
            deleted: time(object.meta.deletion_timestamp.as_deref()),
            attached: status.attached,
            error: error.map(|error| (error.message, time(error.time.as_deref()))),
        }))
    }
}

/// An item of a Node's `status.volumesAttached`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
#[serde(rename_all = "camelCase")]
pub struct AttachedVolume {
    pub(crate) name: String,
    pub(crate) device_path: String,
}

/// How far a node's `volumesInUse` can be believed.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Health {
    Ready,
    /// Its whole site is silent, so it probably runs on.
    CutOff,
    NotReady,
    /// It is not ready, and an administrator has declared that it is off.
    OutOfService,
}

/// A Node.
#[derive(Debug, Clone, PartialEq)]
pub(crate) struct Node {
    pub(crate) health: Health,
    pub(crate) attached: BTreeSet<VolumeName>,
    /// What other plugins have in `volumesAttached`.
    pub(crate) attached_by_others: Vec<AttachedVolume>,
    /// The volumes that it has mounted, or waits for.
    pub(crate) in_use: BTreeSet<VolumeName>,
}

impl Node {
    pub(crate) fn parse(object: &Object) -> Parsed<Self> {
        let (spec, status): (wire::NodeSpec, wire::NodeStatus) = parts(object)?;
        let conditions: Vec<_> = items(status.conditions).collect();
        let condition = |wanted: &str| conditions.iter().find(|condition| condition.r#type == wanted);
        let health = if condition("Ready").is_some_and(|it| it.status == "True") {
            Health::Ready
        } else if items(spec.taints).any(|taint| taint.key == OUT_OF_SERVICE) {
            Health::OutOfService
        } else if condition(CONDITION_REACHABLE)
            .is_some_and(|it| it.reason.as_deref() == Some(REASON_CUT_OFF))
        {
            Health::CutOff
        } else {
            Health::NotReady
        };
        let (mut attached, mut attached_by_others) = (BTreeSet::new(), Vec::new());
        for wire::Attached { name, device_path } in items(status.volumes_attached) {
            match VolumeName::parse(&name) {
                Some(volume) => _ = attached.insert(volume),
                None => attached_by_others.push(AttachedVolume { name, device_path }),
            }
        }
        let in_use = items(status.volumes_in_use).filter_map(|name| VolumeName::parse(&name)).collect();
        Ok(Some(Self { health, attached, attached_by_others, in_use }))
    }

    pub(crate) fn volumes(&self) -> impl Iterator<Item = &VolumeName> {
        self.attached.union(&self.in_use)
    }
}

fn parts<Spec, Status>(object: &Object) -> serde_json::Result<(Spec, Status)>
where
    Spec: DeserializeOwned + Default,
    Status: DeserializeOwned + Default,
{
    let parts: wire::Parts<Spec, Status> = serde_json::from_slice(&object.json)?;
    Ok((parts.spec.unwrap_or_default(), parts.status.unwrap_or_default()))
}

fn time(text: Option<&str>) -> Option<Timestamp> {
    text?.parse().ok()
}
