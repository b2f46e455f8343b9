//! What the task of a source shows to others: the port, the pods' workers and the metrics.

use std::sync::Arc;
use std::sync::atomic::AtomicU64;
use std::time::{Duration, Instant};

use litek8s_protocol::local_path::standby::node::Step;
use tokio::sync::mpsc;

use super::groups::Group;
use crate::peer::Link;

#[derive(Clone)]
pub(crate) struct Sent {
    /// As at the task's start, so its step may be outdated.
    pub(crate) group: Group,
    /// For a link that the target has opened.
    pub(crate) links: mpsc::Sender<Link>,
    pub(crate) is_connected: bool,
    /// When the target last connected, or confirmed a round.
    pub(crate) heard: Instant,
    /// How many links have ended, and last rounds have failed.
    pub(crate) failures: u64,
    /// The bytes of all rounds.
    pub(crate) written: Arc<AtomicU64>,
    /// The sum of all pauses.
    pub(crate) paused: Duration,
    /// The handover whose last round the target has.
    pub(crate) handed_over: Option<Step>,
    pub(crate) standing: Standing,
}

/// What the target has last said.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Standing {
    Unknown,
    Following,
    /// Its copies have their names, or are about to.
    HandingOver,
    FailingOver,
    /// The volumes have a later generation elsewhere.
    Superseded,
}
