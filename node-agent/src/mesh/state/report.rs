//! The annotations and conditions that follow from the state.

use std::time::{Duration, Instant};

use kube::ResourceExt;
use litek8s_crds::{PathReport, names};
use litek8s_daemon::backoff::Exponential;
use litek8s_plan::mesh::{ExternalFilter, Navigator, ObservedDevice, Rejected};

use super::State;

/// The first and the longest delay before a retry after a failure; it doubles in between.
const RETRY: Duration = Duration::from_secs(1);
const BACKOFF: Exponential = Exponential::new(RETRY, Duration::from_secs(30));

/// What keeps the node from taking part in the mesh.
#[derive(Debug, Default)]
pub(super) struct Health {
    /// After a failure: when to try again, and how many attempts have failed.
    retry: Option<(Instant, u32)>,
    /// The failure to report.
    error: Option<String>,
    rejected: Vec<Rejected>,
    /// Whether the Node's annotation holds this node's public key, and the UID of the Node.
    has_key: bool,
    uid: Option<String>,
}

impl Health {
    pub(super) fn next_retry(&self) -> Option<Instant> {
        self.retry.map(|(at, _)| at)
    }

    pub(super) fn applied(&mut self, result: Result<(), String>, now: Instant) {
        let failures = self.retry.map(|(_, failures)| failures);
        let next = |failures: u32| (now + BACKOFF.delay(failures), failures.saturating_add(1));
        self.retry = result.is_err().then(|| next(failures.unwrap_or_default()));
        // A single failure may be due to a concurrent change by another program, so only repeated ones are reported.
        self.error = result.err().filter(|_| failures.is_some());
    }

    pub(super) fn lost_device(&mut self, error: String, now: Instant) {
        self.error = Some(error);
        // The retry will report the recovery.
        self.retry.get_or_insert((now + RETRY, 0));
    }

    pub(super) fn set_rejected(&mut self, rejected: Vec<Rejected>) {
        for rejected in rejected.iter().filter(|new| !self.rejected.contains(new)) {
            tracing::warn!(?rejected, "failed to add a Node as a peer, skipping it");
        }
        self.rejected = rejected;
    }

    /// Records the state of the own Node, and returns whether it has lost its annotations or was created again.
    pub(super) fn is_forgotten(&mut self, has_key: bool, uid: Option<&str>) -> bool {
        let has_lost_key = std::mem::replace(&mut self.has_key, has_key) && !has_key;
        let before = uid.and_then(|uid| self.uid.replace(uid.to_owned()));
        has_lost_key || before.is_some_and(|before| Some(before.as_str()) != uid)
    }
}

impl State {
    /// Brings [`Self::says`] up to date. Until the API has listed the Nodes, the earlier agent's report stays.
    pub(in crate::mesh) fn report(&mut self) {
        self.report_availability();
        if !self.nodes.listed() {
            return;
        }
        let (exposure, says) = (&self.exposure, &mut self.says);
        says.behind(exposure.nat, exposure.keeps_port(), exposure.mapped.map(|mapped| mapped.port));
        says.annotations.extend([
            (names::ANNOTATION_WIREGUARD_PUBLIC_KEY, self.device.key.to_string()),
            (names::ANNOTATION_WIREGUARD_ENDPOINT, exposure.candidates(&self.settings.names).to_string()),
        ]);
        let Some(navigator) = self.navigator.as_ref().filter(|navigator| navigator.is_listed()) else {
            return;
        };
        let paths = PathReport::new(self.settings.port, exposure.mapped, navigator.path_details());
        says.annotations.extend([
            (names::ANNOTATION_WIREGUARD_PEERS, navigator.reports().to_string()),
            (names::ANNOTATION_WIREGUARD_PUNCH, navigator.punches().to_string()),
            (names::ANNOTATION_WIREGUARD_PATHS, paths.to_string()),
        ]);
        says.low_mtu(&navigator.low_mtu_peers().collect::<Vec<_>>());
    }

    fn report_availability(&mut self) {
        let older = self.health.rejected.iter().find_map(|rejected| match rejected {
            Rejected::Key { node, holder } if *node == self.settings.node => Some(holder),
            Rejected::Key { .. } | Rejected::Network { .. } => None,
        });
        let isolated_from = self.navigator.as_ref().map(Navigator::isolated_from).unwrap_or_default();
        match (older, &self.health.error) {
            (Some(holder), _) => self.says.broken(&format!("Node {holder} had the same WireGuard key first")),
            (None, Some(error)) => self.says.broken(error),
            // While a retry is pending, the earlier report stays.
            (None, None) if self.health.retry.is_some() || !self.nodes.listed() => {}
            (None, None) if isolated_from.is_empty() => self.says.works(self.device.carrier),
            (None, None) => self.says.isolated(isolated_from, self.settings.port),
        }
    }

    /// Whether the sessions of MeshPeers have to be reported. A node that never had any reports nothing.
    pub(in crate::mesh) fn reports_sessions(&self, own: &ExternalFilter) -> bool {
        let name = names::ANNOTATION_WIREGUARD_EXTERNAL_SESSIONS;
        let last = self.says.annotations.get(name).or_else(|| self.own()?.said.annotations().get(name));
        !own.peers().is_empty() || last.is_some_and(|last| last != "{}")
    }

    /// Reports which of this node's MeshPeers the device has, and which are connected.
    pub(in crate::mesh) fn report_sessions(
        &mut self,
        own: &ExternalFilter,
        device: &ObservedDevice,
        now: Instant,
    ) {
        let text = self.externals.observe(own, device, now).to_string();
        self.says.annotations.insert(names::ANNOTATION_WIREGUARD_EXTERNAL_SESSIONS, text);
    }
}
