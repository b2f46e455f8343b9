//! The requests to agents that start, poll and cancel one job.
//!
//! # Reasons: Why a backup failed
//!
//! - `AgentTooOld`: The node's agent must be upgraded.

use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures::{StreamExt, TryStreamExt, stream};
use http_body_util::{BodyExt, Limited};
use litek8s_cluster::backup::temporary;
use litek8s_cluster::passphrase::Passphrase;
use litek8s_protocol::backup::{JOBS_PATH, Reason, Repository, Status, Task};
use litek8s_protocol::peer::{GRANT_PATH, Grant, Ticket};
use litek8s_workloads::backups::{Cause, Start};
use serde::de::DeserializeOwned;
use serde_json::json;
use tokio_util::io::ReaderStream;

use crate::api::Api;
use crate::response::{Body, empty, full, streamed};
use crate::streams;

/// The longest answer, in bytes: a list of about 100,000 snapshots.
const MAX_ANSWER: usize = 64 << 20;
/// For a request and its answer, which may be the server's snapshot on a slow line. Pings find a dead connection.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(3600);
const CHUNK: usize = 64 << 10;

pub(super) enum Error {
    /// The request may be repeated.
    Unanswered(Cause),
    Refused(Cause),
}

/// A job on its node.
#[derive(Clone)]
pub(super) struct RemoteJob {
    pub(super) api: Arc<Api>,
    pub(super) node: String,
    pub(super) id: String,
}

impl RemoteJob {
    pub(super) async fn status(&self) -> Result<Status, Error> {
        self.post(&self.node, &format!("{JOBS_PATH}/{}/status", self.id), empty()).await
    }

    pub(super) async fn cancel(&self) -> Result<Status, Error> {
        self.post(&self.node, &format!("{JOBS_PATH}/{}/cancel", self.id), empty()).await
    }

    pub(super) async fn start(&self, start: &Start) -> Result<Status, Error> {
        let mut job = start.job.clone();
        job.ticket = match self.ticket(&job.repository, true).await {
            // The node may reach a remote repository itself. A keeper of 0.4.0 passes on only a directory.
            Err(_) if !job.repository.is_folder() => None,
            ticket => ticket?,
        };
        if let Some(source) = &mut job.source {
            // The node reports it if the job needs the source.
            source.ticket = self.ticket(&source.repository, false).await.ok().flatten();
        }
        let mut content = None;
        if let Task::StoreServer { bytes, data_dir, .. } = &mut job.task {
            *data_dir = self.only_data_dir();
            let passphrase = Passphrase::normalize(&start.passphrase).map_err(|error| {
                Error::Refused(Cause::new(
                    Reason::InvalidConfig,
                    format!("the snapshot's passphrase: {error}"),
                ))
            })?;
            let digest = litek8s_daemon::pki::sha256_fingerprint(passphrase.as_bytes());
            let written = temporary(&self.api.replica, &self.api.shared, passphrase).await;
            // After the keys were read, which may have been replaced meanwhile.
            if self.api.pki.trust().state.exposed_passphrases.contains(&digest) {
                let message = "a revoked machine knew the snapshot's passphrase: put a new SNAPSHOT_PASSPHRASE into the \
                     backup Secret with `litek8s backup init --new-passphrase`";
                return Err(Error::Refused(Cause::new(Reason::InvalidConfig, message)));
            }
            let (file, length) = written.map_err(|error| {
                Error::Refused(Cause::new(
                    "SnapshotFailed",
                    format!("failed to write the snapshot: {error:#}"),
                ))
            })?;
            (content, *bytes) =
                (Some(ReaderStream::with_capacity(tokio::fs::File::from_std(file), CHUNK)), length);
        }
        let line = stream::iter([Ok(Bytes::from(format!("{}\n", json!(job))))]);
        let body = streamed(line.chain(stream::iter(content).flatten()).err_into());
        self.post(&self.node, &format!("{JOBS_PATH}/{}", self.id), body).await
    }

    /// What lets the job's node use `repository` through the node in charge, if that is another one.
    async fn ticket(&self, repository: &Repository, may_append: bool) -> Result<Option<Ticket>, Error> {
        let Some((keeper, grant)) = Grant::to_repository(repository, &self.node, may_append) else {
            return Ok(None);
        };
        self.post(keeper, &format!("/{GRANT_PATH}"), full(json!(grant).to_string())).await.map(Some)
    }

    /// This server's data directory, if it is on the job's node and no other server has a copy. A witness has none.
    fn only_data_dir(&self) -> Option<PathBuf> {
        let servers = self.api.replica.members().iter().filter(|member| !member.witness).count();
        let is_only_copy = servers <= 1 && self.api.servers.own().name == self.node;
        std::path::absolute(self.api.shared.data_dir()).ok().filter(|_| is_only_copy)
    }

    async fn post<T: DeserializeOwned>(&self, node: &str, path: &str, body: Body) -> Result<T, Error> {
        let unanswered = |error: &str| Error::Unanswered(Cause::node_unreachable(node, error));
        let refused = |error: &str| Error::Refused(Cause::new(Reason::Failed, format!("{node}: {error}")));
        let unsupported = || {
            let message = format!("node {node} cannot run backups: it needs a litek8s agent that runs pods");
            Error::Refused(Cause::new("AgentTooOld", message))
        };
        if streams::has_kubelet(&self.api, node) {
            return Err(unsupported());
        }
        let answer =
            streams::post_to_agent(&self.api, node, path, body).await.map_err(|status| {
                match status.code {
                    404 | 405 => unsupported(),
                    502..=504 => unanswered(&status.message),
                    _ => refused(&status.message),
                }
            })?;
        let answer = Limited::new(answer, MAX_ANSWER).boxed_unsync().collect();
        let answer =
            tokio::time::timeout(REQUEST_TIMEOUT, answer).await.map_err(|it| unanswered(&it.to_string()))?;
        let answer = answer.map_err(|error| unanswered(&error.to_string()))?.to_bytes();
        serde_json::from_slice(&answer)
            .map_err(|error| refused(&format!("failed to read the agent's response: {error}")))
    }
}
