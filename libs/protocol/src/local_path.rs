//! The annotations by which the server and a node share the volumes of the `local-path` class.
//!
//! The server makes and deletes the PersistentVolumes, the node their directories. They talk through the node's own
//! Node object, so a node needs no right to write volumes and cannot speak for another node.

pub mod config;
pub mod inventory;
pub mod placement;
pub mod space;
pub mod standby;
pub mod transfer;

use std::path::Path;

use k8s_openapi::api::core::v1::{Node, NodeSelector, NodeSelectorRequirement, NodeSelectorTerm};

const HOSTNAME: &str = "kubernetes.io/hostname";
/// `NAME_MAX` of Linux.
const MAX_FILE_NAME: usize = 255;
/// How the fourth part of a [`restored_entry`] begins.
const RESTORED: &str = "restored-";

/// The name of the class that every cluster with nodes gets.
pub const CLASS: &str = "local-path";

/// Finalizer of a PersistentVolume: it keeps the volume until its directory is deleted, even if the volume was
/// deleted before its claim.
pub const FINALIZER: &str = "litek8s.dev/local-path";

/// The provisioner of the class; k3s has the same.
pub const PROVISIONER: &str = "rancher.io/local-path";

/// On a Node, by the node: the absolute path of the directory in which it keeps volumes.
pub const DIRECTORY: &str = "litek8s.dev/local-path";

/// On a PersistentVolume, by the server: the node that makes the directory `spec.local.path` at the first mount.
pub const NODE: &str = "litek8s.dev/local-path-node";

/// On a PersistentVolume, by the server: `false` until a container has mounted it, then `true`. From then on no node
/// creates its directory.
pub const CREATED: &str = "litek8s.dev/local-path-created";

/// On a PersistentVolume whose path comes from a `pathPattern`, by the server: a link to that path ([`entry`]).
pub const LINK: &str = "litek8s.dev/local-path-link";

/// How the names of the volumes of `litek8s volume import` begin.
pub const IMPORTED_PREFIX: &str = "imported-";

/// On a Node, by the server, followed by a volume's name: the path of a directory to delete.
pub const DELETE_PREFIX: &str = "delete.local-path.litek8s.dev/";

/// On a Node, by the node, followed by a volume's name: [`DELETED`], or why the directory could not be deleted.
pub const DELETED_PREFIX: &str = "deleted.local-path.litek8s.dev/";

/// The answer of a node that has deleted a directory.
pub const DELETED: &str = "true";

/// On a Node, by the node: the latest volumes that it has moved to the trash, separated by commas.
pub const TRASH: &str = "litek8s.dev/local-path-trash";

/// On a Node, by the server, followed by a volume's name: the path of a directory to take out of the trash.
pub const RESTORE_PREFIX: &str = "restore.local-path.litek8s.dev/";

/// Whether a path is absolute and has no `..`.
pub fn is_absolute(path: &str) -> bool {
    path.starts_with('/') && path.split('/').all(|part| part != "..")
}

/// A volume's entry in a folder, `FOLDER/VOLUME_NAMESPACE_CLAIM`: its directory, or a link to it. Server and node name a
/// directory by it, and a node that has nothing but the disk finds its volumes by it.
pub fn entry(folder: &str, volume: &str, namespace: &str, claim: &str) -> String {
    let name = format!("{volume}_{namespace}_{claim}");
    format!("{}/{}", folder.trim_end_matches('/'), &name[..name.floor_char_boundary(MAX_FILE_NAME)])
}

/// The entry of a copy from a backup, `FOLDER/VOLUME_NAMESPACE_CLAIM_restored-ID`. It lies beside the one that it replaces.
pub fn restored_entry(folder: &str, volume: &str, namespace: &str, claim: &str, id: &str) -> String {
    suffixed_entry(folder, volume, namespace, claim, &format!("{RESTORED}{id}"))
}

/// The entry of a standby on a node where another copy has the volume's [`entry`], `FOLDER/VOLUME_NAMESPACE_CLAIM_NUMBER`.
pub fn numbered_entry(folder: &str, volume: &str, namespace: &str, claim: &str, number: usize) -> String {
    suffixed_entry(folder, volume, namespace, claim, &number.to_string())
}

fn suffixed_entry(folder: &str, volume: &str, namespace: &str, claim: &str, suffix: &str) -> String {
    let (name, suffix) = (format!("{volume}_{namespace}_{claim}"), format!("_{suffix}"));
    let length = name.floor_char_boundary(MAX_FILE_NAME.saturating_sub(suffix.len()));
    format!("{}/{}{suffix}", folder.trim_end_matches('/'), &name[..length])
}

/// Whether a path is a [`restored_entry`].
pub fn is_restored(entry: &str) -> bool {
    suffix_of(entry).is_some_and(|suffix| suffix.starts_with(RESTORED))
}

/// The fourth part of a [`restored_entry`] or a [`numbered_entry`].
fn suffix_of(entry: &str) -> Option<&str> {
    entry.rsplit('/').next()?.split('_').nth(3)
}

/// The volume whose [`entry`] a path is.
pub fn provisioned_for(path: &Path) -> Option<&str> {
    let (volume, _) = path.file_name()?.to_str()?.split_once('_')?;
    (volume.starts_with("pvc-") || volume.starts_with(IMPORTED_PREFIX)).then_some(volume)
}

/// The selector that matches one node. It has the name, since another node can give itself the same label, and the label,
/// since kube-scheduler matches volumes by labels alone.
pub fn node_selector(node: &Node) -> NodeSelector {
    let is = |key: &str, value: Option<&String>| {
        let values = Some(vec![value?.clone()]);
        Some(vec![NodeSelectorRequirement { key: key.to_owned(), operator: "In".to_owned(), values }])
    };
    let term = NodeSelectorTerm {
        match_fields: is("metadata.name", node.metadata.name.as_ref()),
        match_expressions: is(
            HOSTNAME,
            node.metadata.labels.as_ref().and_then(|labels| labels.get(HOSTNAME)),
        ),
    };
    NodeSelector { node_selector_terms: vec![term] }
}
