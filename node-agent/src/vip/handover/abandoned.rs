//! Finds the clients whose former holder is gone, and probes them.
//!
//! It sends no reset itself. A client's answer takes the way of any other segment: to an endpoint, which resets it, or to
//! the former holder if that has just returned. So a wrong guess ends no connection.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;

use litek8s_kernel::{InboundConnection, KernelError, Netns, Segment, Tapped};

use super::waiting::{Progress, WaitingClients};
use crate::resets::{self, Tap};

/// The clients that wait, and the socket that observes them. The socket is only open while there are VIPs to observe.
#[derive(Debug, Default)]
pub(super) struct AbandonedClients {
    tap: Option<Tap>,
    observed: BTreeSet<IpAddr>,
    clients: WaitingClients<Segment>,
}

impl AbandonedClients {
    /// Observes the segments to these VIPs, and no others.
    pub(super) fn observe(&mut self, vips: BTreeSet<IpAddr>) {
        if vips == self.observed {
            return;
        }
        self.observed = vips;
        if self.observed.is_empty() {
            self.tap = None;
        } else if let Err(error) = self.open() {
            self.fail(&error);
        }
    }

    /// Waits for the next segment to an observed VIP. It is cancel safe.
    pub(super) async fn receive(&mut self) -> Segment {
        if let Some(tap) = &self.tap {
            match tap.receive().await {
                Ok(segment) => return segment,
                Err(error) => self.fail(&error),
            }
        }
        std::future::pending().await
    }

    pub(super) fn record(&mut self, segment: Segment) -> Progress {
        self.clients.record(segment.connection, segment.acknowledged, segment)
    }

    /// Forgets the connections whose wait `is_over`. Probes the waiting clients of those that are `is_lost`, and the
    /// clients that a lost former holder had `listed`, which may be idle. The segments of all these must be neither
    /// dropped nor forwarded any more.
    pub(super) async fn finish(
        &mut self,
        listed: Vec<InboundConnection>,
        is_over: impl Fn(&Segment) -> bool,
        is_lost: impl Fn(&Segment) -> bool,
    ) {
        let mut lost: BTreeMap<_, _> = listed.into_iter().map(|connection| (connection, None)).collect();
        let waiting = self.clients.take(is_over).into_iter().filter(is_lost);
        lost.extend(waiting.map(|segment| (segment.connection, Some(segment))));
        if lost.is_empty() {
            return;
        }
        let vips = BTreeSet::from_iter(lost.keys().map(|connection| connection.service.ip()));
        tracing::info!(
            ?vips,
            connections = lost.len(),
            "probing the clients that waited for a former holder; connections that no node has are reset"
        );
        if let Err(error) = async { resets::probe(&Netns::current()?, &lost).await }.await {
            tracing::warn!(%error, "failed to probe the clients of a former holder, which are reset when they send again");
        }
    }

    fn open(&mut self) -> Result<(), KernelError> {
        if let Some(tap) = &self.tap {
            return tap.observe(&self.observed);
        }
        self.tap = Some(Tap::open(&Netns::current()?, Tapped::Arriving, &self.observed)?);
        Ok(())
    }

    fn fail(&mut self, error: &KernelError) {
        tracing::warn!(
            %error,
            "failed to observe the clients of a VIP that has moved; lost connections are reset when they retransmit"
        );
        self.tap = None;
    }
}
