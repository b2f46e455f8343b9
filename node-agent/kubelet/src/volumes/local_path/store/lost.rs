//! Tells a directory that has returned with its disk from one that a person has made in its place, and may still be filling.
//!
//! `STATE_DIR/volumes/VOLUME.missing` has the volume's generation and the device on which its directory was missed. A
//! directory on that device that is younger than the file was made by hand. The next generation declares it complete.

use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::{fs, io};

use litek8s_daemon::files;

use super::Store;
use crate::disk::absent;

impl Store {
    pub(crate) fn record_missing(&self, volume: &str, generation: u64, directory: &Path) -> io::Result<()> {
        let (file, content) = (self.missing_file(volume), describe(generation, directory));
        if files::read_if_exists(&file)?.as_ref() == Some(&content) {
            return Ok(());
        }
        files::private_directory(&self.records)?;
        files::write_private(&file, content.as_bytes())
    }

    /// Always false on a file system without birth times.
    pub(crate) fn is_recreated(&self, volume: &str, generation: u64, directory: &Path) -> bool {
        let file = self.missing_file(volume);
        let is_younger = || io::Result::Ok(directory.metadata()?.created()? > file.metadata()?.modified()?);
        fs::read_to_string(&file).is_ok_and(|content| content == describe(generation, directory))
            && is_younger().unwrap_or(false)
    }

    pub(crate) fn forget_missing(&self, volume: &str) -> io::Result<()> {
        absent(fs::remove_file(self.missing_file(volume)))
    }

    fn missing_file(&self, volume: &str) -> PathBuf {
        self.records.join(format!("{volume}.missing"))
    }
}

fn describe(generation: u64, directory: &Path) -> String {
    let device = directory.ancestors().find_map(|path| path.metadata().ok()).map_or(0, |found| found.dev());
    format!("{generation} {device}")
}
