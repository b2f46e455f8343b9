//! Frees the names of nodes whose keys were lost with their disks. Their Nodes stay, with labels, taints and pods.
//!
//! A name is bound to a key and to its Node's uid, in a ConfigMap. With another uid there, the server treats the name as
//! that of a deleted Node: it refuses the key, and admits the next machine that has a token.

use anyhow::{Context, bail};
use litek8s_daemon::{eprintln, println};
use litek8s_store::{Command, GroupResource, ObjectKey, Precondition, View};
use serde_json::{Value, json};

/// What precedes a node's name in that of its binding, in `kube-system`.
pub const BINDING_PREFIX: &str = "litek8s-node.";
/// Label of the ConfigMap that binds a node's name: the UID of the Node that owns the name.
pub const NODE_UID: &str = "litek8s.dev/node-uid";

/// The flags of a restore that name the nodes which are installed anew.
#[derive(Debug, Clone, Default, clap::Args)]
pub struct Lost {
    /// Comma-separated nodes whose disks are lost. New machines can join under these names and
    /// inherit the nodes' labels
    #[arg(long = "lost", value_name = "NODE", value_delimiter = ',')]
    nodes: Vec<String>,
    /// Like --lost, for every node
    #[arg(long = "all-lost", conflicts_with = "nodes")]
    all: bool,
}

impl Lost {
    /// The names of the lost nodes. Fails for a name that is no Node.
    pub(super) fn names(&self, view: &View) -> anyhow::Result<Vec<String>> {
        let known = nodes(view);
        if let Some(name) = self.nodes.iter().find(|name| !known.contains(name)) {
            bail!("--lost: the snapshot has no node {name:?}; its nodes are: {}", known.join(", "));
        }
        Ok(if self.all { known } else { self.nodes.clone() })
    }
}

pub(super) fn nodes(view: &View) -> Vec<String> {
    view.list(&GroupResource::new("", "nodes"), None).map(|node| node.key.name.to_string()).collect()
}

/// The commands that withdraw the keys of these nodes.
pub(super) fn commands(view: &View, names: &[String]) -> anyhow::Result<Vec<Command>> {
    let mut commands = Vec::new();
    for name in names {
        let binding = format!("{BINDING_PREFIX}{name}");
        let key = ObjectKey::new(GroupResource::new("", "configmaps"), "kube-system", &binding);
        let Some(found) = view.get(&key) else {
            eprintln!(
                "warning: the snapshot has no key for the node {name}. Before a new machine joins under that \
                 name, run `kubectl delete node {name}`"
            );
            continue;
        };
        let mut object: Value =
            serde_json::from_slice(&found.json).with_context(|| format!("failed to read {binding}"))?;
        object["metadata"]["labels"][NODE_UID] = json!("lost");
        let (object, precondition) = (object.to_string().into(), Precondition::default());
        commands.push(Command::Update { key, object, precondition, claims: Vec::new() });
        println!("a new machine may join as {name}");
    }
    Ok(commands)
}
