//! Encryption as a matter of the whole cluster: the wanted key generation, the routes that raise it, and the question to
//! every member how far it is. Reports are never stored, so a member counts as encrypted only while it says so.

use std::time::Duration;

use bytes::Bytes;
use futures::future::join_all;
use http::Method;
use jiff::Timestamp;
use litek8s_machinery::status::Status;
use litek8s_raft::{Peer, Replica};
use litek8s_store::View;
use serde::{Deserialize, Serialize};
use serde_json::Value;
use tokio_util::sync::CancellationToken;

use super::exposure::NodeReport;
use super::{Encryption, Report};

use crate::membership::config_maps;
use crate::record::{Data, Record};
use crate::storage::newest;

/// The route below the path of the servers.
pub const ROUTE: &str = ":encryption";
const RECORD: Record = Record("litek8s-secrets-encryption");
const GENERATION: &str = "generation";
/// Precedes a [`Query`] and its [`Report`] on the Raft port. No version of Raft's messages begins with that byte.
const PREFIX: &[u8] = b"lk8s-encryption ";
/// How long a member may take to report.
const TIMEOUT: Duration = Duration::from_secs(3);
/// How often the leader checks whether a member lacks a key that only the leader can ask it for.
const INTERVAL: Duration = Duration::from_secs(5);

#[derive(Serialize, Deserialize)]
struct Query {
    /// The node id of the receiver, in case another member has its address by now.
    member: u64,
    /// The generation that the receiver should have at least.
    generation: u64,
}

/// The answer of all routes.
#[derive(Debug, Serialize, Deserialize)]
pub struct Survey {
    /// The generation that all members should have at least.
    pub generation: u64,
    /// All servers and witnesses.
    pub members: Vec<Member>,
    /// The nodes that run pods. A server of 0.4.0 does not send this list.
    #[serde(default)]
    pub nodes: Vec<NodeReport>,
}

/// A server or witness in a [`Survey`].
#[derive(Debug, Serialize, Deserialize)]
pub struct Member {
    /// Its name.
    pub name: String,
    /// Absent if the member gave none; `problem` says why.
    pub report: Option<Report>,
    /// Why there is no report.
    pub problem: Option<String>,
}

impl Member {
    /// Whether all its files are encrypted with a key of at least this generation.
    pub fn has_reached(&self, generation: u64) -> bool {
        self.report.as_ref().is_some_and(|report| report.complete && report.generation >= generation)
    }
}

impl Survey {
    /// Whether all members have reached the generation.
    pub fn is_complete(&self) -> bool {
        self.members.iter().all(|member| member.has_reached(self.generation))
    }

    /// Whether a member does not encrypt, and was never asked to.
    pub fn is_off(&self) -> bool {
        let mut reports = self.members.iter().filter_map(|member| member.report.as_ref());
        self.generation == 0 && reports.any(|report| report.generation == 0)
    }

    /// A member that answers can encrypt. Until all do, the upgrade may still be undone.
    fn may_turn_on(&self) -> bool {
        self.is_off() && self.members.iter().all(|member| member.report.is_some())
    }
}

fn generation(data: &Data) -> u64 {
    data.get(GENERATION).and_then(|text| text.parse().ok()).unwrap_or(0)
}

/// Whether [`handle`] has this path, which is relative to that of the servers.
pub fn handles(method: &Method, path: &str) -> bool {
    match path.strip_prefix(ROUTE) {
        Some("") => method == Method::GET,
        Some("/rotate") => method == Method::POST,
        _ => false,
    }
}

/// Answers an authorized request.
pub async fn handle(
    encryption: &Encryption,
    replica: &Replica,
    now: Timestamp,
    path: &str,
) -> Result<Value, Status> {
    if path.ends_with("/rotate") {
        rotate(encryption, replica, now).await?;
    }
    let view = newest(replica).await?;
    let survey = Survey { nodes: NodeReport::all(&view), ..survey(encryption, replica, &view).await };
    serde_json::to_value(survey).map_err(Status::internal)
}

async fn raise(replica: &Replica, now: Timestamp, next: impl Fn(u64) -> u64) -> Result<(), Status> {
    let change = |data: &mut Data| {
        data.insert(GENERATION.to_owned(), next(generation(data)).to_string());
        Ok(())
    };
    RECORD.update(replica, now, change).await
}

/// Has every member replace its key.
pub async fn rotate(encryption: &Encryption, replica: &Replica, now: Timestamp) -> Result<(), Status> {
    // New members start at 1 whatever the record says, and the record may have been deleted.
    let members = survey(encryption, replica, &replica.view()).await.members;
    let highest = members.into_iter().filter_map(|member| Some(member.report?.generation)).fold(1, u64::max);
    raise(replica, now, |wanted| wanted.max(highest).saturating_add(1)).await
}

/// The names of the members that do not confirm the wanted key.
pub async fn pending(encryption: &Encryption, replica: &Replica) -> Vec<String> {
    let Survey { generation, members, .. } = survey(encryption, replica, &replica.view()).await;
    members.into_iter().filter(|member| !member.has_reached(generation)).map(|member| member.name).collect()
}

/// Asks all members, and tells the witness the wanted generation once all servers have it. A rotation empties the
/// witness's log, which a server that is behind may need.
async fn survey(encryption: &Encryption, replica: &Replica, view: &View) -> Survey {
    let (generation, own) = (generation(&RECORD.read(view)), replica.status().node);
    let (witnesses, servers): (Vec<_>, Vec<_>) = replica.members().into_iter().partition(|peer| peer.witness);
    let mut members = join_all(servers.into_iter().map(|peer| ask(encryption, own, peer, 0))).await;
    let told = if members.iter().all(|member| member.has_reached(generation)) { generation } else { 0 };
    members.extend(join_all(witnesses.into_iter().map(|peer| ask(encryption, own, peer, told))).await);
    members.sort_by(|a, b| a.name.cmp(&b.name));
    Survey { generation, members, nodes: Vec::new() }
}

async fn ask(encryption: &Encryption, own: u64, peer: Peer, generation: u64) -> Member {
    let report = match &encryption.0.transport {
        _ if peer.id == own => Ok(encryption.report()),
        None => Err("this server has no Raft port"),
        Some(transport) => {
            let query = encode(&Query { member: peer.id, generation });
            match transport.call(&peer, query, TIMEOUT).await {
                Ok(answer) => decode(&answer).ok_or("this member sent an invalid response"),
                Err(_) => {
                    Err("this member does not answer: start it, or remove it with `litek8s server remove`")
                }
            }
        }
    };
    let problem = report.as_ref().err().map(|problem| (*problem).to_owned());
    Member { name: peer.name, report: report.ok(), problem }
}

/// Answers a call at the Raft port; `None` if it is for the replica.
pub(crate) fn answer(encryption: &Encryption, replica: &Replica, request: &[u8]) -> Option<Bytes> {
    let query = decode::<Query>(request).filter(|query| query.member == replica.status().node)?;
    encryption.want(query.generation);
    Some(encode(&encryption.report()))
}

fn encode(message: &impl Serialize) -> Bytes {
    [PREFIX, &serde_json::to_vec(message).unwrap_or_default()].concat().into()
}

fn decode<T: serde::de::DeserializeOwned>(bytes: &[u8]) -> Option<T> {
    serde_json::from_slice(bytes.strip_prefix(PREFIX)?).ok()
}

/// Keeps this server's key at the wanted generation until `stop`; on the leader also that of the witness. The leader turns
/// encryption on if it is off.
pub async fn follow(
    encryption: &Encryption,
    replica: &Replica,
    now: impl Fn() -> Timestamp,
    stop: CancellationToken,
) {
    let following = async {
        let mut changes = replica.listen(&config_maps());
        loop {
            encryption.want(generation(&RECORD.read(&replica.view())));
            changes.next().await;
        }
    };
    let telling = async {
        let mut confirmed = None;
        loop {
            tokio::time::sleep(INTERVAL).await;
            let view = replica.view();
            let wanted = (generation(&RECORD.read(&view)), replica.members());
            // Servers follow the record by themselves.
            let needs_leader = wanted.0 == 0 || wanted.1.iter().any(|peer| peer.witness);
            if !needs_leader || confirmed.as_ref() == Some(&wanted) || !replica.status().leadership.leader {
                continue;
            }
            let survey = survey(encryption, replica, &view).await;
            if survey.is_complete() {
                confirmed = Some(wanted);
            } else if survey.may_turn_on() {
                match raise(replica, now(), |wanted| wanted.max(1)).await {
                    Ok(()) => tracing::info!("all members can encrypt Secrets, turning that on"),
                    Err(error) => {
                        tracing::debug!(%error, "failed to turn on the encryption of Secrets, retrying")
                    }
                }
            }
        }
    };
    tokio::select! {
        () = stop.cancelled() => {}
        () = following => {}
        () = telling => {}
        _ = encryption.rotate(replica) => {}
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn encryption_is_turned_on_once_every_member_has_answered() {
        for (generation, reported, expected) in [
            (0, [Some(0), Some(0)], true),
            (0, [Some(0), Some(1)], true),
            (0, [Some(0), None], false),
            (0, [Some(1), Some(1)], false),
            (1, [Some(0), Some(0)], false),
        ] {
            let member = |generation: Option<u64>| Member {
                name: String::new(),
                report: generation.map(|generation| Report { generation, ..Report::default() }),
                problem: None,
            };
            let survey = Survey { generation, members: reported.map(member).into(), nodes: Vec::new() };
            assert_eq!(survey.may_turn_on(), expected, "{generation} {reported:?}");
        }
    }
}
