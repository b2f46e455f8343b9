//! The backup jobs of a node, as the leader and `litek8s backup` see them. Only types: no I/O.
//!
//! A job outlives the request that starts it, but not the agent. Its caller chooses the ID: up to 128 letters, digits, `-`,
//! `_` and `.`. Each request below [`JOBS_PATH`] is answered with a [`Status`]; a node without backups answers 404 or 405.
//!
//! | request | effect |
//! | --- | --- |
//! | `POST …/ID` | starts the [`Job`] in the body's first line, unless the ID is known |
//! | `POST …/ID/status` | waits up to a second for the job's end |
//! | `POST …/ID/cancel` | cancels it |

pub mod copies;
mod damage;
mod endpoint;
mod exclusions;
mod failure;
pub mod files;
mod grant;
mod job;
mod paths;
pub mod repository;
pub mod snapshot;
mod status;
pub mod timeline;

pub use damage::{Damage, Repair, name_some};
pub use endpoint::{Endpoint, PROBE_PATH, Probe, Scheme};
pub use exclusions::Exclusions;
pub use failure::{Failure, Reason};
pub use job::{Backup, Claim, Job, Restore, Source, Task};
pub use repository::Repository;
pub use snapshot::{Snapshot, Tags};
pub use status::{Outcome, Phase, Progress, Saved, Status};

/// The path of jobs in the kubelet's API.
pub const JOBS_PATH: &str = "/backups/jobs";
