//! Reads the BackupConfig, the claims and the nodes from the store.

use std::collections::{BTreeMap, BTreeSet};

use jiff::Timestamp;
use litek8s_crds::backup::{self, BackupConfig, NotCovered, Place};
use litek8s_protocol::backup::{Exclusions, Failure, timeline};
use litek8s_protocol::local_path::inventory::{Generation, Inventory};
use litek8s_protocol::local_path::{CREATED, transfer};
use litek8s_store::{GroupResource, Object, ObjectKey, View};
use serde::Deserialize;
use serde_json::Value;

use crate::backups::cause::Cause;

const CONTROL_PLANE: &str = "node-role.kubernetes.io/control-plane";

/// What one decision reads, for all repositories.
pub(crate) struct Facts<'a> {
    pub(crate) view: &'a View,
    pub(crate) config: BackupConfig,
    pub(crate) cluster: String,
    pub(crate) timeline: u64,
    pub(crate) unconfirmed_restore: Option<Cause>,
    pub(crate) claims: BTreeMap<String, Claim>,
    pub(crate) not_covered: BTreeMap<String, NotCovered>,
    pub(crate) nodes: BTreeMap<String, Node>,
    /// In whole seconds, as the status stores it.
    pub(crate) now: Timestamp,
}

impl<'a> Facts<'a> {
    /// `None` without a BackupConfig.
    pub(crate) fn read(view: &'a View, now: Timestamp) -> Option<Self> {
        let config = read_config(view)?;
        let (claims, not_covered) = claims(view);
        Some(Self {
            view,
            cluster: cluster_id(view)?,
            timeline: timeline(view),
            unconfirmed_restore: unconfirmed_restore(view, &config),
            config,
            claims,
            not_covered,
            nodes: nodes(view),
            now: Timestamp::from_second(now.as_second()).ok()?,
        })
    }

    /// How many claims have a type of volume that cannot be backed up.
    pub(crate) fn unsupported(&self) -> usize {
        self.not_covered.values().filter(|it| it.is_at_risk()).count()
    }
}

pub(crate) fn secret<'v>(view: &'v View, place: &Place) -> Option<&'v Object> {
    view.get(&core_key("secrets", backup::SECRET_NAMESPACE, &place.secret_name)).map(|it| &**it)
}

/// The key of the one BackupConfig.
pub fn config_key() -> ObjectKey {
    ObjectKey::new(GroupResource::new("litek8s.dev", "backupconfigs"), "", backup::NAME)
}

/// The BackupConfig, unless it is being deleted. A status that cannot be read counts as none.
pub fn read_config(view: &View) -> Option<BackupConfig> {
    let mut object = json(view.get(&config_key()).filter(|object| !object.meta.is_terminating())?);
    let status = object.as_object_mut()?.remove("status").and_then(|it| serde_json::from_value(it).ok());
    Some(BackupConfig { status, ..serde_json::from_value(object).ok()? })
}

pub(crate) fn core_key(plural: &str, namespace: &str, name: &str) -> ObjectKey {
    ObjectKey::new(GroupResource::new("", plural), namespace, name)
}

pub(crate) fn json(object: &Object) -> Value {
    serde_json::from_slice(&object.json).unwrap_or_default()
}

fn annotations(object: &Value) -> BTreeMap<String, String> {
    Deserialize::deserialize(&object["metadata"]["annotations"]).unwrap_or_default()
}

fn items(list: &Value) -> impl Iterator<Item = &Value> {
    list.as_array().into_iter().flatten()
}

/// A claim to back up.
pub(crate) struct Claim {
    pub(crate) volume: String,
    pub(crate) copy: Generation,
    /// Whether a move or a restore is about to give it another directory.
    pub(crate) is_moving: bool,
    pub(crate) exclusions: Result<Exclusions, Failure>,
}

/// By `NAMESPACE/NAME`: the claims of `local-path` that can have lasting data and have not opted out, and all other claims.
pub(crate) fn claims(view: &View) -> (BTreeMap<String, Claim>, BTreeMap<String, NotCovered>) {
    let (mut covered, mut others) = (BTreeMap::new(), BTreeMap::new());
    for object in view.list(&GroupResource::new("", "persistentvolumeclaims"), None) {
        let name = format!("{}/{}", object.key.namespace, object.key.name);
        match claim(view, object) {
            Ok(claim) => covered.extend([(name, claim)]),
            Err(reason) => others.extend([(name, reason)]),
        }
    }
    (covered, others)
}

fn claim(view: &View, object: &Object) -> Result<Claim, NotCovered> {
    let claim = json(object);
    let wishes = annotations(&claim);
    if backup::has_opted_out(&wishes) {
        return Err(NotCovered::Excluded);
    }
    if object.meta.controller().is_some_and(|owner| owner.kind == "Pod") {
        return Err(NotCovered::Ephemeral);
    }
    let name = claim["spec"]["volumeName"].as_str().ok_or(NotCovered::Unbound)?;
    let volume = view.get(&core_key("persistentvolumes", "", name)).map(|it| json(it)).unwrap_or_default();
    let (spec, marks) = (&volume["spec"], annotations(&volume));
    if spec["claimRef"]["uid"] != object.meta.uid.as_str() {
        return Err(NotCovered::Unbound);
    }
    let copy = spec["local"]["path"].as_str().and_then(|path| Generation::of(&marks, path));
    let copy = copy.ok_or_else(|| unsupported(spec))?;
    if marks.get(CREATED).is_some_and(|created| created == "false") {
        return Err(NotCovered::NeverMounted);
    }
    Ok(Claim {
        volume: name.to_owned(),
        copy,
        is_moving: marks.contains_key(transfer::TARGET),
        exclusions: Exclusions::parse(wishes.get(backup::ANNOTATION_EXCLUDE).map_or("", String::as_str)),
    })
}

fn unsupported(volume_spec: &Value) -> NotCovered {
    let kinds = [
        ("local", NotCovered::LocalVolume),
        ("hostPath", NotCovered::HostPathVolume),
        ("nfs", NotCovered::NfsVolume),
        ("csi", NotCovered::CsiVolume),
    ];
    let kind = kinds.into_iter().find(|(field, _)| volume_spec[*field].is_object());
    kind.map_or(NotCovered::OtherVolume, |(_, kind)| kind)
}

/// `claim`, the eligible claims that share a pod with it, those that share a pod with these, and so on.
pub(crate) fn group_of(view: &View, claim: &str, is_eligible: impl Fn(&str) -> bool) -> BTreeSet<String> {
    let (namespace, _) = claim.split_once('/').unwrap_or_default();
    let claims_of = |pod: Value| -> BTreeSet<String> {
        let volumes = items(&pod["spec"]["volumes"]);
        let names = volumes.filter_map(|volume| volume["persistentVolumeClaim"]["claimName"].as_str());
        names.map(|name| format!("{namespace}/{name}")).filter(|claim| is_eligible(claim)).collect()
    };
    let pods = view.list(&GroupResource::new("", "pods"), Some(namespace)).map(|pod| json(pod));
    let live = pods.filter(|pod| !matches!(pod["status"]["phase"].as_str(), Some("Succeeded" | "Failed")));
    let mut sets: Vec<_> = live.map(claims_of).filter(|claims| claims.len() > 1).collect();
    let mut group = BTreeSet::from([claim.to_owned()]);
    while let Some(at) = sets.iter().position(|claims| !claims.is_disjoint(&group)) {
        group.extend(sets.swap_remove(at));
    }
    group
}

pub(crate) struct Node {
    pub(crate) is_ready: bool,
    pub(crate) is_server: bool,
    pub(crate) inventory: Inventory,
}

fn nodes(view: &View) -> BTreeMap<String, Node> {
    let read = |object: &Object| {
        let node = json(object);
        Node {
            is_ready: items(&node["status"]["conditions"])
                .any(|it| it["type"] == "Ready" && it["status"] == "True"),
            is_server: object.meta.labels.contains_key(CONTROL_PLANE),
            inventory: Inventory::of(&annotations(&node)),
        }
    };
    view.list(&GroupResource::new("", "nodes"), None).map(|it| (it.key.name.to_string(), read(it))).collect()
}

/// What tells this cluster's snapshots from those of others. It outlasts a restore.
fn cluster_id(view: &View) -> Option<String> {
    Some(view.get(&core_key("namespaces", "", "kube-system"))?.meta.uid.clone())
}

/// Why no job may start, if the cluster was restored and its owner has not confirmed that yet.
fn unconfirmed_restore(view: &View, config: &BackupConfig) -> Option<Cause> {
    let namespace = json(view.get(&core_key("namespaces", "", "kube-system"))?);
    let restored = namespace["metadata"]["annotations"][timeline::UNCONFIRMED].as_str();
    let last_run = config.status.as_ref().and_then(|status| Some(status.last_schedule_time.as_ref()?.0));
    let message = "this cluster was restored, and takes no backups until you confirm that it is the live one: run \
                   `litek8s restore confirm`";
    timeline::is_unconfirmed(restored, last_run).then(|| Cause::new(backup::UNCONFIRMED, message))
}

fn timeline(view: &View) -> u64 {
    let namespace =
        view.get(&core_key("namespaces", "", "kube-system")).map(|it| json(it)).unwrap_or_default();
    timeline::parse(namespace["metadata"]["annotations"][timeline::ANNOTATION].as_str())
}
