//! What the backup controller decides, as pure code. It never talks to a node or a repository.
//!
//! A run opens the repository, backs up the claims, then the server, and ends with maintenance. Each step is a job of a
//! node. [`decide`] turns the store and the nodes' [`Report`]s into the next status of the BackupConfig. The caller stores
//! that status, and only then starts the new jobs. It follows every job that the status names and cancels all others, so a
//! new leader needs nothing but the status. A second repository goes through the same steps, but gets its backups by copying.

mod cause;
mod conditions;
mod decide;
mod facts;
mod repositories;
mod retention;
mod settings;
mod summary;

pub use cause::Cause;
pub use decide::{Decision, Event, Report, Start};
pub use facts::{config_key, read_config};
pub use repositories::decide;
pub use summary::Summary;

/// The CustomResourceDefinition of BackupConfig, in YAML.
pub const DEFINITION: &str = include_str!("../backupconfigs.litek8s.dev.yaml");

#[cfg(test)]
mod tests;
