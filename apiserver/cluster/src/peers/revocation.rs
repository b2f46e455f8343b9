//! Keeps former members out: follows the [`RevocationList`], closes the connections that it names, and answers a former
//! member with nothing but the news of its removal.
//!
//! A server computes the list from its store. A witness has none, and a server without a leader an old one, so these ask
//! the other members. The list is saved, and holds from the first connection after a restart.

use std::io;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures::future::join_all;
use litek8s_raft::{Peer, Replica};
use tokio::io::{AsyncReadExt, BufStream};
use tokio::time::{sleep, timeout};

use super::link::{Io, Stream, within};
use super::message::{self, Call, Opening};
use super::revocable::{Credential, Revocable};
use super::{Peers, REPORT_TIMEOUT, lock};
use crate::roster::RevocationList;
use crate::subject::Subject;
use crate::wire;

const INTERVAL: Duration = Duration::from_millis(500);
/// How long the connection of a former member is kept. If it were closed at once, that member would dial without pause.
const REFUSAL_TIMEOUT: Duration = Duration::from_secs(2);
/// The longest message that is read from a former member, in bytes.
const MAX_REFUSED_MESSAGE: u64 = 64 << 10;
/// The pause before a member is asked again whether it refuses another.
const CONFIRMATION_INTERVAL: Duration = Duration::from_millis(100);

impl Peers {
    /// Never returns.
    pub(crate) async fn follow_revocations(self: Arc<Self>, replica: Replica) {
        loop {
            let list = self.newest_list(&replica).await;
            self.enforce(list, replica.members());
            sleep(INTERVAL).await;
        }
    }

    async fn newest_list(&self, replica: &Replica) -> RevocationList {
        let status = replica.status();
        if status.in_touch {
            if status.caught_up && self.local.api.is_some() {
                return RevocationList::read(replica, &replica.view());
            }
            if let Some(leader) = status.leader
                && let Some(list) = self.list_of(leader).await
                && list.revision > 0
            {
                return list;
            }
        }
        let asked: Vec<_> = self.paths().into_keys().map(|member| self.list_of(member)).collect();
        let lists = join_all(asked).await.into_iter().flatten().chain([self.revocation_list()]);
        lists.max_by_key(|list| list.revision).unwrap_or_default()
    }

    async fn list_of(&self, member: u64) -> Option<RevocationList> {
        let answer = self.current(member).ok()?.link.call(message::encode(&Call::RevocationList));
        let answer = within(self.timeout(member, 1, REPORT_TIMEOUT), answer).await.ok()?;
        message::decode(&answer).filter(|list: &RevocationList| list.cluster == self.identity.cluster)
    }

    /// The list in force. One that was saved before a recovery does not count.
    pub(super) fn revocation_list(&self) -> RevocationList {
        let saved = self.addresses.borrow().revoked.clone();
        if saved.cluster == self.identity.cluster { saved } else { RevocationList::default() }
    }

    /// Puts `list` in force, and closes the connections of those whom it refuses or whose CA was retired.
    pub(super) fn enforce(&self, list: RevocationList, members: Vec<Peer>) {
        self.addresses.send_if_modified(|book| std::mem::replace(&mut book.revoked, list.clone()) != list);
        lock(&self.members).clone_from(&members);
        lock(&self.credentials).retain(|credential| {
            let Some(credential) = credential.upgrade() else { return false };
            let reason = if list.refuses(&credential.subject, &members) {
                "it was removed"
            } else if credential.has_lost_its_ca(&*self.tls.verifier) {
                "its CA was replaced"
            } else {
                return true;
            };
            tracing::info!(server = credential.subject.name, reason, "closing a connection");
            credential.revoked.raise();
            false
        });
    }

    pub(super) fn is_removed(&self, subject: &Subject) -> bool {
        self.revocation_list().refuses(subject, &lock(&self.members))
    }

    /// Whether a connection from `subject` is refused. Members of another cluster are still dialled, because their
    /// answers tell a server that its cluster was recovered without it.
    pub(crate) fn refuses(&self, subject: &Subject) -> bool {
        self.is_removed(subject) || subject.is_of_other_cluster(self.identity.cluster)
    }

    pub(super) fn refuses_id(&self, id: u64) -> bool {
        self.revocation_list().refuses_id(id, &lock(&self.members))
    }

    /// `stream`, which fails when `credential` is revoked.
    pub(crate) fn revocable(&self, stream: impl Io + 'static, credential: Credential) -> Stream {
        let credential = Arc::new(credential);
        lock(&self.credentials).push(Arc::downgrade(&credential));
        Box::new(BufStream::new(Revocable::new(stream, credential)))
    }

    /// Serves the connection of a former member. It gets no link and no stream, and none of its calls reaches Raft.
    pub(crate) async fn refuse(&self, stream: impl Io) -> io::Result<()> {
        let mut stream = BufStream::new(stream);
        let answering = async {
            while let Some((id, request)) = wire::read(&mut (&mut stream).take(MAX_REFUSED_MESSAGE)).await? {
                let answer = match message::decode::<Opening>(&request) {
                    Some(Opening::Hello) => message::encode(&self.identity),
                    Some(Opening::Link { .. }) => continue,
                    Some(Opening::Port(_) | Opening::Forward(_) | Opening::Callback(_)) => break,
                    None => self.refuse_call(request).await,
                };
                wire::write(&mut stream, id, &answer).await?;
            }
            io::Result::Ok(())
        };
        timeout(REFUSAL_TIMEOUT, answering).await?
    }

    async fn refuse_call(&self, request: Bytes) -> Bytes {
        // A server may be the one that reports its own removal.
        if let Some(Call::Refuses(id)) = message::decode(&request) {
            return message::encode(&self.refuses_id(id));
        }
        (self.refusal)(request).await
    }

    /// Waits until `member` says that it refuses the former member `removed`. Returns false if it runs a version that
    /// refuses nobody. The caller sets the time limit.
    pub async fn confirms_removal(self: &Arc<Self>, member: &Peer, removed: u64) -> bool {
        loop {
            let refuses = if member.id == self.identity.member {
                Some(self.refuses_id(removed))
            } else {
                let answer = self.call(member, message::encode(&Call::Refuses(removed))).await;
                answer.map_or(Some(false), |answer| message::decode(&answer))
            };
            if refuses != Some(false) {
                return refuses.is_some();
            }
            sleep(CONFIRMATION_INTERVAL).await;
        }
    }
}
