//! The annotations by which the server and a node share the volumes of the `local-path` class.
//!
//! The server makes and deletes the PersistentVolumes, the node their directories. They talk through the node's own
//! Node object, so a node needs no right to write volumes and cannot speak for another node.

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
