//! The agent's side of the CNI socket. Between requests, it repairs the pods' nftables tables.

use std::os::unix::fs::PermissionsExt;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use anyhow::Context;
use litek8s_daemon::files;
use tokio::io::{AsyncBufReadExt, AsyncReadExt, AsyncWriteExt, BufReader};
use tokio::net::{UnixListener, UnixStream};
use tokio::sync::Mutex;
use tokio::task::JoinSet;
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;

use super::{Pods, policy};
use crate::pods::protocol::{Answer, Failure, LONGEST, Question};

/// How long a plugin may take to send its request.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(10);
/// How soon a failed repair of the pods' nftables tables is tried again.
const RETRY: Duration = Duration::from_secs(5);
/// How many plugins may be connected at the same time.
const MAX_CONNECTIONS: usize = 64;

pub(super) fn listen(socket: &Path) -> anyhow::Result<UnixListener> {
    // A socket of an earlier run. A state directory belongs to a single agent.
    let _ = std::fs::remove_file(socket);
    let listener = UnixListener::bind(socket).with_context(|| socket.display().to_string())?;
    std::fs::set_permissions(socket, PermissionsExt::from_mode(files::PRIVATE_FILE))?;
    Ok(listener)
}

pub(super) async fn answer_all(
    listener: &UnixListener,
    pods: Arc<Mutex<Pods>>,
    shutdown: &CancellationToken,
) {
    let mut tasks = JoinSet::new();
    let [mut masquerading, mut host_ports] = pods.lock().await.cables.tables.watches();
    // The tables may have been changed while no agent ran.
    let mut repair = Some(Instant::now());
    loop {
        tokio::select! {
            () = shutdown.cancelled() => break,
            () = masquerading.changed() => repair = Some(Instant::now()),
            () = host_ports.changed() => repair = Some(Instant::now()),
            () = tokio::time::sleep_until(repair.unwrap_or_else(Instant::now)), if repair.is_some() => {
                repair = pods.lock().await.repair_tables().err().map(|error| {
                    tracing::warn!(%error, "failed to repair the pods' nftables tables, retrying");
                    Instant::now() + RETRY
                });
            }
            Some(_) = tasks.join_next() => {}
            accepted = listener.accept(), if tasks.len() < MAX_CONNECTIONS => match accepted {
                Ok((stream, _)) => {
                    tasks.spawn(converse(stream, pods.clone()));
                }
                Err(error) => {
                    tracing::warn!(%error, "failed to accept a CNI connection, retrying");
                    tokio::time::sleep(Duration::from_millis(100)).await;
                }
            },
        }
    }
    // Requests in progress are completed, so that no pod is left half connected.
    while tasks.join_next().await.is_some() {}
}

async fn converse(stream: UnixStream, pods: Arc<Mutex<Pods>>) {
    let (read, mut write) = stream.into_split();
    let mut line = String::new();
    let reading = async { BufReader::new(read.take(LONGEST)).read_line(&mut line).await };
    if !matches!(tokio::time::timeout(REQUEST_TIMEOUT, reading).await, Ok(Ok(length)) if length > 0) {
        return;
    }
    let answer = match serde_json::from_str(&line) {
        Ok(question) => answer(&pods, question).await,
        Err(error) => {
            Err(Failure::new(Failure::UNREADABLE, "the agent cannot read the question").because(error))
        }
    };
    if let Err(failure) = &answer {
        tracing::warn!(%failure, "failed to serve a CNI request, returning the error to the runtime");
    }
    let sending = async {
        let mut text = serde_json::to_vec(&answer)?;
        text.push(b'\n');
        write.write_all(&text).await
    };
    // A plugin that is gone will be called again.
    let _ = tokio::time::timeout(REQUEST_TIMEOUT, sending).await;
}

async fn answer(pods: &Mutex<Pods>, question: Question) -> Answer {
    pods.lock().await.follow_networks();
    let done = match question {
        Question::Add(attachment) => return policy::add(pods, attachment).await,
        Question::Del(attachment) => pods.lock().await.remove(&attachment.key).await,
        Question::Check(attachment, addresses) => pods.lock().await.check(&attachment, &addresses).await,
        Question::Gc(valid) => pods.lock().await.collect(&valid).await,
        Question::Status => pods.lock().await.status(),
    };
    done.map(|()| None)
}
