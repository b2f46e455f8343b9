//! Standby copies: what the owner asks for, and what the server says about them.
//!
//! A standby is a move that is prepared again and again. The server chooses its node and tells both nodes ([`node`]). They
//! copy directly, and keep doing so without a server. Only the server makes a standby the volume.

pub mod node;

use std::time::Duration;

use k8s_openapi::jiff::Timestamp;
use litek8s_podspec::Labels;
use serde::{Deserialize, Serialize};

use crate::fence::LEASE_DURATION;

/// Annotation of a PVC, its Namespace or its StorageClass, by the user: `true` keeps a standby copy of a local volume on
/// a node that the cluster chooses, a node's name keeps it there, and `false` keeps none. The first of the three applies.
pub const ANNOTATION: &str = "litek8s.dev/standby";
/// Annotation of a PVC, by the user: how much of the latest writes an automatic failover may lose, such as `1m`. Without
/// it, or if the pod is not fenced, the standby is used only on request.
pub const MAX_LOSS: &str = "litek8s.dev/standby-max-loss";
/// Condition of a PVC, by the server: whether its standby copy keeps up. The message has the node and the moment.
pub const CONDITION: &str = "litek8s.dev/Standby";
/// On a PersistentVolume, by the server: its standby ([`Status`]), as JSON.
pub const STATUS: &str = "litek8s.dev/local-path-standby";
/// On a PersistentVolume, by a command: a [`Request`], as JSON. The server removes it in the write that switches the volume,
/// or that says why it has not. A command that removes it takes a handover back.
pub const REQUEST: &str = "litek8s.dev/local-path-standby-request";
/// On a PersistentVolume, by the server: the copies that failovers have left behind ([`Diverged`]), as a JSON list.
pub const DIVERGED: &str = "litek8s.dev/local-path-diverged";

/// How often a round starts while something changes, unless its pause would exceed 1 % of the time.
pub const ROUND_INTERVAL: Duration = Duration::from_secs(10);
/// The smallest [`MAX_LOSS`]. The server must assume that a silent node's pod has written until its lease ended.
pub const SMALLEST_MAX_LOSS: Duration = LEASE_DURATION.saturating_add(ROUND_INTERVAL);

/// A volume's standby, as far as the server knows.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct Status {
    /// The name of its [group](node::Assignment). Volumes with the same one switch together.
    pub group: String,
    /// The volume's generation. If the volume has another one by now, the rest is about data that it no longer has.
    pub generation: u64,
    /// Empty while no node is suitable.
    pub node: String,
    /// The [entry](super::entry) that the copy gets when it becomes the volume.
    pub path: String,
    /// See [`node::Member::is_returned`].
    pub is_returned: bool,
    /// What the standby is doing.
    pub state: State,
    /// It has everything that was written before this time, by the clock of the volume's node. `None` until the first round
    /// has ended.
    pub moment: Option<Timestamp>,
    /// Why there is none, why it is not keeping up, or how far its first copy is.
    pub message: String,
    /// What the owner has to put right, even if it keeps up: an invalid annotation, or why the pods could not move to it.
    pub obstacle: String,
    /// Why the last handover or failover did not happen. It stays until the next one begins.
    pub failure: String,
    /// The PVC's [`MAX_LOSS`], if that is valid. Only then can its pods be fenced.
    pub max_loss_seconds: Option<u64>,
    /// With a [`MAX_LOSS`]: the UIDs of the group's pods when their node last answered. All of them must have been
    /// released before an automatic failover, and by then their objects are gone.
    pub pods: Vec<String>,
    /// Present in the state [`State::Switching`]. No new pod gets the volume meanwhile.
    pub switch: Option<Switch>,
}

/// A handover or failover that has begun.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Switch {
    /// What the nodes are to do. Its text is the volume's [`STARTED`](super::transfer::STARTED).
    pub step: node::Step,
    /// The generation that the group's volumes get. It is fixed now, so that a restored server which finishes this switch
    /// a second time cannot supersede a later one.
    pub generation: u64,
    /// Whether a [`Request`] is its cause.
    pub is_requested: bool,
}

/// What a standby is doing.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub enum State {
    /// No node is suitable, or the volume has never been mounted.
    #[default]
    Pending,
    /// The first copy is on its way.
    Copying,
    /// Nothing has changed since the moment, so the copy is up to date however old that is.
    Idle,
    /// The volume changes, and the rounds keep up.
    Following,
    /// The last round is overdue or has failed, or the volume's node does not answer.
    Behind,
    /// The standby's node does not answer.
    Unknown,
    /// It is becoming the volume.
    Switching,
}

/// What a command asks the server to do with a standby, and with those of the same pod's other volumes.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Request {
    /// The standby's node. The request fails if that is another one by now.
    pub node: String,
    /// Whether to do without the volume's node, and lose what the standby lacks. The server then deletes the pods there.
    /// Otherwise it waits until they have ended, and nothing is lost.
    pub is_failover: bool,
}

/// A copy that has writes which the standby lacked when it became the volume. Only the owner deletes it.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Diverged {
    /// The node that has it.
    pub node: String,
    /// Its [entry](super::entry).
    pub path: String,
    /// The standby's moment. What was written later is only in this copy.
    pub moment: Timestamp,
}

impl Status {
    /// From a PersistentVolume's annotations.
    pub fn of(annotations: &Labels) -> Option<Self> {
        serde_json::from_str(annotations.get(STATUS)?).ok()
    }

    /// For how long the volume has had writes that the standby may lack. `None` if it has no moment yet.
    pub fn age(&self, now: Timestamp) -> Option<Duration> {
        let age = now.duration_since(self.moment?).try_into().unwrap_or_default();
        Some(if self.state == State::Idle { Duration::ZERO } else { age })
    }
}

impl Diverged {
    /// From a PersistentVolume's annotations.
    pub fn of(annotations: &Labels) -> Vec<Self> {
        annotations.get(DIVERGED).and_then(|text| serde_json::from_str(text).ok()).unwrap_or_default()
    }
}

/// The most that a failover to a standby with this `moment` loses of a fenced pod's writes, given the
/// [last renewal](crate::fence::last_renewal) of its node. Both times are by that node's clock.
pub fn loss(moment: Timestamp, last_renewal: Timestamp) -> Duration {
    let stopped = last_renewal.saturating_add(LEASE_DURATION).unwrap_or(Timestamp::MAX);
    stopped.duration_since(moment).try_into().unwrap_or_default()
}
