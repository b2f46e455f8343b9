//! The requests behind `litek8s certificate`, for administrators and holders of the server token.

use std::time::Duration;

use bytes::Bytes;
use http::Method;
use litek8s_cluster::certificates::{Change, Holder};
use litek8s_cluster::features::{self, CERTIFICATE_ROTATION};
use litek8s_machinery::status::{Reason, Status};
use serde_json::Value;

use super::follow::update;
use super::report::observe;
use crate::api::Api;
use crate::authority::State;
use crate::request::NODE_USER_PREFIX;
use crate::response::Failure;

/// The most users with revoked certificates, and the longest name of one in bytes.
const MAX_REVOKED: usize = 1000;
const MAX_USER: usize = 256;
/// How long an answer waits for the servers to apply its change, and how often it looks. The caller may have revoked
/// its own certificate, and then cannot ask again.
const APPLY: (Duration, Duration) = (Duration::from_secs(5), Duration::from_millis(250));

/// Answers an authorized request with a [`Report`](litek8s_cluster::certificates::Report).
pub(crate) async fn serve(api: &Api, method: &Method, body: &Bytes) -> Result<Value, Failure> {
    let report = match *method {
        Method::GET => {
            let stored =
                if api.replica.status().in_touch { update(api, |_| Ok(())).await.ok() } else { None };
            observe(api, &stored.unwrap_or_else(|| api.pki.trust().state.clone())).await
        }
        Method::POST => {
            let change =
                serde_json::from_slice(body).map_err(|error| Status::bad_request(error.to_string()))?;
            let state = make(api, &change).await?;
            tracing::info!(?change, epoch = state.epoch, "changed the cluster's certificates");
            let deadline = tokio::time::Instant::now() + APPLY.0;
            loop {
                let report = observe(api, &state).await;
                if report.pending(&[Holder::Server]).is_none() || tokio::time::Instant::now() >= deadline {
                    break report;
                }
                tokio::time::sleep(APPLY.1).await;
            }
        }
        _ => return Err(Status::new(405, Reason::MethodNotAllowed, "expected GET or POST")),
    };
    serde_json::to_value(report).map_err(Status::internal)
}

async fn make(api: &Api, change: &Change) -> Result<State, Failure> {
    features::activate(&api.replica, api.clock.now(), CERTIFICATE_ROTATION).await?;
    match change {
        Change::Rotate => change_state(api, State::renew).await,
        Change::Revoke { user } => revoke(api, user).await,
        Change::BeginCaRotation => {
            let now = api.clock.now().into();
            api.pki.check_clock(now)?;
            let first = api.pki.read_identity("ca").map_err(Status::internal)?;
            update(api, |state| state.begin_rotation(&first, now).map_err(Status::internal)).await
        }
        Change::FinishCaRotation { force } => finish(api, *force).await,
    }
}

async fn change_state(api: &Api, change: fn(&mut State)) -> Result<State, Failure> {
    update(api, |state| {
        change(state);
        Ok(())
    })
    .await
}

async fn revoke(api: &Api, user: &str) -> Result<State, Failure> {
    if user.is_empty() || user.len() > MAX_USER {
        return Err(Status::bad_request(format!("the user name must be 1 to {MAX_USER} bytes long")));
    }
    if let Some(node) = user.strip_prefix(NODE_USER_PREFIX) {
        return Err(Status::bad_request(format!(
            "to revoke a node's access, run `kubectl delete node {node}`"
        )));
    }
    update(api, |state| {
        state.revoke(user);
        if state.revoked.len() > MAX_REVOKED {
            return Err(conflict(format!(
                "the limit of {MAX_REVOKED} revoked users has been reached: run `litek8s certificate \
                 rotate-ca` instead"
            )));
        }
        Ok(())
    })
    .await
}

/// Retires the old CA, unless that locks somebody out. A member could not come back, so `force` covers only nodes.
async fn finish(api: &Api, force: bool) -> Result<State, Failure> {
    let observed = change_state(api, |_| {}).await?;
    if !observed.is_rotating() {
        return Ok(observed);
    }
    let report = observe(api, &observed).await;
    if let Some(members) = report.pending(&[Holder::Server, Holder::Witness]) {
        let next =
            "start these members and run this command again, or remove them with `litek8s server remove`";
        return Err(conflict(format!("no certificate from the new CA has been seen on {members}: {next}")));
    }
    if let Some(nodes) = report.pending(&[Holder::Node]).filter(|_| !force) {
        return Err(conflict(format!(
            "no certificate from the new CA has been seen on {nodes}: wait, or add --force. An agent gets \
             a new certificate when it reconnects; a kubelet has to join again"
        )));
    }
    update(api, |state| {
        if state.since() != observed.since() {
            return Err(conflict("another CA rotation has started in the meantime".to_owned()));
        }
        if state.is_revoking() {
            return Err(conflict(
                "`litek8s revoke-machine` is replacing the CA and will finish the rotation automatically"
                    .to_owned(),
            ));
        }
        state.finish_rotation();
        Ok(())
    })
    .await
}

fn conflict(message: String) -> Failure {
    Status::new(409, Reason::Conflict, message)
}
