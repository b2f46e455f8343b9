//! Client certificates that TLS accepts and the cluster no longer does: revoked ones, those of a retired CA or a former
//! member, and those of a node that was deleted or whose name is another key's. They open no request, and their streams
//! are closed.
//!
//! A request costs one comparison, and a node's two lookups besides. The rest is done once for each connection and epoch.

use std::io;
use std::pin::pin;
use std::sync::atomic::{AtomicBool, AtomicU32, Ordering};
use std::sync::{Arc, Mutex, PoisonError, Weak};
use std::task::Context;
use std::time::Duration;

use jiff::Timestamp;
use litek8s_cluster::roster;
use litek8s_machinery::status::Status;
use litek8s_raft::{Listener, Replica, Signal};
use litek8s_store::View;
use tokio_util::sync::CancellationToken;

use super::PeerCertificate;
use super::token_streams::{TokenStream, TokenStreams};
use crate::authority::Trust;
use crate::node_keys::{self, Name, Seen};
use crate::response::Failure;
use crate::storage::newest;

/// The pause after a node's certificate could not be recorded.
const RETRY: Duration = Duration::from_secs(1);

/// What is known of the certificate of one connection.
#[derive(Debug, Default)]
pub(super) struct Checks {
    /// The last epoch in which it was found neither revoked nor retired. Nothing is either in epoch 0.
    valid_in: AtomicU32,
    /// Whether it is in its node's binding, and whether a task is putting it there.
    recorded: AtomicBool,
    recording: AtomicBool,
    /// Whether the connection is among the [`OpenStreams`].
    has_streams: AtomicBool,
    withdrawn: Signal,
}

impl PeerCertificate {
    /// Checks that the cluster has not withdrawn the certificate. An expired one is no credential, and passes.
    ///
    /// # Errors
    /// 401 with the reason and the next step.
    pub(crate) async fn check(
        self: &Arc<Self>,
        trust: &Trust,
        replica: &Replica,
        now: Timestamp,
        shutdown: &CancellationToken,
    ) -> Result<(), Failure> {
        if self.user(now.as_second()).is_err() {
            return Ok(());
        }
        self.check_epoch(trust)?;
        let is_bound = match self.check_holder(replica, &replica.view()) {
            Ok(is_bound) => is_bound,
            // It may have joined through another server a moment ago.
            Err(_) => self.check_holder(replica, &newest(replica).await?)?,
        };
        if self.node.is_some() && !(is_bound && self.checks.recorded.load(Ordering::Relaxed)) {
            self.record(replica, now, shutdown);
        }
        Ok(())
    }

    /// The same for a certificate that a client has shown elsewhere. It records nothing.
    pub(crate) fn is_withdrawn(&self, trust: &Trust, replica: &Replica, view: &View) -> bool {
        self.check_epoch(trust).and_then(|()| self.check_holder(replica, view)).is_err()
    }

    fn check_epoch(&self, trust: &Trust) -> Result<(), Failure> {
        if self.checks.valid_in.load(Ordering::Relaxed) == trust.epoch() {
            return Ok(());
        }
        let reason = if trust.is_retired(&self.der) {
            "was issued by a CA that was replaced"
        } else if self.member.is_none() && trust.is_revoked(&self.user.name, self.epoch) {
            "was revoked"
        } else {
            self.checks.valid_in.store(trust.epoch(), Ordering::Relaxed);
            return Ok(());
        };
        let next = "copy a valid admin.kubeconfig from any server";
        Err(Status::unauthorized(&format!("Unauthorized: the client certificate {reason}; {next}")))
    }

    /// Checks that a member or node still belongs to the cluster. Returns whether a node's binding is complete.
    fn check_holder(&self, replica: &Replica, view: &View) -> Result<bool, Failure> {
        if self.member.as_ref().is_some_and(|member| !roster::is_member(replica, view, member)) {
            return Err(Status::unauthorized(
                "Unauthorized: this server or witness is not a member of the cluster. To join again, first run \
                 `litek8s server reset` with its --data-dir",
            ));
        }
        let Some((keys, own)) = &self.node else { return Ok(true) };
        let reason = match keys.name(view) {
            Name::Unbound => return Ok(false),
            Name::Bound { key, previous_key, complete } if key == own || previous_key == Some(own) => {
                return Ok(complete || key != own);
            }
            Name::Bound { .. } => "this node's name is registered with a different key",
            Name::Deleted => "this Node was deleted; joining again needs a valid token",
        };
        Err(Status::unauthorized(&format!("Unauthorized: {reason}")))
    }

    /// Records the certificate in its node's binding. No request waits for that, so reads go on without a quorum.
    fn record(self: &Arc<Self>, replica: &Replica, now: Timestamp, shutdown: &CancellationToken) {
        if self.checks.recording.swap(true, Ordering::Relaxed) {
            return;
        }
        let (peer, replica) = (self.clone(), replica.clone());
        tokio::spawn(shutdown.clone().run_until_cancelled_owned(async move {
            let Some((keys, key)) = &peer.node else { return };
            let seen = Seen { epoch: peer.epoch, not_after: peer.not_after, from: peer.source };
            if node_keys::record(&replica, now, keys, key, seen).await.is_ok() {
                peer.checks.recorded.store(true, Ordering::Relaxed);
            } else {
                tokio::time::sleep(RETRY).await;
            }
            peer.checks.recording.store(false, Ordering::Relaxed);
        }));
    }
}

/// The watches, tunnels and other streams, which end with their credentials.
#[derive(Debug, Default)]
pub(crate) struct OpenStreams {
    /// The connections with a client certificate that have carried one.
    certificates: Mutex<Vec<Weak<PeerCertificate>>>,
    pub(crate) tokens: TokenStreams,
}

impl OpenStreams {
    pub(crate) fn add(&self, peer: &Arc<PeerCertificate>) {
        if !peer.checks.has_streams.swap(true, Ordering::Relaxed) {
            self.certificates.lock().unwrap_or_else(PoisonError::into_inner).push(Arc::downgrade(peer));
        }
    }

    /// Closes the connections whose certificates are withdrawn, and forgets those that have ended.
    pub(crate) fn close_withdrawn(&self, trust: &Trust, replica: &Replica, view: &View) {
        self.certificates.lock().unwrap_or_else(PoisonError::into_inner).retain(|peer| {
            let Some(peer) = peer.upgrade() else { return false };
            let Err(refusal) = peer.check_epoch(trust).and_then(|()| peer.check_holder(replica, view)) else {
                return true;
            };
            tracing::info!(user = peer.user.name, reason = refusal.message, "closing a connection");
            peer.checks.withdrawn.raise();
            false
        });
    }
}

/// The part of a connection that fails it when its credential is withdrawn. It is in the socket, which outlives HTTP
/// after an upgrade.
pub(crate) struct Withdrawal {
    signal: Signal,
    listener: Listener,
    /// Keeps the connection among the [`OpenStreams`].
    _credential: Arc<dyn Send + Sync>,
}

impl Withdrawal {
    pub(crate) fn of(peer: &Arc<PeerCertificate>) -> Self {
        Self::new(&peer.checks.withdrawn, peer.clone())
    }

    pub(crate) fn of_token(stream: &Arc<TokenStream>) -> Self {
        Self::new(&stream.revoked, stream.clone())
    }

    fn new(signal: &Signal, credential: Arc<dyn Send + Sync>) -> Self {
        Self { signal: signal.clone(), listener: signal.listen(), _credential: credential }
    }

    pub(crate) fn has_happened(&self) -> bool {
        self.signal.was_raised()
    }

    /// Fails once the credential is withdrawn, and wakes the task then.
    pub(crate) fn check(&mut self, cx: &mut Context<'_>) -> io::Result<()> {
        if pin!(self.listener.next()).poll(cx).is_ready() || self.has_happened() {
            return Err(io::Error::new(
                io::ErrorKind::ConnectionAborted,
                "the client's credential is no longer valid",
            ));
        }
        Ok(())
    }
}
