//! What is observed of a sandbox: the states of its containers, and their use of resources.

use std::collections::BTreeMap;

use jiff::Timestamp;

use crate::ContainerId;

/// The state of a sandbox.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct SandboxStatus {
    /// Whether the supervisor runs. Once it is `false`, every container has an exit and no other can start: destroy the
    /// sandbox and create a new one.
    pub alive: bool,
    /// The containers that have started and were not removed.
    pub containers: BTreeMap<ContainerId, ContainerStatus>,
}

/// The state of a container that has started.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct ContainerStatus {
    /// When its process started.
    pub started_at: Timestamp,
    /// `None` while it runs.
    pub exit: Option<Exit>,
}

/// How a container ended. Its log is complete by then.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Exit {
    /// The exit code, or 128 plus the number of the signal that ended it.
    pub code: i32,
    /// When it ended.
    pub finished_at: Timestamp,
    /// Whether it failed after the kernel killed one of its processes for lack of memory.
    pub oom_killed: bool,
    /// Whether it was lost with its supervisor, so that nobody saw it end (`ContainerStatusUnknown`). The code is 137.
    pub unknown: bool,
}

/// The counters of a cgroup.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Usage {
    /// CPU time since its start, in nanoseconds.
    pub cpu_nanos: u64,
    /// Memory in bytes, with the page cache.
    pub memory_bytes: u64,
    /// Memory without the inactive page cache, in bytes.
    pub working_set_bytes: u64,
    /// Anonymous memory in bytes.
    pub rss_bytes: u64,
    /// The number of threads.
    pub pids: u64,
}

/// The use of resources of a sandbox.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct SandboxStats {
    /// The whole pod.
    pub pod: Usage,
    /// Its running containers.
    pub containers: BTreeMap<ContainerId, Usage>,
}

/// The use of resources of a node.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct NodeStats {
    /// The whole machine.
    pub node: Usage,
    /// All pods.
    pub pods: Usage,
}

/// The disk space of a container's writable layer.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct DiskUsage {
    /// Allocated bytes.
    pub bytes: u64,
    /// Files and directories.
    pub inodes: u64,
}
