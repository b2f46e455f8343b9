//! The bounds on what an image may make a node write, and the account that enforces them.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};

use tokio_util::sync::CancellationToken;

use crate::error::{Result, StoreError};

/// What an entry is taken to cost besides its content: a block, for its inode and the unused end of its last block.
const ENTRY_BYTES: u64 = 4096;
/// Free space is read again after this many bytes.
const CHECK_INTERVAL: u64 = 1 << 20;
/// Images leave this much, or 5 % of a smaller file system, to the pods that run.
const RESERVED_BYTES: u64 = 1 << 30;
const RESERVED_INODES: u64 = 10_000;

/// The limits of one layer.
#[derive(Clone, Copy, Debug)]
pub struct Limits {
    /// Files, folders and links.
    pub entries: u64,
    /// The bytes that any layer may unpack to.
    pub unpacked_bytes: u64,
    /// The bytes that each compressed byte adds to that. Programs and text reach 3 to 20; zeros 1,000 and more.
    pub unpacked_ratio: u64,
}

impl Default for Limits {
    fn default() -> Self {
        Self { entries: 2_000_000, unpacked_bytes: 1 << 30, unpacked_ratio: 200 }
    }
}

/// How far a pull or an import is.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Progress {
    /// Bytes downloaded, or read from the archive.
    pub bytes: u64,
    /// Bytes to download or read; 0 if that is not known.
    pub total_bytes: u64,
    /// The part of `bytes` that each other node has sent. The rest is from the registry.
    pub neighbours: BTreeMap<String, u64>,
    /// Layers that are unpacked.
    pub layers: usize,
    /// Layers of the image; 0 until its manifest is read.
    pub total_layers: usize,
}

/// The account of one download or one unpacking. Whoever writes charges it first.
pub(crate) struct Quota {
    /// A folder on the file system that is written to.
    dir: PathBuf,
    limits: Limits,
    cancel: CancellationToken,
    compressed: u64,
    bytes: u64,
    entries: u64,
    next_check: u64,
}

impl Quota {
    pub(crate) fn new(dir: &Path, limits: Limits, compressed: u64, cancel: CancellationToken) -> Self {
        Self { dir: dir.to_owned(), limits, cancel, compressed, bytes: 0, entries: 0, next_check: 0 }
    }

    /// For input whose size is known only as it is read.
    pub(crate) fn set_compressed(&mut self, compressed: u64) {
        self.compressed = compressed;
    }

    pub(crate) fn bytes(&self) -> u64 {
        self.bytes
    }

    pub(crate) fn charge_entry(&mut self) -> Result<()> {
        self.entries += 1;
        if self.entries > self.limits.entries {
            return Err(StoreError::Invalid(format!(
                "more than the limit of {} entries",
                self.limits.entries
            )));
        }
        self.charge(ENTRY_BYTES)
    }

    pub(crate) fn charge(&mut self, bytes: u64) -> Result<()> {
        if self.cancel.is_cancelled() {
            return Err(StoreError::Cancelled);
        }
        if self.bytes.saturating_add(bytes) >= self.next_check {
            self.next_check = self.bytes.saturating_add(CHECK_INTERVAL);
            self.check_space(bytes)?;
        }
        self.check_limit(bytes)?;
        self.bytes += bytes;
        Ok(())
    }

    /// Fails early if `bytes` more cannot be charged.
    pub(crate) fn expect(&self, bytes: u64) -> Result<()> {
        self.check_limit(bytes)?;
        if bytes < CHECK_INTERVAL { Ok(()) } else { self.check_space(bytes) }
    }

    fn check_limit(&self, bytes: u64) -> Result<()> {
        let Limits { unpacked_bytes, unpacked_ratio, .. } = self.limits;
        let limit = self.compressed.saturating_mul(unpacked_ratio).saturating_add(unpacked_bytes);
        if self.bytes.checked_add(bytes).is_some_and(|total| total <= limit) {
            return Ok(());
        }
        Err(StoreError::Invalid(format!(
            "{} bytes unpack to more than their limit of {limit}",
            self.compressed
        )))
    }

    fn check_space(&self, bytes: u64) -> Result<()> {
        let fs =
            rustix::fs::statvfs(&self.dir).map_err(|error| StoreError::io("examine", &self.dir, error))?;
        let reserved = RESERVED_BYTES.min(fs.f_blocks.saturating_mul(fs.f_frsize) / 20);
        let has_bytes = fs.f_bavail.saturating_mul(fs.f_frsize) >= reserved.saturating_add(bytes);
        // Btrfs has no fixed number of inodes, and reports 0 of 0.
        let has_inodes = fs.f_favail >= RESERVED_INODES.min(fs.f_files / 20);
        if has_bytes && has_inodes { Ok(()) } else { Err(StoreError::DiskFull(self.dir.clone())) }
    }
}
