//! What the agent on this machine knows. It needs neither a server nor a kubeconfig.
//!
//! # Reasons: doctor: nodes
//!
//! - `NoAgent`: No agent is running on the node.
//! - `AgentUnreachable`: The agent does not answer, or `--local` was run without root.
//! - `NoServer`, `PeerUnreachable`: The local agent reaches no server, or not all other nodes.
//! - `CheckpointDamaged`: A file with the local agent's saved state is damaged.
//! - `ComponentFailed`: A part of the local agent has failed.

use std::time::Duration;

use anyhow::{Context, bail, ensure};
use litek8s_client::diagnostics::{AgentStatus, Entry, Kind, LOCK_SOCKET, SOCKET, State};
use tokio::io::AsyncReadExt;

use crate::report::describe;
use crate::{Area, Finding, Report, Severity, kernel};

/// The agent itself waits up to 2 s for its server.
const TIMEOUT: Duration = Duration::from_secs(10);
const MAX_BYTES: u64 = 16 << 20;
const SEE_LOG: &str = "check the agent's log with `journalctl -u litek8s-agent`";
pub(crate) const NO_AGENT: &str = "no agent runs on this machine";

/// The status of the agent in this network namespace; `None` if none runs.
pub(crate) async fn ask() -> anyhow::Result<Option<AgentStatus>> {
    let Some(stream) = connect(SOCKET).await? else {
        ensure!(
            connect(LOCK_SOCKET).await?.is_none(),
            "the agent is still starting, or is too old to report its status"
        );
        return Ok(None);
    };
    let (mut stream, mut json) = (stream.take(MAX_BYTES), Vec::new());
    let Ok(read) = tokio::time::timeout(TIMEOUT, stream.read_to_end(&mut json)).await else {
        bail!(
            "the agent did not answer within {} s; it is suspended, or the machine is overloaded",
            TIMEOUT.as_secs()
        );
    };
    ensure!(
        read.context("failed to read the agent's status")? > 0,
        "only root can read the agent's status: use sudo"
    );
    serde_json::from_slice(&json).map(Some).context("failed to parse the agent's status")
}

/// Agents run only on Linux.
#[cfg(not(target_os = "linux"))]
async fn connect(_: &str) -> anyhow::Result<Option<tokio::io::Empty>> {
    Ok(None)
}

#[cfg(target_os = "linux")]
async fn connect(socket: &str) -> anyhow::Result<Option<tokio::net::UnixStream>> {
    let stream = match tokio::net::UnixStream::connect(socket).await {
        Err(error) if error.kind() == std::io::ErrorKind::ConnectionRefused => return Ok(None),
        connected => connected.context("failed to connect to the agent")?,
    };
    // Any user can bind an abstract name.
    let user = stream.peer_cred()?.uid();
    ensure!(user == 0, "the socket {} belongs to user {user}, not to an agent", socket.replace('\0', "@"));
    Ok(Some(stream))
}

pub(crate) fn lacks_server(status: &AgentStatus) -> bool {
    status.entries.iter().any(|entry| entry.kind == Kind::Server && entry.state != State::Ok)
}

/// Adds the result of [`ask`]. `missing` is how much it matters if there is no status.
pub(crate) fn check(asked: anyhow::Result<Option<AgentStatus>>, missing: Severity, report: &mut Report) {
    let finding = |reason, message| Finding::new(missing, Area::Nodes, "this machine", reason, message);
    match asked {
        Ok(Some(status)) => {
            let kinds = status.entries.chunk_by(|a, b| a.kind == b.kind);
            report.findings.extend(kinds.filter_map(|entries| failure(&status.node, entries)));
            report.agent = Some(status);
        }
        Ok(None) => report.add(finding("NoAgent", NO_AGENT.to_owned()).with_cure(
            "if this machine is a node, run `systemctl status litek8s-agent`; pods keep running without \
             the agent",
        )),
        Err(error) => report.add(finding("AgentUnreachable", format!("{error:#}"))),
    }
}

/// One finding for all failed entries of a kind.
fn failure(node: &str, entries: &[Entry]) -> Option<Finding> {
    let failed: Vec<&Entry> = entries.iter().filter(|entry| entry.state == State::Failed).collect();
    let first = failed.first()?;
    let (area, reason, cure) = match first.kind {
        Kind::Server => (
            Area::Servers,
            "NoServer",
            "check this site's internet connection, and that a majority of the servers is running; until \
             then the node keeps working as listed above",
        ),
        Kind::Peer => (
            Area::Mesh,
            "PeerUnreachable",
            "check the other node's power and the network between the two nodes; until then, traffic \
                 avoids that node",
        ),
        Kind::Checkpoint => (
            Area::Nodes,
            "CheckpointDamaged",
            "the agent rewrites this file when it reaches a server, and whatever needs the file waits \
             until then; unless the file has expired, check the disk",
        ),
        Kind::Kernel => (Area::Nodes, kernel::REASON, kernel::FIX),
        Kind::Pod => (Area::Runtime, "PodFailed", SEE_LOG),
        Kind::Vip | Kind::Gateway => (Area::Vips, "ComponentFailed", SEE_LOG),
        Kind::Services | Kind::Dns | Kind::Policy | Kind::Other => (Area::Nodes, "ComponentFailed", SEE_LOG),
    };
    let more = if failed.len() > 1 { format!("; and {} more", failed.len() - 1) } else { String::new() };
    let message = format!("{}{more}", describe(first));
    Some(Finding::new(Severity::Error, area, format!("Node {node}"), reason, message).with_cure(cure))
}

#[cfg(test)]
mod tests {
    use litek8s_client::diagnostics::Diagnostics;

    use super::*;
    use crate::fixture::found;

    #[test]
    fn the_failed_entries_of_a_kind_are_one_finding_while_they_last() {
        let diagnostics = Diagnostics::default();
        diagnostics.register(|| ["b", "c"].map(|peer| Entry::failed(Kind::Peer, peer, "lost")).to_vec());
        let slot = diagnostics.slot();
        slot.set([
            Entry::failed(Kind::Checkpoint, "/a", "empty"),
            Entry::waiting(Kind::Pod, "n/db", "a server"),
        ]);
        let findings = || {
            let status = AgentStatus::new("a", diagnostics.collect());
            found(|report| check(Ok(Some(status)), Severity::Error, report))
        };
        assert_eq!(findings(), ["error Node a: PeerUnreachable", "error Node a: CheckpointDamaged"]);
        drop(slot);
        assert_eq!(findings(), ["error Node a: PeerUnreachable"]);
    }

    #[test]
    fn an_entry_of_a_later_release_is_printed_and_not_called_ok() {
        let json = r#"{"node":"a","entries":[{"kind":"disk","name":"","state":"slow","message":"a\nb"}]}"#;
        let mut report = Report::default();
        check(Ok(serde_json::from_str(json).unwrap()), Severity::Error, &mut report);
        assert_eq!(report.to_string(), "Status reported by the agent of a:\nother       waiting  a\\nb\n");
    }
}
