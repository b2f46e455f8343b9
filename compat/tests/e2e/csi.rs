//! Volumes of the CSI driver in `compat/csi`, which injects faults and checks the order of the calls that it gets.

#[path = "csi/bad_driver.rs"]
mod bad_driver;
#[path = "csi/cluster.rs"]
mod cluster;
#[path = "csi/driver.rs"]
pub(crate) mod driver;
#[path = "csi/features.rs"]
mod features;
#[path = "csi/fencing.rs"]
mod fencing;
#[path = "csi/interruptions.rs"]
mod interruptions;
#[path = "csi/objects.rs"]
mod objects;
#[path = "csi/seeded.rs"]
mod seeded;
#[path = "csi/shutdown.rs"]
mod shutdown;

use std::time::Duration;

use litek8s_lab::Member;

/// Runs the driver's controller, and never fails.
const NODE_1: Member = Member::Node(1);
const NODE_2: Member = Member::Node(2);
/// A guard against hangs. It covers the time limit of a call, or the longest back-off, on a busy machine.
const TIMEOUT: Duration = Duration::from_secs(180);
