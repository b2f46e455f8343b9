//! Writes the status of each BgpPeer from the reports in the agents' Leases. The kind is not watched before a VipNetwork is
//! advertised, and no placement waits for it.
//!
//! # Reasons: BgpPeer
//!
//! - `Established`: At least one node has a session.
//! - `Connecting`: The router has not answered yet.
//! - `Unused`: No live node connects to this router.

use std::collections::BTreeMap;
use std::time::Duration;

use jiff::Timestamp;
use kube::api::{Patch, PatchParams};
use kube::{Api, ResourceExt};
use litek8s_client::Selector;
use litek8s_crds::{BgpPeer, BgpPeerStatus, BgpSession, Finding, names};
use serde_json::json;

use crate::runtime::{Cache, Trigger, Verdict, Watches, brief, condition, few, outage};
use crate::vip::inputs::Objects;

const RETRY_INTERVAL: Duration = Duration::from_secs(5);
/// How many characters of an agent's message a condition repeats.
const MAX_MESSAGE: usize = 512;

pub(crate) struct PeerStatuses {
    watches: Watches,
    trigger: Trigger,
    manager: String,
    peers: Option<Cache<BgpPeer>>,
}

impl PeerStatuses {
    pub(crate) fn new(watches: Watches, trigger: Trigger, manager: String) -> Self {
        Self { watches, trigger, manager, peers: None }
    }

    /// Returns when to try again, if a write has failed.
    pub(crate) async fn write(&mut self, objects: &Objects, now: Timestamp) -> Option<Duration> {
        if self.peers.is_none() && objects.networks.iter().any(|network| network.spec.bgp.is_some()) {
            self.peers = Some(self.watches.subscribe(Selector::all(), self.trigger.on_change()));
        }
        let peers = self.peers.as_ref()?.all();
        let outages = outage::judge(&objects.nodes, &objects.leases, now).0;
        let api = Api::<BgpPeer>::all(self.watches.client());
        let parameters = PatchParams { field_manager: Some(self.manager.clone()), ..PatchParams::default() };
        let mut retry = None;
        for peer in peers {
            let name = peer.name_any();
            let reports: Vec<_> = (objects.leases.iter())
                .filter(|lease| !outages.contains_key(&lease.node))
                .filter_map(|lease| Some((lease.node.as_str(), lease.bgp_sessions.as_ref()?.get(&name)?)))
                .collect();
            let status = status(&peer, &reports, now);
            if peer.status.as_ref() == Some(&status) {
                continue;
            }
            let body = json!({"metadata": {"resourceVersion": peer.resource_version()}, "status": status});
            match api.patch_status(&name, &parameters, &Patch::Merge(&body)).await {
                Ok(_) => {}
                // The object has changed: the watch will report it.
                Err(kube::Error::Api(status)) if status.is_not_found() || status.is_conflict() => {}
                Err(error) => {
                    tracing::warn!(
                        name,
                        error = brief(&error),
                        retry = true,
                        "failed to write the status of a BgpPeer, retrying"
                    );
                    retry = Some(RETRY_INTERVAL);
                }
            }
        }
        retry
    }
}

/// `reports` are those of the live nodes, each with its name.
fn status(peer: &BgpPeer, reports: &[(&str, &BgpSession)], now: Timestamp) -> BgpPeerStatus {
    let established = reports.iter().filter(|(_, session)| session.established).count();
    let sessions = format!("{established}/{}", reports.len());
    let (ready, degraded) = match (established, problems(reports)) {
        (0, Some(problems)) => (problems, None),
        (0, None) if reports.is_empty() => {
            let message = "no live node connects to this router: check spec.nodeSelector, and that a VipNetwork of the \
                 same address family has spec.bgp";
            (Verdict::new(false, "Unused", message), None)
        }
        (0, None) => (Verdict::new(false, "Connecting", "the router has not answered yet"), None),
        (_, problems) => {
            (Verdict::new(true, "Established", format!("{sessions} nodes have a session")), problems)
        }
    };
    let degraded = degraded
        .map_or_else(|| Verdict::new(false, &ready.reason, ""), |found| Verdict { good: true, ..found });
    let mut status = peer.status.clone().unwrap_or_default();
    status.conditions = [(names::CONDITION_READY, ready), (names::CONDITION_DEGRADED, degraded)]
        .map(|(kind, verdict)| condition(kind, &verdict, peer.metadata.generation, &status.conditions, now))
        .into();
    status.observed_generation = peer.metadata.generation;
    status.sessions = sessions;
    status
}

/// Each problem once, with its nodes. Those that prevent a session come first, and the first gives the reason.
fn problems(reports: &[(&str, &BgpSession)]) -> Option<Verdict> {
    let mut nodes: BTreeMap<(bool, &Finding), Vec<&str>> = BTreeMap::new();
    for &(node, session) in reports {
        if let Some(problem) = &session.problem {
            nodes.entry((session.established, problem)).or_default().push(node);
        }
    }
    let texts = nodes.iter().map(|((_, problem), nodes)| {
        let more = if nodes.len() > 1 { format!(" and {} more", nodes.len() - 1) } else { String::new() };
        format!("{}{more}: {:.MAX_MESSAGE$}", nodes[0], problem.message)
    });
    Some(Verdict::new(false, &nodes.keys().next()?.1.reason, few(&texts.collect::<Vec<_>>())))
}
