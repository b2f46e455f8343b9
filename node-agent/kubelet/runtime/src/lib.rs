//! Sandboxes and containers on an OCI runtime (crun or runc), through one supervisor per pod. Knows no Kubernetes types.
//!
//! ```text
//! agent ── Runtime ──socket──► parent ──fork──► supervisor ──crun, runc──► containers
//!          Sandbox ──socket───────────────────►   owns namespaces, pipes, logs and exit codes
//!            └─ bundles, overlay mounts, cgroups
//! ```
//!
//! Supervisors outlive the agent and its upgrades, so they do only what needs a process that stays. Everything else is
//! the agent's, and can be found again from the state directory.
//!
//! containerd is not used, because it and its shims would need more memory than the API server.

mod container_config;
mod error;
mod sandbox_config;
mod spec;
mod status;

mod runtime;
mod sandbox;

pub mod fd_store;
pub mod logs;
pub mod main_process;
pub mod supervisor;

mod apparmor;
mod boot_time;
mod cgroup;
mod channel;
mod id_range;
mod idmap;
mod in_memory;
mod layout;
mod lease_timer;
mod oci;
mod protocol;
mod sysctl;
mod unprivileged;

pub use apparmor::AppArmor;
pub use boot_time::BootTime;
pub use cgroup::{DeviceIo, MachineLimits, UsageDetails};
pub use container_config::{ContainerConfig, Device};
pub use error::{RuntimeError, StartError, Unavailable};
pub use logs::Rotation;
pub use runtime::{Choice, Config, Runtime, cleanup, handler_program, running_sandboxes};
pub use sandbox::{Freeze, Io, Lease, Sandbox, StartedWith, TerminalSize};
pub use sandbox_config::SandboxConfig;
pub use spec::{
    Capabilities, ContainerId, ContainerSpec, ExecSpec, Mount, Propagation, Qos, Resources, SandboxSpec,
    Seccomp, Signal, User,
};
pub use status::{ContainerStatus, DiskUsage, Exit, NodeStats, SandboxStats, SandboxStatus, Usage};
