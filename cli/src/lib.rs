//! The client commands. Each public module is one command of `litek8s`, with its flags in a `Command` that has a `run`.
//! The private modules are what several commands share.

pub mod backup;
pub mod certificate;
pub mod peer;
pub mod query;
pub mod restore;
pub mod revoke_machine;
pub mod secrets_encrypt;
pub mod server;
pub mod token;
pub mod users;
pub mod volume;

mod agent;
mod asking;
mod bind;
mod claim_args;
mod generations;
mod interrupt;
mod inventory;
mod progress;
mod repository;
mod standby;
mod transfer;

pub use repository::recovery_file::{RecoveryFile, RecoveryPlace};
pub use restore::consent::Consent;
