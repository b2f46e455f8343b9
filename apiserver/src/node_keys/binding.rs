//! The stored form of a binding. What every request of a node needs is in labels, which the store keeps parsed.

use std::net::IpAddr;

use jiff::Timestamp;
use litek8s_cluster::snapshot::lost::{BINDING_PREFIX as PREFIX, NODE_UID};
use litek8s_daemon::pki;
use litek8s_store::{Command, GroupResource, Object, ObjectKey, Precondition, View};
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};

use crate::object_meta;

/// Label of the ConfigMap that binds a node's name: the hash of the key that owns the name.
const KEY: &str = "litek8s.dev/node-key";
/// Label of the ConfigMap that binds a node's name: the hash of the node's previous key.
const PREVIOUS_KEY: &str = "litek8s.dev/previous-node-key";
/// The hexadecimal digits of a key's SHA-256 that are kept; a label's value has 63 at most.
const KEY_DIGITS: usize = 60;

/// The id of a SubjectPublicKeyInfo in DER.
pub(crate) fn key_id(public_key: &[u8]) -> String {
    let mut id = pki::sha256_fingerprint(public_key);
    id.truncate(KEY_DIGITS);
    id
}

/// Where a Node and its binding are in the store.
#[derive(Debug, Clone)]
pub(crate) struct Keys {
    node: ObjectKey,
    binding: ObjectKey,
}

/// Whose a name is.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Name<'a> {
    /// No key is known.
    Unbound,
    /// It belongs to these keys. `complete` unless the binding has yet to learn its Node's uid.
    Bound { key: &'a str, previous_key: Option<&'a str>, complete: bool },
    /// Its Node was deleted or is terminating, and no machine has joined under it since.
    Deleted,
}

impl Keys {
    pub(crate) fn of(name: &str) -> Self {
        Self {
            node: ObjectKey::new(GroupResource::new("", "nodes"), "", name),
            binding: ObjectKey::new(
                GroupResource::new("", "configmaps"),
                "kube-system",
                &format!("{PREFIX}{name}"),
            ),
        }
    }

    /// Those of all names that have a binding.
    pub(super) fn all(view: &View) -> Vec<Self> {
        let config_maps = view.list(&GroupResource::new("", "configmaps"), Some("kube-system"));
        config_maps.filter_map(|object| object.key.name.strip_prefix(PREFIX)).map(Self::of).collect()
    }

    pub(super) fn node<'a>(&self, view: &'a View) -> Option<&'a Object> {
        view.get(&self.node).map(|node| &**node)
    }

    pub(super) fn binding<'a>(&self, view: &'a View) -> Option<&'a Object> {
        view.get(&self.binding).map(|binding| &**binding)
    }

    /// Two lookups; nothing is parsed or allocated.
    pub(crate) fn name<'a>(&self, view: &'a View) -> Name<'a> {
        let node = self.node(view);
        if node.is_some_and(|node| node.meta.is_terminating()) {
            return Name::Deleted;
        }
        let Some(binding) = self.binding(view) else { return Name::Unbound };
        let label = |name| binding.meta.labels.get(name).map(String::as_str);
        let (bound, present) = (label(NODE_UID), node.map(|node| node.meta.uid.as_str()));
        match label(KEY) {
            _ if bound.is_some() && bound != present => Name::Deleted,
            Some(key) => Name::Bound { key, previous_key: label(PREVIOUS_KEY), complete: bound == present },
            None => Name::Unbound,
        }
    }
}

/// A binding; the default is none.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(super) struct Binding {
    pub(super) key: Option<String>,
    /// The key that `key` replaces. It is accepted until `key` was seen in use.
    pub(super) previous_key: Option<String>,
    pub(super) node_uid: Option<String>,
    pub(super) details: Details,
}

#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub(super) struct Details {
    /// When the name was bound, in Unix seconds.
    pub(super) bound_at: i64,
    /// Whether the holder is an agent that renews its certificate with the same key.
    pub(super) keeps_key: bool,
    /// Whether the holder has shown the server token, or has a server's name and `was_local`. Earlier releases also set
    /// it in place of `was_local`.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub(super) on_server: bool,
    /// Whether it has connected from a server's own machine. Alone that gives no right: so do a proxy's clients.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub(super) was_local: bool,
    pub(super) certificate: Option<Seen>,
    /// When the Node was first found deleted, in Unix seconds.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) deleted_at: Option<i64>,
}

/// A certificate with which a node has connected.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct Seen {
    pub(crate) epoch: u32,
    /// In Unix seconds.
    pub(crate) not_after: i64,
    pub(crate) from: Option<IpAddr>,
}

impl Binding {
    pub(super) fn read(object: Option<&Object>) -> Self {
        let Some(object) = object else { return Self::default() };
        let label = |name| object.meta.labels.get(name).cloned();
        let value: Value = serde_json::from_slice(&object.json).unwrap_or_default();
        let details = value["data"]["details"].as_str().and_then(|text| serde_json::from_str(text).ok());
        let details = details.unwrap_or_default();
        Self { key: label(KEY), previous_key: label(PREVIOUS_KEY), node_uid: label(NODE_UID), details }
    }

    /// Binds the name, which is `name` now, to `key`. A present holder keeps its key until it uses the new one.
    pub(super) fn add_key(&mut self, key: &str, name: Name<'_>, now: i64) {
        match name {
            Name::Bound { key: present, .. } if present == key => {}
            Name::Bound { .. } => {
                let replaced = self.key.replace(key.to_owned());
                self.previous_key = self.previous_key.take().or(replaced);
            }
            Name::Unbound | Name::Deleted => {
                let node_uid = self.node_uid.take().filter(|_| name == Name::Unbound);
                let details = Details { bound_at: now, ..Details::default() };
                *self = Self { key: Some(key.to_owned()), previous_key: None, node_uid, details };
            }
        }
    }

    /// The command that stores this, unless the binding has changed since `view`.
    pub(super) fn write(&self, keys: &Keys, view: &View, now: Timestamp) -> Command {
        let (found, key) = (keys.binding(view), keys.binding.clone());
        let mut object = found.and_then(|found| serde_json::from_slice(&found.json).ok()).unwrap_or_else(
            || json!({"apiVersion": "v1", "kind": "ConfigMap", "metadata": object_meta::fresh(&key, now)}),
        );
        let labels = [(KEY, &self.key), (PREVIOUS_KEY, &self.previous_key), (NODE_UID, &self.node_uid)];
        object["metadata"]["labels"] =
            labels.into_iter().filter_map(|(name, value)| Some((name, value.clone()?))).collect();
        object["data"] = json!({"details": json!(self.details).to_string()});
        let (object, claims) = (object.to_string().into(), Vec::new());
        match found {
            Some(found) => {
                Command::Update { key, object, precondition: Precondition::at(found.revision), claims }
            }
            None => Command::Create { key, object, claims },
        }
    }
}

/// What an agent or a kubelet has reported in its Node.
#[derive(Debug, Default, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub(super) struct Machine {
    addresses: Vec<Address>,
    node_info: NodeInfo,
}

#[derive(Debug, Deserialize)]
struct Address {
    address: String,
}

#[derive(Debug, Default, Deserialize)]
#[serde(rename_all = "camelCase", default)]
struct NodeInfo {
    kubelet_version: String,
}

impl Machine {
    /// `None` without a Node, or for one that was created in advance.
    pub(super) fn of(node: Option<&Object>) -> Option<Self> {
        #[derive(Deserialize)]
        struct Node {
            status: Machine,
        }
        let Node { status } = serde_json::from_slice(&node?.json).ok()?;
        (!status.node_info.kubelet_version.is_empty()).then_some(status)
    }

    pub(super) fn has_agent(&self) -> bool {
        self.node_info.kubelet_version.ends_with("-litek8s")
    }

    pub(super) fn has_address(&self, address: IpAddr) -> bool {
        self.addresses.iter().any(|own| own.address.parse() == Ok(address))
    }
}
