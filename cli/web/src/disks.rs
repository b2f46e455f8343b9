//! What the nodes say about their disks and volumes. Each node is asked by itself, so that a slow one delays no other.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Mutex, PoisonError};
use std::time::Duration;

use kube::{Client, ResourceExt};
use litek8s_client::local_volumes::{self, Directory};
use litek8s_doctor::inspect::objects::local_place;
use litek8s_doctor::inspect::{NodeState, Snapshot, request};
use serde::{Deserialize, Serialize};

use crate::memo::Memo;
use crate::reply::{Cause, Failure};

const MAX_AGE: Duration = Duration::from_secs(15);

/// Bytes, as `df` counts them: reserved blocks are neither used nor available.
#[derive(Debug, Clone, Copy, Default, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct Space {
    used_bytes: Option<u64>,
    available_bytes: Option<u64>,
}

/// What is needed of a kubelet's `stats/summary`.
#[derive(Deserialize)]
struct Summary {
    node: NodeStats,
    #[serde(default)]
    pods: Vec<PodStats>,
}

#[derive(Deserialize)]
struct NodeStats {
    #[serde(default)]
    fs: Space,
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
    #[serde(flatten)]
    space: Space,
}

#[derive(Deserialize)]
struct ClaimReference {
    namespace: String,
    name: String,
}

/// A node's own disk under the empty key, and its mounted claims by `namespace/name`; or its local volumes by their paths.
type Spaces = BTreeMap<String, Space>;

/// One node's answer, in the form of `Answer` in `types.d.ts`.
#[derive(Debug, Serialize)]
#[serde(rename_all = "camelCase")]
pub(crate) enum Answer {
    Data(Spaces),
    Failure(Failure),
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Source {
    Summary,
    /// As `litek8s volume list` reads them. The summary of a local volume may describe its disk instead.
    LocalVolumes,
}

#[derive(Default)]
pub(crate) struct Disks(Mutex<BTreeMap<(String, Source), Memo<Spaces>>>);

impl Disks {
    /// The latest answer of each node. It does not wait for any.
    pub(crate) fn ask(
        &self,
        client: &Client,
        objects: &Snapshot,
        source: Source,
    ) -> BTreeMap<String, Answer> {
        let mut memos = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        memos.retain(|(node, _), _| objects.nodes.named("", node).is_some());
        let mut answers = BTreeMap::new();
        let holders =
            BTreeSet::from_iter(objects.volumes.iter().filter_map(local_place).map(|[node, _]| node));
        let names = objects.nodes.iter().map(ResourceExt::name_any);
        for name in names.filter(|name| source == Source::Summary || holders.contains(name)) {
            let answer = match objects.states.of(&name) {
                NodeState::Ready | NodeState::NotReady => {
                    // Measuring local volumes walks through all of their files.
                    let memo =
                        memos.entry((name.clone(), source)).or_insert_with(|| Memo::new(MAX_AGE).sparing());
                    memo.peek(0, |_| Box::pin(read(client.clone(), name.clone(), source)))
                }
                state @ (NodeState::AgentSilent
                | NodeState::Unknown
                | NodeState::Unreachable
                | NodeState::CutOff
                | NodeState::Dead) => Err(Failure::new(Cause::Unavailable, format!("{name} is {state}"))),
            };
            answers.insert(name, answer.map_or_else(Answer::Failure, Answer::Data));
        }
        answers
    }
}

async fn read(client: Client, node: String, source: Source) -> Result<Spaces, Failure> {
    let proxy = format!("/api/v1/nodes/{node}/proxy");
    if source == Source::LocalVolumes {
        let all: Vec<Directory> = request::json(&client, &format!("{proxy}/{}", local_volumes::PATH)).await?;
        let entry = |Directory { path, used_bytes, available_bytes, .. }| {
            (path.to_string_lossy().into_owned(), Space { used_bytes, available_bytes })
        };
        return Ok(all.into_iter().map(entry).collect());
    }
    let Summary { node, pods } = request::json(&client, &format!("{proxy}/stats/summary")).await?;
    let claims = pods.into_iter().flat_map(|pod| pod.volume).filter_map(|volume| {
        let ClaimReference { namespace, name } = volume.pvc_ref?;
        Some((format!("{namespace}/{name}"), volume.space))
    });
    Ok(claims.chain([(String::new(), node.fs)]).collect())
}
