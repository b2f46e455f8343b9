//! Reports in a condition of the Node that its disk is read-only, returns errors or hangs, so that the scheduler places
//! new pods elsewhere. It stops and evicts nothing.
//!
//! # Reasons: Nodes
//!
//! - `NoDiskFailure`: The disk works.
//! - `DiskReadOnly`, `DiskIOError`, `DiskHung`: The disk is read-only, fails with I/O errors, or completes no write.

mod detector;
mod probe;

use std::path::PathBuf;

use kube::Resource;
use litek8s_client::{Client, Condition, EventType, NodeStatusPart};
use tokio::task::spawn_blocking;

use detector::{Detector, Fault, INTERVAL};
use probe::WriteCounter;
pub(crate) use probe::remove_file;

const COMPONENT: &str = "disk";
/// Condition of a Node: a disk that the node needs has failed.
const CONDITION: &str = "litek8s.dev/DiskFailure";

/// Runs until it is dropped. It needs a task of its own, because the kubelet's may be waiting for the disk.
pub(crate) async fn run(client: Client, state_dir: PathBuf) {
    let counter = WriteCounter::of(&state_dir);
    let mut detector = Detector::default();
    let mut reporter = Reporter { client, state_dir: state_dir.clone(), reported: None };
    loop {
        let (directory, access) = (state_dir.clone(), detector.next_access());
        // A probe that hangs is not repeated: each attempt would block another thread.
        let mut probe = spawn_blocking(move || probe::run(&directory, access));
        let result = loop {
            match tokio::time::timeout(INTERVAL, &mut probe).await {
                Ok(Ok(result)) => break result,
                Ok(Err(_shutting_down)) => return,
                Err(_) => detector.record_pending(counter.as_ref().and_then(WriteCounter::read)),
            }
            reporter.report(&detector);
        };
        detector.record_result(result);
        reporter.report(&detector);
        tokio::time::sleep(INTERVAL).await;
    }
}

struct Reporter {
    client: Client,
    state_dir: PathBuf,
    reported: Option<Condition>,
}

impl Reporter {
    /// Sets the condition. Each change but the first good result is an Event too.
    fn report(&mut self, detector: &Detector) {
        let Some(health) = detector.health() else { return };
        let condition = self.condition(health);
        let before = self.reported.replace(condition.clone());
        let part = NodeStatusPart { conditions: vec![condition.clone()], ..NodeStatusPart::default() };
        self.client.node_status().set(COMPONENT, part);
        if before.map_or(health.is_ok(), |before| before == condition) {
            return;
        }
        let Condition { reason, message, .. } = condition;
        let kind = if health.is_ok() {
            tracing::info!("the disk works again");
            EventType::Normal
        } else {
            tracing::warn!(error = message, "failed to use the disk; new pods go to other nodes");
            EventType::Warning
        };
        if let Some(node) = self.client.node().borrow().as_deref() {
            self.client.recorder().record(node.object_ref(&()), kind, &reason, message);
        }
    }

    fn condition(&self, health: &Result<(), Fault>) -> Condition {
        let (reason, directory, state) = match health {
            Ok(()) => ("NoDiskFailure", &self.state_dir, "answers".to_owned()),
            Err(Fault::ReadOnly(directory)) => ("DiskReadOnly", directory, "is read-only".to_owned()),
            Err(Fault::Io(directory, error)) => ("DiskIOError", directory, format!("fails: {error}")),
            Err(Fault::Hung) => ("DiskHung", &self.state_dir, "does not answer".to_owned()),
        };
        let message = format!("the disk of {} {state}", directory.display());
        Condition::new(CONDITION, health.is_err(), reason, message)
    }
}
