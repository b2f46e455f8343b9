//! How compiled content is cut into NodePolicy objects, and how those are named and compared.

use std::collections::BTreeMap;
use std::fmt;
use std::sync::Arc;

use litek8s_crds::policy::{Id, LocalPod, Members, NodePolicySpec, Policy};
use serde::Serialize;
use sha2::{Digest, Sha256};

use super::index::NO_NODE;
use super::shards::Shard;

/// An object is closed when the next item would take it beyond this many bytes. Only a single policy can be larger; at
/// `MAX_ENTRIES` it has about 1.1 MB, and an API server stores 1.5 MiB.
const OBJECT_BYTES: usize = 256 * 1024;
/// How much of a node's name an object's name repeats.
const NAME_PREFIX: usize = 200;

/// What changes together in the state of a node.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Part {
    Policies,
    /// The node's own pods, and the sets that they are in.
    Pods,
    /// The addresses on one other node.
    Peers(String),
}

impl fmt::Display for Part {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Part::Policies => f.write_str("policies"),
            Part::Pods => f.write_str("pods"),
            Part::Peers(node) if node == NO_NODE => f.write_str("nodes and DNS"),
            Part::Peers(node) => write!(f, "peers on {node}"),
        }
    }
}

#[derive(Debug, Serialize)]
#[serde(untagged)]
pub(super) enum Content {
    Policy(Policy),
    Pod(LocalPod),
    Members(Members),
}

/// One entry of an object's lists. It is encoded and hashed once, and shared by all nodes that get it.
#[derive(Debug)]
pub(super) struct Item {
    content: Content,
    digest: Id,
    bytes: usize,
}

impl Item {
    pub(super) fn new(content: Content) -> Arc<Item> {
        let json = encode(&content);
        Arc::new(Item { content, digest: hash(&json), bytes: json.len() + 1 })
    }
}

/// The items of one part. [`Part::Peers`] has only the shard 0.
pub(super) type Items = BTreeMap<Shard, Vec<Arc<Item>>>;

/// The content of one object.
#[derive(Debug)]
pub(super) struct Chunk {
    pub(super) part: Part,
    pub(super) digest: Id,
    items: Vec<Arc<Item>>,
}

impl Chunk {
    /// Cuts the items of one shard of a part of `node` into objects, and names them.
    pub(super) fn cut(node: &str, part: &Part, shard: Shard, items: Vec<Arc<Item>>) -> Vec<(String, Chunk)> {
        let mut chunks: Vec<Vec<Arc<Item>>> = Vec::new();
        let mut bytes = 0;
        for item in items {
            bytes += item.bytes;
            match chunks.last_mut() {
                Some(open) if bytes <= OBJECT_BYTES => open.push(item),
                _ => {
                    bytes = item.bytes;
                    chunks.push(vec![item]);
                }
            }
        }
        let prefix: String = node.chars().take(NAME_PREFIX).collect();
        let named = (0..).zip(chunks).map(|(index, items): (u64, _)| {
            let position = u64::from(shard) << u32::BITS | index;
            let name =
                format!("{}-{}", prefix.trim_end_matches('.'), digest(&(node, part.to_string(), position)));
            (name, Chunk { part: part.clone(), digest: items.iter().map(|item| item.digest).sum(), items })
        });
        named.collect()
    }

    /// The part, digest and lists of its object.
    pub(super) fn spec(&self) -> NodePolicySpec {
        let mut spec =
            NodePolicySpec { part: self.part.to_string(), digest: self.digest, ..Default::default() };
        for item in &self.items {
            match &item.content {
                Content::Policy(policy) => spec.policies.push(policy.clone()),
                Content::Pod(pod) => spec.pods.push(pod.clone()),
                Content::Members(members) => spec.members.push(members.clone()),
            }
        }
        spec
    }

    /// Whether an object has exactly this content.
    pub(super) fn is_content_of(&self, spec: &NodePolicySpec) -> bool {
        let (mut policies, mut pods, mut members) =
            (spec.policies.iter(), spec.pods.iter(), spec.members.iter());
        self.items.len() == policies.len() + pods.len() + members.len()
            && self.items.iter().all(|item| match &item.content {
                Content::Policy(policy) => policies.next() == Some(policy),
                Content::Pod(pod) => pods.next() == Some(pod),
                Content::Members(some) => members.next() == Some(some),
            })
    }
}

/// The digest that an object's lists really have.
pub(super) fn digest_of(spec: &NodePolicySpec) -> Id {
    let policies = spec.policies.iter().map(digest);
    policies.chain(spec.pods.iter().map(digest)).chain(spec.members.iter().map(digest)).sum()
}

/// The first 64 bits of the SHA-256 of a value's JSON. A weaker hash would let the author of a policy choose a selector
/// that gets the set of another.
pub(super) fn digest<T: Serialize>(value: &T) -> Id {
    hash(&encode(value))
}

fn encode(value: &impl Serialize) -> Vec<u8> {
    // Only a map whose keys are not text can fail, and there is none.
    serde_json::to_vec(value).unwrap_or_default()
}

fn hash(bytes: &[u8]) -> Id {
    Id(Sha256::digest(bytes).iter().take(8).fold(0, |id, &byte| (id << 8) | u64::from(byte)))
}
