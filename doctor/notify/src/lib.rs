//! Tells the cluster's owner about lasting problems. It has no rules of its own: the problems are the findings of
//! `litek8s doctor`.
//!
//! ```text
//! checks ─► tracker ─► the Notification's status ─► format ─► sender ─► a receiver
//!           (pure)     problems and queue           (pure)    one request at a time for each
//! ```
//!
//! A message is stored in the status before it is sent, so the next leader continues where the last one stopped. URLs and
//! tokens never leave the Secret, except in a request to their receiver.

mod checks;
mod command;
mod conditions;
mod destination;
mod format;
mod in_process;
mod leader;
mod object;
mod outbox;
mod response;
mod sender;
mod silence;
mod status;
mod tracker;

pub use command::Command;
pub use in_process::Handler;
pub use leader::run;
