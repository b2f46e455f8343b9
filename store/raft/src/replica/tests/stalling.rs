//! An in-memory disk whose syncs and reads can be made to hang, like those of an SD card or a lost volume, and that can
//! be full.

use std::io;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Condvar, Mutex};
use std::time::SystemTime;

use crate::disk::{Disk, DiskFile, MemoryDisk};

/// A [`MemoryDisk`] that can hang or be full. Clones share it.
#[derive(Clone, Default)]
pub(super) struct StallingDisk {
    disk: MemoryDisk,
    gate: Arc<Gate>,
}

#[derive(Default)]
struct Gate {
    copies: AtomicBool,
    unreadable: Mutex<bool>,
    readable: Condvar,
    closed: Mutex<bool>,
    opened: Condvar,
    full: AtomicBool,
    written: Mutex<Option<SystemTime>>,
}

impl StallingDisk {
    /// Makes syncs hang from now on, or releases them.
    pub(super) fn stall(&self, stall: bool) {
        *self.gate.closed.lock().unwrap() = stall;
        self.gate.opened.notify_all();
    }

    /// Makes reads hang from now on, for ten seconds at most, or releases them.
    pub(super) fn stall_reads(&self, stall: bool) {
        *self.gate.unreadable.lock().unwrap() = stall;
        self.gate.readable.notify_all();
    }

    /// A copy-on-write disk, which needs space for every write, like Btrfs.
    pub(super) fn copying() -> Self {
        let disk = Self::default();
        disk.gate.copies.store(true, Ordering::Relaxed);
        disk
    }

    /// Makes everything that needs a file descriptor fail, or work again.
    pub(super) fn exhaust_descriptors(&self, exhausted: bool) {
        self.disk.exhaust_descriptors(exhausted);
    }

    /// Makes the disk full from now on, so that no file can grow, or frees space again.
    pub(super) fn fill(&self, full: bool) {
        self.gate.full.store(full, Ordering::Relaxed);
    }
}

impl Disk for StallingDisk {
    fn list(&self) -> io::Result<Vec<String>> {
        self.disk.list()
    }

    fn open(&self, name: &str) -> io::Result<Box<dyn DiskFile>> {
        Ok(Box::new(StallingFile { file: self.disk.open(name)?, gate: self.gate.clone() }))
    }

    fn create(&self, name: &str) -> io::Result<Box<dyn DiskFile>> {
        Ok(Box::new(StallingFile { file: self.disk.create(name)?, gate: self.gate.clone() }))
    }

    fn rename(&self, from: &str, to: &str) -> io::Result<()> {
        self.disk.rename(from, to)
    }

    fn remove(&self, name: &str) -> io::Result<()> {
        self.disk.remove(name)
    }

    fn sync_directory(&self) -> io::Result<()> {
        self.disk.sync_directory()
    }

    fn has_descriptors(&self) -> bool {
        self.disk.has_descriptors()
    }

    fn written(&self, _name: &str) -> Option<SystemTime> {
        *self.gate.written.lock().unwrap()
    }
}

struct StallingFile {
    file: Box<dyn DiskFile>,
    gate: Arc<Gate>,
}

impl DiskFile for StallingFile {
    fn read_at(&self, offset: u64, buffer: &mut [u8]) -> io::Result<()> {
        let (unreadable, patience) =
            (self.gate.unreadable.lock().unwrap(), std::time::Duration::from_secs(10));
        let waited = self.gate.readable.wait_timeout_while(unreadable, patience, |stalled| *stalled);
        if waited.unwrap().1.timed_out() {
            return Err(io::ErrorKind::TimedOut.into());
        }
        self.file.read_at(offset, buffer)
    }

    fn write_at(&mut self, offset: u64, bytes: &[u8]) -> io::Result<()> {
        let copies = self.gate.copies.load(Ordering::Relaxed);
        let grows = copies || offset + bytes.len() as u64 > self.file.size()?;
        if grows && self.gate.full.load(Ordering::Relaxed) {
            return Err(io::ErrorKind::StorageFull.into());
        }
        *self.gate.written.lock().unwrap() = Some(SystemTime::now());
        self.file.write_at(offset, bytes)
    }

    fn sync(&mut self) -> io::Result<()> {
        let closed = self.gate.closed.lock().unwrap();
        drop(self.gate.opened.wait_while(closed, |closed| *closed).unwrap());
        self.file.sync()
    }

    fn size(&self) -> io::Result<u64> {
        self.file.size()
    }
}
