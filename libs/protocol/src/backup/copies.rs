//! The restore points that are directories on a node: deleted volumes, older copies, and replaced files.
//!
//! Each request is a `POST` with JSON as its body. One that changes a copy is answered with a `Result<(), String>`.

use crate::local_path::is_restored;
use crate::local_path::transfer::Location;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::Time;
use serde::{Deserialize, Serialize};

/// Takes a list of entries. The answer has a [`Directory`] for each, and for each set of replaced files.
pub const LIST_PATH: &str = "/backups/copies";
/// Takes an entry, and moves it to the trash.
pub const DISCARD_PATH: &str = "/backups/copies/discard";
/// Takes an entry that is in the trash, and erases it.
pub const ERASE_PATH: &str = "/backups/copies/erase";
/// Takes an entry, and moves it out of the trash if it is there. It fails if the entry is gone.
pub const UNDELETE_PATH: &str = "/backups/copies/undelete";
/// Takes a [restored entry](crate::local_path::restored_entry), and creates it as an empty directory unless it exists.
pub const CREATE_PATH: &str = "/backups/copies/create";
/// Ends the name of a directory that has only the intact files of a damaged backup.
pub const PARTIAL_SUFFIX: &str = "-partial";

/// A directory that no claim uses.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct Directory {
    /// Its path outside of the trash, which identifies it wherever it is.
    pub entry: String,
    /// When a file in it was last modified, or when the files were replaced. If that takes too long to find, it is when the
    /// directory was moved to the trash, or else `None`.
    pub time: Option<Time>,
    /// The size of its files. `None` if that took too long to find.
    pub bytes: Option<u64>,
    /// When it is erased at the latest, if it is in the trash.
    pub expires: Option<Time>,
    /// The claim `NAMESPACE/NAME`, if this has only the files that a restore has replaced in it.
    pub replaced_in: Option<String>,
}

/// The ID of a copy, which looks like the short ID of a backup. It is the 32-bit FNV-1a hash of `NODE:PATH`.
#[must_use]
pub fn id(copy: Location<'_>) -> String {
    let step = |hash: u32, byte: u8| (hash ^ u32::from(byte)).wrapping_mul(0x0100_0193);
    format!("{:08x}", copy.to_string().bytes().fold(0x811c_9dc5, step))
}

/// Whether an entry was unpacked from a damaged backup.
#[must_use]
pub fn is_partial(entry: &str) -> bool {
    is_restored(entry) && entry.ends_with(PARTIAL_SUFFIX)
}

/// Whether an entry is an unpacked backup that its volume has never used. Its name ends with the volume's generation at
/// that time, and `generation` is the present one.
#[must_use]
pub fn is_unused_restore(entry: &str, generation: u64) -> bool {
    let last = entry.trim_end_matches(PARTIAL_SUFFIX).rsplit('-').next();
    is_restored(entry) && last.and_then(|it| it.parse::<u64>().ok()).is_some_and(|it| it >= generation)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_restore_is_unused_until_the_volume_gets_another_directory() {
        for (entry, generation, expected) in [
            ("/s/pvc-1_n_db_restored-ab-0", 0, [true, false]),
            ("/s/pvc-1_n_db_restored-ab-7-partial", 7, [true, true]),
            ("/s/pvc-1_n_db_restored-ab-7", 8, [false, false]),
            ("/s/pvc-1_n_db-7-partial", 0, [false, false]),
        ] {
            assert_eq!([is_unused_restore(entry, generation), is_partial(entry)], expected, "{entry}");
        }
    }
}
