//! What the states of the sessions mean for the Lease, the conditions and the metrics. Pure: times are arguments.
//!
//! # Reasons: BgpPeer
//!
//! - `NoGracefulRestart`: The router drops the routes while an agent restarts.
//! - `RoutesIgnored`: The router sends a large routing table, which is discarded.
//! - `NoBgpSession`: A node has no session, so its VIPs move to a node that has one.
//!
//! # Metrics: Agents
//!
//! - `litek8s_agent_bgp_session_up` (gauge, by `peer`): 1 when the session with the BgpPeer is established.
//! - `litek8s_agent_bgp_advertised_routes` (gauge, by `peer`): Routes that are advertised to the BGP peer.
//! - `litek8s_agent_bgp_sessions_lost_total` (counter, by `peer`): Established BGP sessions that ended.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use litek8s_bgp::Status;
use litek8s_crds::{BgpSession, Finding};
use litek8s_daemon::metrics::GaugeFamily;
use tokio::time::Instant;

use super::peers::PeerConfig;
use crate::vip::fitness::finding;

/// How long a VipNetwork may be without a session before its VIPs leave the node. When a router resets all sessions, they
/// would otherwise move to the node that reconnects first.
const RECONNECT_TIMEOUT: Duration = Duration::from_secs(5);
/// The same during a graceful restart: half the restart time, and at most this. The controller grants a silent agent the
/// other half.
const MAX_RESTART_TIMEOUT: Duration = Duration::from_secs(30);
/// How many sessions the Lease lists.
const MAX_REPORTED: usize = 64;

/// The state of one peer.
#[derive(Debug, Default)]
pub(super) struct PeerStatus {
    session: BgpSession,
    networks: BTreeSet<String>,
    routes: usize,
    sessions_lost: u32,
    /// How long the router is trusted to forward without a session.
    restart_timeout: Duration,
}

impl PeerStatus {
    /// `speaker` is its state, or why there is none.
    pub(super) fn new(config: &PeerConfig, speaker: Result<Status, Finding>, routes: usize) -> Self {
        let Status { sessions_lost, source, is_restarting, .. } = speaker.clone().unwrap_or_default();
        let restart_time = if is_restarting { config.spec.restart_time_seconds } else { 0 };
        let restart_timeout = MAX_RESTART_TIMEOUT.min(Duration::from_secs(restart_time.into()) / 2);
        let session = match speaker.map(|status| status.session) {
            Err(problem) => BgpSession::new(false, 0, Some(problem)),
            Ok(None) => BgpSession::new(false, config.spec.restart_time_seconds, None),
            Ok(Some(Err(failure))) => {
                let message = match source.filter(|_| failure.is_rejection()) {
                    Some(source) => {
                        format!("{failure} (the node connects from {source}; see sourceAddresses)")
                    }
                    None => failure.to_string(),
                };
                BgpSession::new(false, 0, Some(finding(failure.reason(), message)))
            }
            Ok(Some(Ok(established))) => {
                let problem = if established.receives_table {
                    Some((
                        "RoutesIgnored",
                        "the router sends a large routing table, which is discarded: configure the router \
                         to export no routes to the nodes",
                    ))
                } else if established.restart_time < config.spec.restart_time_seconds {
                    Some((
                        "NoGracefulRestart",
                        "the router drops the routes while an agent restarts: enable graceful restart on \
                         the router, or set restartTimeSeconds to 0",
                    ))
                } else {
                    None
                };
                BgpSession::new(
                    true,
                    established.restart_time,
                    problem.map(|(reason, text)| finding(reason, text.to_owned())),
                )
            }
        };
        let routes = if session.established { routes } else { 0 };
        Self { session, networks: config.networks.clone(), routes, sessions_lost, restart_timeout }
    }
}

/// Why no router gets the routes of a VipNetwork from this node.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum Coverage {
    /// The first attempt is under way, and the router may have the routes of the previous agent.
    Connecting,
    /// The VIPs stay for now.
    Interrupted(Finding),
    /// The node cannot serve the network.
    Lost(Finding),
}

/// The advertised VipNetworks of this node.
pub(super) struct Networks<'a> {
    pub(super) all: &'a BTreeSet<String>,
    /// Those for which no node has a session.
    pub(super) unserved: &'a BTreeSet<String>,
    /// Those with a VIP on this node.
    pub(super) in_use: BTreeSet<&'a str>,
}

/// A VipNetwork without a session.
#[derive(Debug)]
struct Uncovered {
    coverage: Coverage,
    since: Instant,
    /// Since when its VIPs have had a reason to leave; `None` while no other node could advertise them either.
    movable_since: Option<Instant>,
    /// When `coverage` changes by itself.
    deadline: Option<Instant>,
}

/// The states of all peers.
#[derive(Debug, Default)]
pub(crate) struct Sessions {
    peers: BTreeMap<String, PeerStatus>,
    uncovered: BTreeMap<String, Uncovered>,
}

impl Sessions {
    /// `is_listed`: the peers are those of the API.
    pub(super) fn update(
        &mut self,
        peers: BTreeMap<String, PeerStatus>,
        networks: &Networks<'_>,
        is_listed: bool,
        now: Instant,
    ) {
        let before = std::mem::take(&mut self.uncovered);
        for network in networks.all {
            let own = || peers.iter().filter(|(_, peer)| peer.networks.contains(network));
            if own().any(|(_, peer)| peer.session.established) {
                continue;
            }
            let is_connecting = own().any(|(_, peer)| peer.session.problem.is_none());
            let cause = match own().find_map(|(name, peer)| Some((name, peer.session.problem.as_ref()?))) {
                Some((name, problem)) => format!("BgpPeer {name}: {}", problem.message),
                None if is_connecting => "the router has not answered yet".to_owned(),
                None if is_listed => {
                    "create a BgpPeer of its address family that selects this node".to_owned()
                }
                None => "the BgpPeers or their Secret cannot be listed; see the agent's log".to_owned(),
            };
            let problem = finding("NoBgpSession", format!("no BGP session: {cause}"));
            let earlier = before.get(network);
            let since = earlier.map_or(now, |earlier| earlier.since);
            // VIPs that stay keep their connections through a router's restart of any length.
            let is_movable = own().next().is_none() || !networks.unserved.contains(network);
            let movable_since =
                is_movable.then(|| earlier.and_then(|earlier| earlier.movable_since).unwrap_or(now));
            let restart_end = since + own().map(|(_, peer)| peer.restart_timeout).max().unwrap_or_default();
            let lost_at = movable_since.map(|movable| restart_end.max(movable + RECONNECT_TIMEOUT));
            let (coverage, deadline) = if (is_connecting || !is_listed) && now < since + RECONNECT_TIMEOUT {
                (Coverage::Connecting, Some(since + RECONNECT_TIMEOUT))
            } else if networks.in_use.contains(network.as_str())
                && lost_at.is_none_or(|lost_at| now < lost_at)
            {
                (Coverage::Interrupted(problem), lost_at)
            } else {
                (Coverage::Lost(problem), None)
            };
            self.uncovered.insert(network.clone(), Uncovered { coverage, since, movable_since, deadline });
        }
        self.peers = peers;
    }

    /// `None` for a network that has a session, or needs none.
    pub(crate) fn coverage(&self, network: &str) -> Option<&Coverage> {
        self.uncovered.get(network).map(|network| &network.coverage)
    }

    /// The VipNetworks that the node cannot serve.
    pub(crate) fn lost(&self) -> BTreeMap<&str, &Finding> {
        let lost = self.uncovered.iter().filter_map(|(network, state)| match &state.coverage {
            Coverage::Lost(problem) => Some((network.as_str(), problem)),
            Coverage::Connecting | Coverage::Interrupted(_) => None,
        });
        lost.collect()
    }

    /// When the coverage of a network changes next.
    pub(crate) fn deadline(&self) -> Option<Instant> {
        self.uncovered.values().filter_map(|network| network.deadline).min()
    }

    /// The sessions for the agent's report.
    pub(crate) fn report(&self) -> BTreeMap<String, BgpSession> {
        self.peers
            .iter()
            .map(|(name, peer)| (name.clone(), peer.session.clone()))
            .take(MAX_REPORTED)
            .collect()
    }

    pub(super) fn gauges(&self) -> Vec<GaugeFamily> {
        let family = |name, help, value: fn(&PeerStatus) -> i64| GaugeFamily {
            name,
            help,
            labels: &["peer"],
            series: self.peers.iter().map(|(peer, status)| (vec![peer.clone()], value(status))).collect(),
        };
        vec![
            family(
                "litek8s_agent_bgp_session_up",
                "Whether the session with a BgpPeer is established",
                |peer| peer.session.established.into(),
            ),
            family("litek8s_agent_bgp_advertised_routes", "Routes advertised to a BgpPeer", |peer| {
                i64::try_from(peer.routes).unwrap_or(i64::MAX)
            }),
            family("litek8s_agent_bgp_sessions_lost_total", "Established sessions that ended", |peer| {
                peer.sessions_lost.into()
            }),
        ]
    }
}

#[cfg(test)]
mod tests;
