//! Takes the agents' heartbeats: renewals of their Leases that wait for no disk.
//!
//! ```text
//! agent ─► any server ─► leader ─┬► the executor and the controllers of VIPs and gateways, at once
//!                                └► the Leases, every 10 s and all in one write
//! ```
//!
//! A heartbeat is confirmed only if all who judge the node get it. Otherwise the agent writes its Lease, as on any
//! other cluster.

mod leases;
mod writer;

use std::sync::Arc;
use std::time::Duration;

use futures::{FutureExt, TryFutureExt};
use http::{Method, StatusCode};
use litek8s_cluster::peers::{HeartbeatRefusal, Peers};
use litek8s_liveness::heartbeat::Heartbeat;
use litek8s_machinery::status::{Reason, Status};
use litek8s_raft::ReplicaStatus;
use litek8s_store::{Command, Outcome};
use serde_json::json;
use tokio::time::{Instant, timeout};

use crate::api::Api;
use crate::api::heartbeats::Received;
use crate::api::route::Request;
use crate::request::RequestContext;
use crate::response::{Response, failure, json_answer, method_not_allowed};
use leases::StoredLease;
pub(crate) use writer::store;

/// A node's heartbeats that follow each other sooner than this are not passed on.
const MIN_INTERVAL: Duration = Duration::from_millis(500);
/// How long a follower waits for the leader. The agent has given up by then.
const FORWARD_TIMEOUT: Duration = Duration::from_secs(10);

/// Answers `POST /v1-litek8s/kubelets/NODE/heartbeat` with whether it has also renewed the node's Lease, or with 409.
pub(crate) async fn serve(api: &Api, ctx: RequestContext, request: Request) -> Response {
    if request.method() != Method::POST {
        return method_not_allowed();
    }
    let heartbeat = request.uri().path_and_query().and_then(|path| Heartbeat::from_path(path.as_str()));
    let Some(heartbeat) = heartbeat else {
        return failure(&Status::bad_request("a heartbeat needs digest, time, seconds and nodeLease"));
    };
    // A role with `nonResourceURLs: ["*"]` does not make its holder a node.
    if ctx.user.node_name() != Some(&*heartbeat.node) {
        return failure(&Status::new(403, Reason::Forbidden, "only a node itself may send its heartbeat"));
    }
    let status = api.replica.status();
    let confirmed = match status.leadership.leader {
        true => receive(api, &status, heartbeat).await,
        false => forward(api, &status, &heartbeat).await,
    };
    match confirmed {
        Ok(node_lease) => json_answer(StatusCode::OK, &json!({"nodeLease": node_lease})),
        Err(why) => failure(&Status::new(409, Reason::Conflict, format!("write the Lease instead: {why}"))),
    }
}

/// Takes the heartbeats that other servers forward.
pub(crate) fn accept_forwarded(api: &Arc<Api>, peers: &Peers) {
    let api = Arc::downgrade(api);
    peers.set_heartbeat_handler(Arc::new(move |path: String| {
        let api = api.upgrade();
        let confirmed = async move {
            let (api, heartbeat) = api.zip(Heartbeat::from_path(&path)).ok_or("the leader cannot take it")?;
            receive(&api, &api.replica.status(), heartbeat).await
        };
        confirmed.map_err(HeartbeatRefusal).boxed()
    }));
}

async fn forward(api: &Api, status: &ReplicaStatus, heartbeat: &Heartbeat) -> Result<bool, String> {
    // The agent takes a confirmation to mean that its watches are current.
    if !status.in_touch || !is_disk_working(status) {
        return Err("this server does not follow the leader".to_owned());
    }
    let (peers, leader) = api.servers.peers().zip(status.leader).ok_or("no leader is known")?;
    let mut leadership = api.replica.leadership();
    tokio::select! {
        answer = timeout(FORWARD_TIMEOUT, peers.forward_heartbeat(leader, heartbeat.to_path())) => {
            answer.map_err(|_| "the leader does not answer")?.map_err(|error| error.to_string())
        }
        // A write waits for the next leader.
        () = async { drop(leadership.wait_for(|now| *now != status.leadership).await) } => {
            Err("the leader has changed".to_owned())
        }
    }
}

/// On the leader. Returns whether the node's Lease is renewed too, or why the heartbeat is refused.
async fn receive(api: &Api, status: &ReplicaStatus, mut heartbeat: Heartbeat) -> Result<bool, String> {
    let heartbeats = &api.heartbeats;
    if !status.leadership.leader || !status.in_touch {
        return Err("this server leads no quorum".to_owned());
    }
    if heartbeats.to_executor.receiver_count() == 0 || heartbeats.to_controllers.receiver_count() == 0 {
        return Err("the controllers do not run in the leader".to_owned());
    }
    await_pending_writes(api, status).await?;
    let view = api.replica.view();
    let lease =
        StoredLease::of_agent(&view, &heartbeat.node).filter(|lease| lease.digest() == heartbeat.digest);
    let lease = lease.ok_or("it has changed, or is too large")?;
    heartbeat.node_lease &= StoredLease::of_node(&view, &heartbeat.node).is_some();
    let (node_lease, at) = (heartbeat.node_lease, Instant::now());
    let mut latest = heartbeats.latest();
    if latest.get(&heartbeat.node).is_none_or(|last| at - last.at >= MIN_INTERVAL) {
        for channel in [&heartbeats.to_executor, &heartbeats.to_controllers] {
            channel.send(heartbeat.clone()).map_err(|_| "the controllers have stopped")?;
        }
        let (revision, is_extended) = (lease.revision(), lease.is_extended());
        latest.insert(heartbeat.node.clone(), Received { heartbeat, at, revision, is_extended });
    }
    Ok(node_lease)
}

/// While writes hang or fail, heartbeats do too. Otherwise an agent with a report to store would be the only silent one.
async fn await_pending_writes(api: &Api, status: &ReplicaStatus) -> Result<(), String> {
    if status.applied >= status.last_log && is_disk_working(status) {
        return Ok(());
    }
    match api.replica.propose(Command::Batch(Vec::new()), Some(status.leadership.term)).await {
        Ok(Outcome::Rejected(rejection)) => Err(rejection.to_string()),
        Ok(_) => Ok(()),
        Err(error) => Err(error.to_string()),
    }
}

fn is_disk_working(status: &ReplicaStatus) -> bool {
    status.stalled.is_none() && !status.full && status.failure.is_none()
}

#[cfg(test)]
mod tests;
