//! Remembers the ID of a repository in a local folder. Every run of restic derives its key, which takes half a second, and
//! the ID cannot change while the password, the keys and the file `config` stay the same.

use std::fs::{self, File};
use std::hash::{BuildHasher, RandomState};
use std::io::{self, Read};
use std::path::{Path, PathBuf};
use std::sync::{Mutex, PoisonError};

use litek8s_protocol::backup::Failure;

use crate::restic::Restic;

/// A key has about 450 bytes, and `config` about 150.
const MAX_FILE_BYTES: u64 = 64 << 10;

/// The folder that restic has opened last.
#[derive(Default)]
pub struct KnownFolder {
    /// Its key is random, so the digest tells nothing about the password.
    hasher: RandomState,
    /// The digest of all that restic has used, and the ID that it has printed.
    last: Mutex<Option<(u64, String)>>,
}

impl KnownFolder {
    /// As [`Restic::id`], for a `restic` whose repository is in `folder`. Whatever is wrong with that, restic reports it.
    pub fn id(&self, restic: &Restic, folder: &Path) -> Result<String, Failure> {
        let last = || self.last.lock().unwrap_or_else(PoisonError::into_inner);
        let digest = || Some(self.hasher.hash_one((&restic.access.environment, contents(folder).ok()?)));
        let before = digest();
        if let Some((_, id)) = last().as_ref().filter(|(known, _)| Some(*known) == before) {
            return Ok(id.clone());
        }
        let id = restic.id()?;
        // The disk may have been exchanged while restic ran.
        *last() = digest().filter(|after| Some(*after) == before).map(|digest| (digest, id.clone()));
        Ok(id)
    }
}

/// The files from which restic gets the ID.
fn contents(folder: &Path) -> io::Result<Vec<Vec<u8>>> {
    let keys = fs::read_dir(folder.join("keys"))?.map(|entry| Ok(entry?.path()));
    let read = |path: io::Result<PathBuf>| {
        let mut content = Vec::new();
        File::open(path?)?.take(MAX_FILE_BYTES).read_to_end(&mut content)?;
        Ok(content)
    };
    keys.chain([Ok(folder.join("config"))]).map(read).collect()
}
