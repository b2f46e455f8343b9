//! Decides when a silent node is given up. Pure: times are arguments.
//!
//! This node's own probes must have failed for the whole delay, so a stale verdict alone resets nothing. The probes alone
//! are enough only while no server can give a verdict.
//!
//! | the servers say | delay |
//! | --- | --- |
//! | dead, not ready, deleted, or cut off alone | [`DELAY`] |
//! | cut off together with other nodes | [`SITE_DELAY`] |
//! | nothing, because none answers | [`DELAY`] for a neighbour that is absent, else [`UNWITNESSED_DELAY`] |

use std::collections::BTreeMap;
use std::time::Duration;

use ipnet::IpNet;
use k8s_openapi::api::core::v1::Node;
use kube::ResourceExt;
use litek8s_liveness::Verdict;
use litek8s_protocol::failover::CONDITION_REACHABLE;
use litek8s_protocol::reachability::{PeerState, Reachability};
use tokio::time::Instant;

use crate::resets::SILENCE_TIMEOUT as DELAY;

/// A site has more likely lost its internet connection than its machines. Its pods get their stand-ins about then.
const SITE_DELAY: Duration = Duration::from_secs(15);
/// The default of `--node-monitor-grace-period`.
const UNWITNESSED_DELAY: Duration = Duration::from_secs(40);
/// How long the servers must have answered before their verdict counts. When this node returns from an outage, the others
/// that shared it have yet to renew their Leases.
const RETURN_TIMEOUT: Duration = Duration::from_secs(5);
/// A silence that ended by itself lengthens the delay for this long, and at most to that.
const FLAP_MEMORY: Duration = Duration::from_mins(10);
const MAX_HOLD_DOWN: Duration = Duration::from_secs(30);
/// For how long the connections to a deleted Node are looked for.
const DELETED_TIMEOUT: Duration = Duration::from_secs(60);

/// What is read of a Node.
#[derive(Debug, Clone)]
pub(super) struct Seen {
    pub(super) name: String,
    pub(super) pod_networks: Vec<IpNet>,
    /// Its `InternalIP`s, which its pods with `hostNetwork` have too.
    pub(super) addresses: Vec<IpNet>,
    pub(super) verdict: Option<Verdict>,
    pub(super) is_ready: bool,
}

impl Seen {
    pub(super) fn of(node: &Node) -> Self {
        let condition = |name: &str| {
            node.status.as_ref()?.conditions.as_ref()?.iter().find(|condition| condition.type_ == name)
        };
        let networks = node.spec.iter().flat_map(|spec| spec.pod_cidrs.iter().flatten());
        let addresses = node.status.iter().flat_map(|status| status.addresses.iter().flatten());
        let internal = addresses.filter(|one| one.type_ == "InternalIP");
        Self {
            name: node.name_any(),
            pod_networks: networks.filter_map(|text| text.parse().ok()).collect(),
            addresses: internal
                .filter_map(|one| one.address.parse::<std::net::IpAddr>().ok())
                .map(IpNet::from)
                .collect(),
            verdict: condition(CONDITION_REACHABLE).map(|found| {
                Verdict::of_condition(&found.status, found.reason.as_deref().unwrap_or_default())
            }),
            is_ready: condition("Ready").is_some_and(|found| found.status == "True"),
        }
    }
}

#[derive(Debug, Clone, Copy, Default)]
struct Silence {
    duration: Duration,
    /// Whether other nodes were cut off too. They may be back sooner.
    is_of_site: bool,
    /// What is left of [`RETURN_TIMEOUT`].
    returning: Duration,
    is_given_up: bool,
}

#[derive(Debug)]
struct Peer {
    node: Seen,
    is_deleted: bool,
    /// Whether it is silent on this node's own LAN. Elsewhere, its addresses may be those of other machines here.
    is_absent: bool,
    silence: Option<Silence>,
    /// The longest recent silence that ended before the node was given up, and when the last one ended.
    flaps: Option<(Duration, Instant)>,
}

impl Peer {
    /// How long its silence has to last; `None` while nothing speaks for giving it up.
    fn delay(&self, silence: Silence, servers_answer: bool) -> Option<Duration> {
        let is_judged =
            self.is_deleted || !self.node.is_ready || self.node.verdict.is_some_and(Verdict::is_unreachable);
        let delay = match (is_judged, servers_answer) {
            (true, true) if !silence.returning.is_zero() => return None,
            (true, _) if silence.is_of_site => SITE_DELAY,
            (true, _) => DELAY,
            (false, true) => return None,
            (false, false) if self.is_absent => DELAY,
            (false, false) => UNWITNESSED_DELAY,
        };
        let hold_down = self.flaps.map_or(Duration::ZERO, |(longest, _)| longest * 3 / 2);
        Some(delay.max(hold_down.min(MAX_HOLD_DOWN)))
    }
}

/// The Nodes by name, including those that were deleted lately.
#[derive(Debug, Default)]
pub(super) struct Silences(BTreeMap<String, Peer>);

impl Silences {
    /// Takes all Nodes and the view. The silences that were running have become longer by `elapsed`.
    pub(super) fn update(
        &mut self,
        nodes: Vec<Seen>,
        view: &Reachability,
        servers_answer: bool,
        elapsed: Duration,
        now: Instant,
    ) {
        let is_cut_off = |node: &Seen| node.verdict == Some(Verdict::CutOff);
        let are_several_cut_off = nodes.iter().filter(|node| is_cut_off(node)).count() > 1;
        self.replace_nodes(nodes);
        for (name, peer) in &mut self.0 {
            peer.is_absent = view.peer(name).is_some_and(|probed| probed.state == PeerState::Absent);
            peer.flaps = peer.flaps.filter(|(_, ended)| now < *ended + FLAP_MEMORY);
            if view.is_unreachable(name) || peer.is_deleted && view.peer(name).is_none() {
                let longer = |silence: Silence| Silence { duration: silence.duration + elapsed, ..silence };
                let mut silence = peer.silence.map(longer).unwrap_or_default();
                silence.returning =
                    if servers_answer { silence.returning.saturating_sub(elapsed) } else { RETURN_TIMEOUT };
                silence.is_of_site |= are_several_cut_off && is_cut_off(&peer.node);
                silence.is_given_up |=
                    peer.delay(silence, servers_answer).is_some_and(|delay| silence.duration >= delay);
                peer.silence = Some(silence);
            } else if let Some(ended) = peer.silence.take().filter(|silence| !silence.is_given_up) {
                let longest = peer.flaps.map_or(Duration::ZERO, |(longest, _)| longest);
                peer.flaps = Some((longest.max(ended.duration), now));
            }
        }
    }

    fn replace_nodes(&mut self, nodes: Vec<Seen>) {
        let mut before = std::mem::take(&mut self.0);
        for node in nodes {
            let (silence, flaps) = before.remove(&node.name).map(|peer| (peer.silence, peer.flaps)).unzip();
            let (silence, flaps) = (silence.flatten(), flaps.flatten());
            self.0.insert(
                node.name.clone(),
                Peer { node, is_deleted: false, is_absent: false, silence, flaps },
            );
        }
        for (name, peer) in before {
            let is_over = peer.silence.is_some_and(|silence| silence.duration >= DELETED_TIMEOUT);
            let mut networks = self.0.values().flat_map(|other| &other.node.pod_networks);
            let is_reassigned = networks.any(|network| peer.node.pod_networks.contains(network));
            if !is_over && !is_reassigned {
                self.0.insert(name, Peer { is_deleted: true, ..peer });
            }
        }
    }

    /// Whether the passing of time may change anything.
    pub(super) fn is_pending(&self) -> bool {
        self.0
            .values()
            .any(|peer| peer.is_deleted || peer.silence.is_some_and(|silence| !silence.is_given_up))
    }

    /// The nodes that are given up, each with the addresses of its pods.
    pub(super) fn given_up(&self) -> impl Iterator<Item = (&str, Vec<IpNet>)> {
        let lost = self.0.iter().filter(|(_, peer)| peer.silence.is_some_and(|silence| silence.is_given_up));
        lost.map(|(name, peer)| {
            let own = peer.node.addresses.iter().filter(|_| peer.is_absent);
            (name.as_str(), peer.node.pod_networks.iter().chain(own).copied().collect())
        })
    }
}
