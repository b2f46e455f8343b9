//! This node's BGP sessions: one speaker for each BgpPeer that one of its VipNetworks is advertised to. Without such a
//! network there is no watch, task or socket. Only VIPs that a pass has put into the kernel are advertised.

mod peers;
mod status;

use std::collections::BTreeMap;
use std::net::IpAddr;
use std::path::Path;
use std::sync::Arc;

use futures::future::join_all;
use litek8s_bgp::{Peer, Routes, Speaker};
use litek8s_daemon::metrics::{Gauges, Metrics};
use litek8s_kubelet::node_key::NodeKey;
use tokio::sync::Notify;
use tokio::time::Instant;

use crate::vip::advertisement::Advertisement;
pub(crate) use peers::{PeerSource, Peers};
pub(crate) use status::{Coverage, Sessions};
use status::{Networks, PeerStatus};

/// The speakers, and what they are given.
pub(crate) struct Bgp {
    pub(super) source: PeerSource,
    /// The routes of the last pass.
    pub(super) routes: BTreeMap<IpAddr, Advertisement>,
    pub(super) sessions: Sessions,
    speakers: BTreeMap<String, (Peer, Speaker)>,
    status_changed: Arc<Notify>,
    gauges: Gauges,
}

impl Bgp {
    pub(super) fn new(source: PeerSource, metrics: &Metrics) -> Self {
        let gauges = Gauges::default();
        gauges.register(metrics);
        Self {
            source,
            routes: BTreeMap::new(),
            sessions: Sessions::default(),
            speakers: BTreeMap::new(),
            status_changed: Arc::default(),
            gauges,
        }
    }

    /// Returns when a pass is needed. Cancel-safe.
    pub(super) async fn changed(&mut self) {
        tokio::select! {
            () = self.source.changed() => {}
            () = self.status_changed.notified() => {}
        }
    }

    /// Starts, updates and ends speakers to match the peers and routes, and reads their states.
    pub(super) fn apply(&mut self, now: Instant) {
        let peers = &self.source.peers;
        let mut statuses = BTreeMap::new();
        let mut before = std::mem::take(&mut self.speakers);
        for (name, config) in peers.iter().filter(|(_, config)| !self.source.is_waiting_for_key(config)) {
            let own = self.routes.iter().filter(|(_, route)| config.networks.contains(&route.network));
            let routes: Routes = own.map(|(address, route)| (*address, route.attributes())).collect();
            let count = routes.len();
            let state = match config.peer(name, peers) {
                Ok(peer) => {
                    // A session whose settings change restarts gracefully, unless the router sees another neighbour then.
                    let is_same_session = before.get(name).is_some_and(|(old, speaker)| {
                        let keeps_source = [None, old.source, speaker.status().source].contains(&peer.source);
                        old.address == peer.address && keeps_source
                    });
                    let running = if is_same_session { before.remove(name) } else { None };
                    let speaker = match running.filter(|(old, _)| *old == peer) {
                        Some((_, speaker)) => {
                            speaker.advertise(routes);
                            speaker
                        }
                        None => Speaker::spawn(peer.clone(), routes, self.status_changed.clone()),
                    };
                    let status = speaker.status();
                    self.speakers.insert(name.clone(), (peer, speaker));
                    Ok(status)
                }
                Err(problem) => Err(problem),
            };
            statuses.insert(name.clone(), PeerStatus::new(config, state, count));
        }
        for (_, speaker) in before.into_values() {
            tokio::spawn(speaker.cease());
        }
        let in_use = self.routes.values().map(|route| route.network.as_str()).collect();
        let networks = Networks { all: &self.source.networks, unserved: &self.source.unserved, in_use };
        self.sessions.update(statuses, &networks, self.source.is_listed(), now);
        self.gauges.set(self.sessions.gauges());
    }

    /// Makes the routers drop this node's routes, which they would keep for a restart otherwise.
    pub(super) async fn cease(&mut self) {
        let speakers = std::mem::take(&mut self.speakers);
        let ending: Vec<_> = speakers.into_values().map(|(_, speaker)| speaker.cease()).collect();
        join_all(ending).await;
    }
}

/// Withdraws the routes that an agent which has ended left with these peers.
pub(super) async fn withdraw(peers: &Peers, state_dir: &Path) {
    let mut peers = peers.clone();
    if !peers.is_empty()
        && let Some(key) = NodeKey::read(state_dir).await
    {
        peers.values_mut().for_each(|peer| peer.use_key(key));
    }
    let mut withdrawals = Vec::new();
    for (name, config) in &peers {
        let Ok(peer) = config.peer(name, &peers) else { continue };
        withdrawals.push(async move {
            if let Err(error) = litek8s_bgp::withdraw(peer).await {
                tracing::warn!(peer = name.as_str(), %error, "failed to withdraw BGP routes; they expire after the graceful restart time");
            }
        });
    }
    join_all(withdrawals).await;
}
