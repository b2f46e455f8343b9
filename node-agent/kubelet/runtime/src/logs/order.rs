//! Marks the log files whose times never decrease, in which a reader can search for a time.
//!
//! The mark is an extended attribute, so the records stay as log shippers know them. A file without it is read whole: one
//! during which the clock was set back, one on a file system without attributes, or one from a supervisor of 0.4.0.

use std::fs::File;
use std::io;

use jiff::Timestamp;
use rustix::fs::{XattrFlags, fgetxattr, fremovexattr, fsetxattr};
use rustix::io::Errno;

const ATTRIBUTE: &str = "user.litek8s.ordered";

/// What a writer knows of its current file.
#[derive(Debug)]
pub(super) struct Order {
    /// The time of the last record, for as long as the file may have the mark.
    latest: Option<Timestamp>,
}

impl Order {
    /// Marks an empty file. One that has records loses its mark at the next write, since their times are not known.
    pub(super) fn begin(file: &File, size: u64) -> Self {
        if size > 0 {
            return Self { latest: is_marked(file).then_some(Timestamp::MAX) };
        }
        Self {
            latest: fsetxattr(file, ATTRIBUTE, &[], XattrFlags::empty()).is_ok().then_some(Timestamp::MIN),
        }
    }

    /// To be called before records with the time `now` are appended.
    pub(super) fn advance(&mut self, file: &File, now: Timestamp) -> io::Result<()> {
        self.latest = match self.latest {
            Some(latest) if latest <= now => Some(now),
            Some(_) => match fremovexattr(file, ATTRIBUTE) {
                Ok(()) | Err(Errno::NODATA) => None,
                Err(errno) => return Err(errno.into()),
            },
            None => None,
        };
        Ok(())
    }
}

/// Whether the records that the file had before this call are in the order of their times.
pub(super) fn is_marked(file: &File) -> bool {
    fgetxattr(file, ATTRIBUTE, &mut [0_u8; 0]).is_ok()
}
