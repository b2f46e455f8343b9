//! Reads and applies folders of manifests: that of a server, as k3s does, and that of a cluster file. It is a client of the
//! API like any other, and deletes no object but its own Events.

mod apply;
mod exported;
mod folder;
mod nulls;
mod objects;
mod size;
#[cfg(target_os = "linux")]
mod watch;

pub use apply::{Applier, Effect};
pub use folder::files;
pub use objects::{Object, object, read};
pub use size::{footprint, shorten};
#[cfg(target_os = "linux")]
pub use watch::Manifests;
