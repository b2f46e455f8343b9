//! What the states of the sessions mean for the Lease, the conditions and the metrics. Pure: times are arguments.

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
/// How many sessions the Lease lists.
const MAX_REPORTED: usize = 64;

/// The state of one peer.
#[derive(Debug, Default)]
pub(super) struct PeerStatus {
    session: BgpSession,
    networks: BTreeSet<String>,
    routes: usize,
    sessions_lost: u32,
}

impl PeerStatus {
    /// `speaker` is its state, or why there is none.
    pub(super) fn new(config: &PeerConfig, speaker: Result<Status, Finding>, routes: usize) -> Self {
        let sessions_lost = speaker.as_ref().map_or(0, |status| status.sessions_lost);
        let session = match speaker.map(|status| status.session) {
            Err(problem) => BgpSession::new(false, 0, Some(problem)),
            Ok(None) => BgpSession::new(false, config.spec.restart_time_seconds, None),
            Ok(Some(Err(failure))) => {
                BgpSession::new(false, 0, Some(finding(failure.reason(), failure.to_string())))
            }
            Ok(Some(Ok(established))) => {
                let problem = if established.receives_table {
                    Some((
                        "RoutesIgnored",
                        "the router sends a large table, which is discarded: export nothing to the nodes",
                    ))
                } else if established.restart_time < config.spec.restart_time_seconds {
                    Some((
                        "NoGracefulRestart",
                        "the router drops the routes while an agent restarts: enable graceful restart there, or set \
                         restartTimeSeconds to 0",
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
        Self { session, networks: config.networks.clone(), routes, sessions_lost }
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

/// The states of all peers.
#[derive(Debug, Default)]
pub(crate) struct Sessions {
    peers: BTreeMap<String, PeerStatus>,
    /// The VipNetworks without a session, and since when.
    uncovered: BTreeMap<String, (Coverage, Instant)>,
}

impl Sessions {
    /// Of the advertised `networks`, those `in_use` have a VIP on this node. `is_listed`: the peers are those of the API.
    pub(super) fn update(
        &mut self,
        peers: BTreeMap<String, PeerStatus>,
        networks: &BTreeSet<String>,
        in_use: &BTreeSet<&str>,
        is_listed: bool,
        now: Instant,
    ) {
        let before = std::mem::take(&mut self.uncovered);
        for network in networks {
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
            let since = before.get(network).map_or(now, |(_, since)| *since);
            let coverage = match now < since + RECONNECT_TIMEOUT {
                true if is_connecting || !is_listed => Coverage::Connecting,
                true if in_use.contains(network.as_str()) => Coverage::Interrupted(problem),
                true | false => Coverage::Lost(problem),
            };
            self.uncovered.insert(network.clone(), (coverage, since));
        }
        self.peers = peers;
    }

    /// `None` for a network that has a session, or needs none.
    pub(crate) fn coverage(&self, network: &str) -> Option<&Coverage> {
        self.uncovered.get(network).map(|(coverage, _)| coverage)
    }

    /// The VipNetworks that the node cannot serve.
    pub(crate) fn lost(&self) -> BTreeMap<&str, &Finding> {
        let lost = self.uncovered.iter().filter_map(|(network, (coverage, _))| match coverage {
            Coverage::Lost(problem) => Some((network.as_str(), problem)),
            Coverage::Connecting | Coverage::Interrupted(_) => None,
        });
        lost.collect()
    }

    /// When the next network counts as lost.
    pub(crate) fn deadline(&self) -> Option<Instant> {
        let waiting = self.uncovered.values().filter(|(coverage, _)| !matches!(coverage, Coverage::Lost(_)));
        waiting.map(|(_, since)| *since + RECONNECT_TIMEOUT).min()
    }

    /// The annotation of the Lease.
    pub(crate) fn annotation(&self) -> String {
        let sessions = self.peers.iter().map(|(name, peer)| (name, &peer.session)).take(MAX_REPORTED);
        serde_json::to_string(&sessions.collect::<BTreeMap<_, _>>()).unwrap_or_default()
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
mod tests {
    use super::*;

    #[test]
    fn vips_outlast_a_short_interruption_and_one_session_is_enough() {
        let (mut sessions, start) = (Sessions::default(), Instant::now());
        let networks = BTreeSet::from(["routed".to_owned()]);
        let mut is_lost = |second, established: [bool; 2], in_use: &[&str]| {
            let peers = ["a", "b"].into_iter().zip(established).map(|(name, established)| {
                let problem = (!established).then(|| finding("Refused", String::new()));
                let session = BgpSession::new(established, 0, problem);
                (name.to_owned(), PeerStatus { session, networks: networks.clone(), ..PeerStatus::default() })
            });
            let now = start + Duration::from_secs(second);
            sessions.update(peers.collect(), &networks, &in_use.iter().copied().collect(), true, now);
            !sessions.lost().is_empty()
        };
        assert!(is_lost(0, [false, false], &[]), "a node without VIPs gets none");
        assert!(!is_lost(10, [false, true], &["routed"]));
        assert!(!is_lost(20, [false, false], &["routed"]) && !is_lost(24, [false, false], &["routed"]));
        assert!(is_lost(25, [false, false], &["routed"]));
    }
}
