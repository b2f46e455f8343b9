//! Chooses the form of each renewal: a heartbeat, which a litek8s server passes to its leader, or a write of the Lease.
//! Whatever is not confirmed is followed by a write. It has no timer.

use futures::FutureExt;
use futures::future::BoxFuture;
use litek8s_client::NodeStatusWriter;
use litek8s_liveness::{AgentReport, Timeouts};

use super::lease::AgentLease;

/// The most writes between a refused heartbeat and the next one, which costs a round trip if it is refused too.
const MAX_PAUSE: u32 = 32;

/// How a renewal has succeeded.
#[derive(Debug, Clone, Copy)]
pub(super) enum Renewed {
    /// By a heartbeat, which may have renewed the node's Lease too.
    Heartbeat { digest: u64, node_lease: bool },
    /// By a write. There is no digest if the Node does not exist yet.
    Write { digest: Option<u64>, was_refused: bool },
}

/// The renewals of one session.
#[derive(Debug, Default)]
pub(super) struct Renewer {
    /// `None` unless the server is a litek8s server.
    node_status: Option<NodeStatusWriter>,
    /// The report of the previous renewal and the digest of its Lease, if it has succeeded.
    stored: Option<(AgentReport, u64)>,
    /// The writes before the next heartbeat.
    remaining: u32,
    /// The same after the last refusal.
    pause: u32,
}

impl Renewer {
    /// For a session with a litek8s server.
    pub(super) fn with_heartbeats(node_status: NodeStatusWriter) -> Self {
        Self { node_status: Some(node_status), ..Self::default() }
    }

    /// One renewal. Its result belongs into [`Self::record`].
    pub(super) fn renew<'a>(
        &mut self,
        client: &'a kube::Client,
        lease: &'a AgentLease,
        report: AgentReport,
        timeouts: Timeouts,
        must_write: bool,
    ) -> BoxFuture<'a, kube::Result<Renewed>> {
        let unchanged =
            self.stored.take().filter(|(stored, _)| *stored == report && !must_write && self.remaining == 0);
        let heartbeat = unchanged
            .zip(self.node_status.as_ref())
            .map(|((_, digest), status)| (digest, status.has_lease()));
        let renewal = async move {
            if let Some((digest, node_lease)) = heartbeat
                && let Some(node_lease) = lease.send_heartbeat(client, digest, timeouts, node_lease).await?
            {
                return Ok(Renewed::Heartbeat { digest, node_lease });
            }
            let digest = lease.renew(client, report, timeouts).await?;
            Ok(Renewed::Write { digest, was_refused: heartbeat.is_some() })
        };
        renewal.boxed()
    }

    /// Takes the result of the latest renewal. Returns whether the Node exists.
    pub(super) fn record(&mut self, report: AgentReport, renewed: Renewed) -> bool {
        if let Some((status, peers)) = self.node_status.as_ref().zip(report.peers.on_lan.as_ref()) {
            status.record_lan_peers(peers.clone());
        }
        let digest = match renewed {
            Renewed::Heartbeat { digest, node_lease } => {
                self.pause = 0;
                self.node_status.iter().filter(|_| node_lease).for_each(NodeStatusWriter::record_heartbeat);
                Some(digest)
            }
            Renewed::Write { digest, was_refused: true } => {
                self.pause = (2 * self.pause).clamp(1, MAX_PAUSE);
                self.remaining = self.pause;
                digest
            }
            Renewed::Write { digest, was_refused: false } => {
                self.remaining = self.remaining.saturating_sub(1);
                digest
            }
        };
        self.stored = digest.map(|digest| (report, digest));
        digest.is_some()
    }
}
