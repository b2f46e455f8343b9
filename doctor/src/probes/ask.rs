//! Asks the ready nodes for their probes, and stops waiting for one that turns out to have failed.

use std::time::Duration;

use crate::inspect::request::{self, Failure};
use crate::inspect::{NodeStates, Scope, Snapshot};
use futures::StreamExt;
use kube::{Client, ResourceExt};
use litek8s_crds::{PROBES_PATH, Probe};
use tokio::sync::watch;

use super::denied;
use crate::nodes::disk_failure;
use crate::servers::can_be_asked;

/// How many nodes are asked at a time.
const CONCURRENCY: usize = 32;
/// How often the nodes' states are read while an answer is outstanding.
const RECHECK_INTERVAL: Duration = Duration::from_secs(1);

/// What a node has answered, by its name.
pub(crate) type Answer = (String, Result<Vec<Probe>, Failure>);

pub(crate) async fn ask_all(client: &Client, cluster: &Snapshot) -> Vec<Answer> {
    let states = watch::Sender::new(cluster.states.clone());
    let (mut asked, denied) = (Vec::new(), denied::services(cluster));
    // The probes connect a pod, which takes a write to the disk.
    for node in cluster.ready_nodes().into_iter().filter(|node| disk_failure(node).is_none()) {
        if can_be_asked(node) {
            let skipped = denied.iter().filter(|(holder, _)| *holder == node.name_any());
            let skipped = Vec::from_iter(skipped.map(|(_, service)| service.as_str())).join(",");
            asked.push(ask(client, node.name_any(), skipped, states.subscribe()));
        }
    }
    let recheck = async {
        loop {
            tokio::time::sleep(RECHECK_INTERVAL).await;
            states.send_replace(Snapshot::read(client, Scope::Nodes, None).await.states);
        }
    };
    tokio::select! {
        answers = futures::stream::iter(asked).buffered(CONCURRENCY).collect::<Vec<Answer>>() => answers,
        never = recheck => never,
    }
}

async fn ask(
    client: &Client,
    node: String,
    skipped: String,
    mut states: watch::Receiver<NodeStates>,
) -> Answer {
    let query = if skipped.is_empty() { skipped } else { format!("?skip={skipped}") };
    let path = format!("/api/v1/nodes/{node}/proxy{PROBES_PATH}{query}");
    let failed = async { drop(states.wait_for(|states| states.failed(&node).is_some()).await) };
    let answer = tokio::select! {
        answer = request::json(client, &path) => answer,
        () = failed => Err(Failure::new(None, "the node stopped responding")),
    };
    (node, answer)
}
