//! The messages between servers, in a binary encoding of our own, so that the wire format does not depend on openraft's
//! types.
//!
//! A request is `version, cluster, receiver, sender, sender's address, kind, body`. An answer starts with a tag: `0` is
//! followed by the body and `1` by the reason of a failure; `2`, followed by a time, says that the cluster was
//! recovered without the sender then; `3` says that the sender is not a member.
//!
//! The answer to an append ends with a tag that says whether the disk is nearly full. Servers that do not know the tag
//! neither send nor read it. The same holds for the number in the answer to a hello: the milliseconds in which the
//! receiver reaches a quorum.

use std::io;
use std::time::{Duration, SystemTime};

use bytes::Bytes;
use litek8s_store::codec::{Reader, Writer};
use litek8s_store::{DecodeError, Entry, Outcome};
use openraft::errors::{NetworkError, RPCError};
use openraft::raft::{AppendEntriesRequest, VoteRequest, VoteResponse};
use openraft::raft::{AppendError, AppendResult, TransferLeaderRequest};
use openraft::vote::{RaftLeaderId, RaftVote as _};

use crate::log::{Kind, Position, Record};
use crate::storage::{to_entry, to_record};
use crate::types::{LeaderId, LogId, RaftVote, TypeConfig};

const VERSION: u8 = 2;

/// The sender and the receiver of a request.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Envelope {
    pub(crate) cluster: u128,
    pub(crate) receiver: u64,
    pub(crate) sender: u64,
    /// The address at which the others reach the sender.
    pub(crate) address: String,
}

/// A request of one server to another.
pub(crate) enum Request {
    Append(AppendEntriesRequest<TypeConfig>),
    Vote(VoteRequest<TypeConfig>),
    PreVote(VoteRequest<TypeConfig>),
    Piece(Piece),
    Transfer(TransferLeaderRequest<TypeConfig>),
    /// To the leader: append the entry, and answer the index at which it was applied and its outcome.
    Propose(Entry),
    /// To the leader: which index must be applied before a read that starts now (ReadIndex).
    ReadIndex,
    /// Checks that the receiver is the expected server of the expected cluster.
    Hello,
}

/// A follower's answer to an append.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum Appended {
    Success,
    /// It has the entries only up to this one.
    PartialSuccess(Option<LogId>),
    /// It lacks the entry before the first one.
    Conflict,
    HigherVote(RaftVote),
}

impl Appended {
    /// From openraft's result for a request that ends with the entry `last`.
    pub(crate) fn from_result(result: AppendResult<TypeConfig>, last: Option<LogId>) -> Self {
        match result {
            Ok(accepted) if accepted >= last => Self::Success,
            Ok(accepted) => Self::PartialSuccess(accepted),
            Err(AppendError::Conflict { log_id: _, hint: _ }) => Self::Conflict,
            Err(AppendError::HigherVote(vote)) => Self::HigherVote(vote),
        }
    }

    /// For openraft, as the result of a request with the entries after `previous`, up to `last`.
    pub(crate) fn into_result(
        self,
        previous: Option<LogId>,
        last: Option<LogId>,
    ) -> Result<AppendResult<TypeConfig>, RPCError<TypeConfig>> {
        Ok(match (self, previous) {
            (Self::Success, _) => Ok(last),
            (Self::PartialSuccess(accepted), _) => Ok(accepted),
            (Self::HigherVote(vote), _) => Err(AppendError::HigherVote(vote)),
            (Self::Conflict, Some(log_id)) => Err(AppendError::Conflict { log_id, hint: None }),
            (Self::Conflict, None) => {
                let error = io::Error::other("it reports a conflict before the first entry of the log");
                return Err(RPCError::Network(NetworkError::new(&error)));
            }
        })
    }

    pub(crate) fn is_conflict(&self) -> bool {
        *self == Self::Conflict
    }
}

/// The entry with which a request ends, or after which an empty one stands.
pub(crate) fn last_entry(request: &AppendEntriesRequest<TypeConfig>) -> Option<LogId> {
    request.entries.last().map(|entry| entry.log_id).or(request.prev_log_id)
}

/// A piece of a snapshot's file. Pieces are sent in order.
pub(crate) struct Piece {
    pub(crate) vote: RaftVote,
    /// The same for all pieces of one transfer.
    pub(crate) transfer: u128,
    pub(crate) offset: u64,
    pub(crate) last: bool,
    pub(crate) bytes: Bytes,
}

/// The result of a proposal that was forwarded to the leader.
#[derive(Debug)]
pub(crate) enum Forwarded {
    /// It was applied, at this index.
    Applied(u64, Outcome),
    /// It was not appended, because the receiver does not lead or its disk is too far behind.
    NotLeading,
    /// It was not appended, for this reason, and a retry would not help. A server that does not know this answer takes it
    /// for `Unknown`.
    Refused(String),
    /// It was appended and may be lost, or there was no answer: whether it was or will be applied is unknown.
    Unknown(String),
}

impl Request {
    /// Whether the leader accepts this request from members only.
    pub(crate) fn is_for_members(&self) -> bool {
        matches!(self, Self::Vote(_) | Self::PreVote(_) | Self::Propose(_) | Self::ReadIndex)
    }

    pub(crate) fn encode(&self, envelope: &Envelope) -> Bytes {
        let mut bytes = Vec::new();
        // Writing into a vector cannot fail.
        let _ = self.write(&mut Writer::new(&mut bytes), envelope);
        bytes.into()
    }

    fn write(&self, to: &mut Writer<'_>, envelope: &Envelope) -> io::Result<()> {
        to.tag(VERSION)?;
        to.wide(envelope.cluster)?;
        to.number(envelope.receiver)?;
        to.number(envelope.sender)?;
        to.bytes(envelope.address.as_bytes())?;
        match self {
            Self::Append(request) => {
                to.tag(1)?;
                write_vote(to, &request.vote)?;
                write_id(to, request.prev_log_id)?;
                write_id(to, request.leader_commit)?;
                to.size(request.entries.len())?;
                request.entries.iter().try_for_each(|entry| write_record(to, &to_record(entry)))
            }
            Self::Vote(request) => {
                to.tag(2)?;
                write_candidate(to, request)
            }
            Self::PreVote(request) => {
                to.tag(3)?;
                write_candidate(to, request)
            }
            Self::Piece(piece) => {
                to.tag(4)?;
                write_vote(to, &piece.vote)?;
                to.wide(piece.transfer)?;
                to.number(piece.offset)?;
                to.tag(u8::from(piece.last))?;
                to.bytes(&piece.bytes)
            }
            Self::Transfer(request) => {
                to.tag(5)?;
                write_vote(to, request.from_leader())?;
                to.number(*request.to_node_id())?;
                write_id(to, request.last_log_id().copied())
            }
            Self::Propose(entry) => {
                to.tag(6)?;
                to.bytes(&entry.encode())
            }
            Self::ReadIndex => to.tag(7),
            Self::Hello => to.tag(8),
        }
    }

    /// Decodes a request that is for this server of this cluster, with the sender's id and address.
    pub(crate) fn decode(
        bytes: Bytes,
        cluster: u128,
        receiver: u64,
    ) -> Result<(Self, u64, String), DecodeError> {
        let from = &mut Reader::new(bytes);
        let version = from.tag()?;
        if version != VERSION {
            return Err(from.error(format!("message version {version}")));
        }
        if from.wide()? != cluster {
            return Err(from.error("a message of another cluster"));
        }
        if from.number()? != receiver {
            return Err(from.error("a message for another server"));
        }
        let (sender, address) = (from.number()?, from.string()?.as_ref().to_owned());
        let request = match from.tag()? {
            1 => Self::Append(read_append(from)?),
            2 => Self::Vote(read_candidate(from)?),
            3 => Self::PreVote(read_candidate(from)?),
            4 => Self::Piece(Piece {
                vote: read_vote(from)?,
                transfer: from.wide()?,
                offset: from.number()?,
                last: from.tag()? == 1,
                bytes: from.bytes()?,
            }),
            5 => {
                let (vote, node, last) = (read_vote(from)?, from.number()?, read_id(from)?);
                Self::Transfer(TransferLeaderRequest::new(vote, node, last))
            }
            6 => Self::Propose(Entry::decode(from.bytes()?)?),
            7 => Self::ReadIndex,
            8 => Self::Hello,
            other => return Err(from.error(format!("message kind {other}"))),
        };
        from.finish()?;
        Ok((request, sender, address))
    }
}

/// The id of the cluster that a request is for.
pub(crate) fn cluster_of(request: &Bytes) -> Option<u128> {
    let from = &mut Reader::new(request.clone());
    from.tag().ok().filter(|version| *version == VERSION)?;
    from.wide().ok()
}

/// The error of a server whose cluster was recovered without it.
#[derive(Debug, thiserror::Error)]
#[error("the cluster was recovered without this server")]
pub(crate) struct Superseded;

/// The answer that tells a server so, with the time of the recovery.
#[derive(Debug, thiserror::Error)]
#[error("the cluster was recovered without this server")]
pub(crate) struct Recovered {
    pub(crate) at: SystemTime,
}

/// Encodes [`Recovered`], with the time in milliseconds.
pub(crate) fn recovered(at: SystemTime) -> Bytes {
    let mut bytes = vec![2];
    let since = at.duration_since(SystemTime::UNIX_EPOCH).unwrap_or_default().as_millis();
    let _ = Writer::new(&mut bytes).number(u64::try_from(since).unwrap_or(u64::MAX));
    bytes.into()
}

/// The answer of a leader to a server that is not a member.
#[derive(Debug, thiserror::Error)]
#[error("this server was removed from the cluster")]
pub(crate) struct SentAway;

/// Encodes [`SentAway`].
pub(crate) fn sent_away() -> Bytes {
    Bytes::from_static(&[3])
}

/// Encodes a successful answer with this body.
pub(crate) fn answer(body: impl FnOnce(&mut Writer<'_>) -> io::Result<()>) -> Bytes {
    let mut bytes = vec![0];
    let _ = body(&mut Writer::new(&mut bytes));
    bytes.into()
}

/// Encodes a failure with its reason.
pub(crate) fn failure(why: &str) -> Bytes {
    let mut bytes = vec![1];
    let _ = Writer::new(&mut bytes).bytes(why.as_bytes());
    bytes.into()
}

/// Returns the body of a successful answer, and any other answer as an error.
pub(crate) fn body(answer: Bytes) -> io::Result<Reader> {
    let mut from = Reader::new(answer);
    match from.tag().map_err(io::Error::other)? {
        0 => Ok(from),
        2 => {
            let since = Duration::from_millis(from.number().map_err(io::Error::other)?);
            let at = SystemTime::UNIX_EPOCH.checked_add(since).ok_or(io::ErrorKind::InvalidData)?;
            Err(io::Error::other(Recovered { at }))
        }
        3 => Err(io::Error::other(SentAway)),
        _ => Err(io::Error::other(
            from.string().map_or_else(|error| error.to_string(), |text| text.to_string()),
        )),
    }
}

pub(crate) fn write_appended(to: &mut Writer<'_>, response: &Appended) -> io::Result<()> {
    match response {
        Appended::Success => to.tag(0),
        Appended::PartialSuccess(id) => {
            to.tag(1)?;
            write_id(to, *id)
        }
        Appended::Conflict => to.tag(2),
        Appended::HigherVote(vote) => {
            to.tag(3)?;
            write_vote(to, vote)
        }
    }
}

pub(crate) fn read_appended(from: &mut Reader) -> Result<Appended, DecodeError> {
    Ok(match from.tag()? {
        0 => Appended::Success,
        1 => Appended::PartialSuccess(read_id(from)?),
        2 => Appended::Conflict,
        3 => Appended::HigherVote(read_vote(from)?),
        other => return Err(from.error(format!("answer {other}"))),
    })
}

pub(crate) fn write_voted(to: &mut Writer<'_>, response: &VoteResponse<TypeConfig>) -> io::Result<()> {
    write_vote(to, &response.vote)?;
    write_id(to, response.last_log_id)?;
    to.tag(u8::from(response.vote_granted))
}

pub(crate) fn read_voted(from: &mut Reader) -> Result<VoteResponse<TypeConfig>, DecodeError> {
    let (vote, last) = (read_vote(from)?, read_id(from)?);
    Ok(VoteResponse::new(vote, last, from.tag()? == 1))
}

pub(crate) fn write_forwarded(to: &mut Writer<'_>, forwarded: &Forwarded) -> io::Result<()> {
    match forwarded {
        Forwarded::Applied(index, outcome) => {
            to.tag(0)?;
            to.number(*index)?;
            to.bytes(&outcome.encode())
        }
        Forwarded::NotLeading => to.tag(1),
        Forwarded::Refused(why) => {
            to.tag(3)?;
            to.bytes(why.as_bytes())
        }
        Forwarded::Unknown(why) => {
            to.tag(2)?;
            to.bytes(why.as_bytes())
        }
    }
}

pub(crate) fn read_forwarded(from: &mut Reader) -> Result<Forwarded, DecodeError> {
    Ok(match from.tag()? {
        0 => Forwarded::Applied(from.number()?, Outcome::decode(from.bytes()?)?),
        1 => Forwarded::NotLeading,
        2 => Forwarded::Unknown(from.string()?.to_string()),
        3 => Forwarded::Refused(from.string()?.to_string()),
        other => return Err(from.error(format!("answer {other}"))),
    })
}

fn read_append(from: &mut Reader) -> Result<AppendEntriesRequest<TypeConfig>, DecodeError> {
    let (vote, prev_log_id, leader_commit) = (read_vote(from)?, read_id(from)?, read_id(from)?);
    let mut entries = Vec::new();
    for _ in 0..from.size()? {
        let entry = to_entry(read_record(from)?);
        entries.push(entry.map_err(|error| from.error(error.to_string()))?);
    }
    Ok(AppendEntriesRequest { vote, prev_log_id, entries, leader_commit })
}

fn write_candidate(to: &mut Writer<'_>, request: &VoteRequest<TypeConfig>) -> io::Result<()> {
    write_vote(to, &request.vote)?;
    write_id(to, request.last_log_id)?;
    to.tag(u8::from(request.leadership_transfer_from.is_some()))
}

fn read_candidate(from: &mut Reader) -> Result<VoteRequest<TypeConfig>, DecodeError> {
    let mut request = VoteRequest::new(read_vote(from)?, read_id(from)?);
    // The message says only that a leader has handed over, so the candidate's vote stands in for that leader's.
    request.leadership_transfer_from = (from.tag()? == 1).then_some(request.vote);
    Ok(request)
}

pub(crate) fn write_vote(to: &mut Writer<'_>, vote: &RaftVote) -> io::Result<()> {
    let leader = vote.leader_id();
    to.number(leader.term)?;
    to.number(leader.voted_for)?;
    to.tag(u8::from(vote.is_committed()))
}

pub(crate) fn read_vote(from: &mut Reader) -> Result<RaftVote, DecodeError> {
    let leader = LeaderId::new(from.number()?, from.number()?);
    Ok(RaftVote::from_leader_id(leader, from.tag()? == 1))
}

fn write_id(to: &mut Writer<'_>, id: Option<LogId>) -> io::Result<()> {
    let position = id.map(Position::from);
    to.optional(position.map(|position| position.term))?;
    position.map_or(Ok(()), |position| to.number(position.index))
}

fn read_id(from: &mut Reader) -> Result<Option<LogId>, DecodeError> {
    let Some(term) = from.optional()? else { return Ok(None) };
    Ok(Some(Position { term, index: from.number()? }.into()))
}

fn write_record(to: &mut Writer<'_>, record: &Record) -> io::Result<()> {
    to.tag(record.kind.code())?;
    to.number(record.position.term)?;
    to.number(record.position.index)?;
    to.bytes(&record.payload)
}

fn read_record(from: &mut Reader) -> Result<Record, DecodeError> {
    let code = from.tag()?;
    let kind = Kind::of(code).filter(|kind| kind.is_entry());
    let kind = kind.ok_or_else(|| from.error(format!("record kind {code}")))?;
    let position = Position { term: from.number()?, index: from.number()? };
    Ok(Record { kind, position, payload: from.bytes()? })
}

#[cfg(test)]
mod tests {
    use litek8s_store::{Command, GroupResource, ObjectKey, Precondition};

    use super::*;

    fn entry(index: u64) -> crate::types::RaftEntry {
        let key = ObjectKey::new(GroupResource::new("", "things"), "", "a");
        let command = Command::Delete { key, precondition: Precondition::default() };
        let entry = Entry { session: 1, sequence: 2, acknowledged: 1, bound_term: None, command };
        let payload = entry.encode().into();
        to_entry(Record { kind: Kind::Command, position: Position { term: 3, index }, payload }).unwrap()
    }

    fn envelope(cluster: u128, receiver: u64) -> Envelope {
        Envelope { cluster, receiver, sender: 5, address: "a5".to_owned() }
    }

    #[test]
    fn an_append_comes_back_to_whom_it_was_sent() {
        let vote = RaftVote::from_leader_id(LeaderId::new(3, 9), true);
        let id = |index| Some(Position { term: 2, index }.into());
        let request = AppendEntriesRequest {
            vote,
            prev_log_id: id(4),
            entries: vec![entry(5), entry(6)],
            leader_commit: id(3),
        };
        let bytes = Request::Append(request.clone()).encode(&envelope(77, 8));
        let (Request::Append(read), sender, address) = Request::decode(bytes.clone(), 77, 8).unwrap() else {
            panic!("another kind")
        };
        assert_eq!((sender, address.as_str()), (5, "a5"));
        assert_eq!((read.vote, read.prev_log_id, read.leader_commit), (vote, id(4), id(3)));
        assert_eq!(
            read.entries.iter().map(to_record).collect::<Vec<_>>(),
            request.entries.iter().map(to_record).collect::<Vec<_>>()
        );
        assert!(Request::decode(bytes.clone(), 78, 8).is_err(), "another cluster's");
        assert!(Request::decode(bytes.clone(), 77, 9).is_err(), "another server's");
        for length in 0..bytes.len() {
            assert!(Request::decode(bytes.slice(..length), 77, 8).is_err(), "{length} bytes of it");
        }
    }

    #[test]
    fn votes_and_refusals_come_back() {
        let vote = RaftVote::from_leader_id(LeaderId::new(3, 9), false);
        let mut asked = VoteRequest::new(vote, None);
        asked.leadership_transfer_from = Some(vote);
        let bytes = Request::Vote(asked.clone()).encode(&envelope(1, 2));
        let (Request::Vote(read), ..) = Request::decode(bytes, 1, 2).unwrap() else { panic!("another kind") };
        assert_eq!(read, asked);
        let voted = VoteResponse::new(vote, None, true);
        let mut from = body(answer(|to| write_voted(to, &voted))).unwrap();
        assert_eq!(read_voted(&mut from), Ok(voted));
        assert_eq!(body(failure("no")).err().unwrap().to_string(), "no");
    }
}
