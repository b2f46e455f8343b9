//! Finds what has changed in a tree while others write to it, for backups, moves and standbys. It follows no link and
//! enters no mount.
//!
//! A [`Watch`] names the changed paths from the kernel's notifications, at a cost that does not depend on the number of
//! unchanged files. When it cannot, its reader falls back to a [scan](Tree::scan), which compares each file's times.
//!
//! | inotify does not report | so |
//! | --- | --- |
//! | writes through `mmap(2)` or AIO | each file that may be open is examined at each take (`open_files`) |
//! | that a file was open before the watch began | `/proc` is read at the start (`processes`) |
//! | the other names of a changed file | they are kept in an index (`links`) |
//! | what happens in a new directory before it is watched | it is watched first, and then reported as a whole (`tracker`) |
//! | which file a hard link named that is gone again | the tree is searched for newer change times (`tracker`) |
//! | anything, after an overflow, without free watches or on NFS | the reader scans (`watch`) |
//! | a write through a hard link outside the root | the reader scans every few hours (`watch`) |

mod baseline;
mod files;
mod inotify;
mod links;
mod open_files;
mod paths;
mod processes;
mod scan;
mod tracker;
mod unsettled;
mod watch;

pub use baseline::{Baseline, Digest};
pub(crate) use files::{is_file, is_gone, open_below, read_names, reopen, split};
pub(crate) use paths::PathSet;
pub use paths::{Change, Changed};
pub use scan::{Entry, Tree, Visit, scan};
pub use unsettled::{CLOCK_TICK, Unsettled, wait_for_tick, wait_for_writes};
pub use watch::{Subscription, Watch};

/// Whether the tree may change while it is examined.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Writers {
    /// A file that vanishes is left to the next pass.
    Running,
    /// They are frozen or gone, so a file that vanishes is an error, and work that can wait is put off.
    Stopped,
}
