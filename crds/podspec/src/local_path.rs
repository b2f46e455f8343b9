//! The annotations by which the server and a node share the volumes of the `local-path` class.
//!
//! The server makes and deletes the PersistentVolumes, the node their directories. They talk through the node's own
//! Node object, so a node needs no right to write volumes and cannot speak for another node.

use k8s_openapi::api::core::v1::{Node, NodeSelector, NodeSelectorRequirement, NodeSelectorTerm};

const HOSTNAME: &str = "kubernetes.io/hostname";

/// The name of the class that every cluster with nodes gets.
pub const CLASS: &str = "local-path";

/// Keeps a volume until its directory is deleted, even if the volume was deleted before its claim.
pub const FINALIZER: &str = "litek8s.dev/local-path";

/// The provisioner of the class; k3s has the same.
pub const PROVISIONER: &str = "rancher.io/local-path";

/// On a Node, by the node: the absolute path of the directory in which it keeps volumes.
pub const DIRECTORY: &str = "litek8s.dev/local-path";

/// On a PersistentVolume, by the server: the node that makes the directory `spec.local.path` at the first mount.
pub const NODE: &str = "litek8s.dev/local-path-node";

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
