//! The messages between the agent, the parent and the supervisors: one JSON object per packet, one request per connection.
//!
//! Old supervisors meet new agents after every upgrade. So a later version may add requests, and fields with a default,
//! but never changes what exists. Unknown fields are ignored; an unknown request is answered with [`Reply::Failed`].

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::time::Duration;

use jiff::Timestamp;
use serde::{Deserialize, Serialize};

use crate::id_range::IdRange;
use crate::layout::SandboxDir;
use crate::{BootTime, ContainerId, ContainerStatus, Exit, Rotation, SandboxSpec, Signal};

/// Raised with every addition.
pub(crate) const VERSION: u32 = 4;
/// The most containers of a sandbox, so that its [`Snapshot`] fits in a packet.
pub(crate) const MAX_CONTAINERS: usize = 256;

/// Every packet.
#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct Envelope<T> {
    pub(crate) version: u32,
    pub(crate) message: T,
}

/// A request to the parent.
#[derive(Debug, Serialize, Deserialize)]
pub(crate) enum ParentRequest {
    /// Answered with `Parent`; the connection then keeps the parent alive. If `upgrade_to` is not the file that the parent
    /// runs, the answer is `Upgrading` and it executes that file.
    Hello { upgrade_to: Option<PathBuf> },
    /// Forks a supervisor, which answers `Done` when its sandbox is ready.
    Spawn(Box<Setup>),
    /// Ends the parent, without an answer.
    Quit,
    /// Keeps the descriptors that come along, in place of earlier ones. Answered with `Done`; the connection stays open.
    StoreFds,
    /// Answered with `Done` and the stored descriptors.
    FetchFds,
    /// Forks a process that answers `Done` when these cgroups are frozen. It thaws them after `timeout`, or when the
    /// connection ends.
    Freeze { cgroups: Vec<String>, timeout: Duration },
    /// Forks the process that holds the watchdog device. It takes further requests at a socket of its own.
    Watchdog(WatchdogRequest),
}

/// Puts a pod under the watchdog. Comes with the descriptors of its [`Request::Lease`], and is answered with `Done`.
#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct WatchdogRequest {
    pub(crate) device: PathBuf,
    pub(crate) timeout: Duration,
    pub(crate) cgroup: String,
}

/// What a supervisor needs to know.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub(crate) struct Setup {
    pub(crate) dir: SandboxDir,
    pub(crate) spec: SandboxSpec,
    /// The pod's cgroup.
    pub(crate) cgroup: String,
    /// crun, runc, or a program that wraps one.
    pub(crate) oci_runtime: PathBuf,
    /// Whether it is called with `create` and `start` in place of `run`, which NVIDIA's passes on without adding a GPU.
    #[serde(default)]
    pub(crate) separate_start: bool,
    /// This program, for the pause process.
    pub(crate) program: PathBuf,
    pub(crate) rotation: Rotation,
    /// That of the pod's user namespace.
    pub(crate) id_range: Option<IdRange>,
}

/// A request to a supervisor.
#[derive(Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum Request {
    /// Answered with `Status` now and after every change. The connection ends only with the supervisor.
    Watch,
    /// Answered with `Status` once no container is starting.
    Settle,
    /// Runs a bundle. Answered with `Status`.
    Start(Start),
    /// Signals the main process, if it runs. Answered with `Done`.
    Signal { id: ContainerId, signal: Signal },
    /// Kills a container if it runs, and forgets it. Answered with `Status`.
    Remove { id: ContainerId },
    /// Runs the process in the file `NAME.json`, where `NAME` is absolute or relative to the bundle. The OCI runtime's
    /// files go beside it. Answered with `Streams` and later `Exited`. Closing the connection kills it.
    Exec { id: ContainerId, name: String, tty: bool },
    /// Answered with `Streams`. Closing the connection ends a `stdin_once`.
    Attach { id: ContainerId, stdin: bool },
    /// Answered with `Done` and an unconnected TCP socket of the pod's network namespace.
    Socket { ipv6: bool },
    /// Gives the pod a lease, unless it has one. Answered with `Done`, the lease's timer and a pidfd of the fence's process.
    Lease { until: BootTime, volumes: Vec<PathBuf> },
    /// Lets the pod run without a lease. Answered with `Status`.
    RemoveLease,
}

/// What a supervisor needs to know of a container, besides its bundle.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Start {
    pub(crate) id: ContainerId,
    pub(crate) tty: bool,
    pub(crate) stdin: bool,
    pub(crate) stdin_once: bool,
    pub(crate) log_path: PathBuf,
    pub(crate) stop_signal: Signal,
    pub(crate) grace_seconds: u32,
}

/// An answer.
#[derive(Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum Reply {
    Done,
    Parent(ParentInfo),
    Upgrading,
    Status(Snapshot),
    /// Comes with the descriptors of standard input, output and error, as far as `present` says. With a `terminal`, input
    /// is its master. `stdin_once` says that the process sees the end of the input.
    Streams {
        present: [bool; 3],
        terminal: bool,
        stdin_once: bool,
    },
    Exited {
        code: i32,
    },
    NotRunning,
    Failed {
        message: String,
    },
}

/// What containers inherit from the parent.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct ParentInfo {
    /// The root of our cgroups.
    pub(crate) cgroup: String,
    /// The inode of its mount namespace.
    pub(crate) mount_namespace: u64,
    /// The capabilities that it can pass on, as a bit mask.
    pub(crate) capabilities: u64,
    /// The lowest OOM score that it can give.
    pub(crate) min_oom_score_adj: i32,
}

/// The state of a sandbox.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Snapshot {
    /// Orders the snapshots that arrive on different connections.
    pub(crate) generation: u64,
    /// The first process of a shared PID namespace.
    pub(crate) pause_pid: Option<i32>,
    pub(crate) containers: BTreeMap<ContainerId, ContainerRecord>,
    #[serde(default)]
    pub(crate) has_lease: bool,
}

/// The state of a container; also its `status.json`. Times are nanoseconds since 1970.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct ContainerRecord {
    pub(crate) pid: i32,
    pub(crate) started_at: i64,
    pub(crate) exit: Option<ExitRecord>,
}

/// An [`Exit`].
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct ExitRecord {
    pub(crate) code: i32,
    pub(crate) finished_at: i64,
    pub(crate) oom_killed: bool,
    pub(crate) unknown: bool,
}

/// The time, for a record.
pub(crate) fn now() -> i64 {
    i64::try_from(Timestamp::now().as_nanosecond()).unwrap_or(i64::MAX)
}

impl From<ContainerRecord> for ContainerStatus {
    fn from(record: ContainerRecord) -> Self {
        let time = |nanos: i64| Timestamp::from_nanosecond(nanos.into()).unwrap_or_default();
        let exit = record.exit.map(|ExitRecord { code, finished_at, oom_killed, unknown }| Exit {
            code,
            finished_at: time(finished_at),
            oom_killed,
            unknown,
        });
        Self { started_at: time(record.started_at), exit }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// These go to processes that outlive an upgrade.
    #[test]
    fn the_requests_of_version_4_stay() {
        for text in [r#"{"Lease":{"until":{"secs":9,"nanos":5},"volumes":["/v"]}}"#, r#""RemoveLease""#] {
            assert_eq!(serde_json::to_string(&serde_json::from_str::<Request>(text).unwrap()).unwrap(), text);
        }
        let text = r#"{"device":"/d","timeout":{"secs":8,"nanos":0},"cgroup":"/c"}"#;
        assert_eq!(
            serde_json::to_string(&serde_json::from_str::<WatchdogRequest>(text).unwrap()).unwrap(),
            text
        );
    }

    /// Supervisors that read and write these texts may still be running.
    #[test]
    fn the_messages_of_version_1_stay() {
        let requests = [
            r#""Watch""#,
            r#""Settle""#,
            r#"{"Start":{"id":"a","tty":false,"stdin":true,"stdin_once":true,"log_path":"/l","stop_signal":15,"grace_seconds":30}}"#,
            r#"{"Signal":{"id":"a","signal":9}}"#,
            r#"{"Remove":{"id":"a"}}"#,
            r#"{"Exec":{"id":"a","name":"exec-1","tty":true}}"#,
            r#"{"Attach":{"id":"a","stdin":true}}"#,
            r#"{"Socket":{"ipv6":false}}"#,
        ];
        for text in requests {
            assert_eq!(serde_json::to_string(&serde_json::from_str::<Request>(text).unwrap()).unwrap(), text);
        }
        let replies = [
            r#""Done""#,
            r#""Upgrading""#,
            r#""NotRunning""#,
            r#"{"Parent":{"cgroup":"/x","mount_namespace":1,"capabilities":3,"min_oom_score_adj":0}}"#,
            r#"{"Status":{"generation":2,"pause_pid":null,"containers":{"a":{"pid":7,"started_at":1,"exit":{"code":3,"finished_at":2,"oom_killed":false,"unknown":false}}}}}"#,
            r#"{"Streams":{"present":[true,true,false],"terminal":true,"stdin_once":false}}"#,
            r#"{"Exited":{"code":1,"from_a_later_version":true}}"#,
            r#"{"Failed":{"message":"no"}}"#,
        ];
        for text in replies {
            serde_json::from_str::<Reply>(text).unwrap();
        }
    }
}
