//! The set of file stamps that a scan has seen. A large set is sorted into a temporary file, so that the memory of a scan
//! does not grow with the number of files.

use std::cmp::Reverse;
use std::collections::BinaryHeap;
use std::fs::File;
use std::hash::{BuildHasher, RandomState};
use std::io::{self, BufReader, BufWriter, Read, Write};
use std::os::unix::fs::FileExt;
use std::path::Path;
use std::sync::LazyLock;

use rustix::fs::{self, Mode, OFlags, Stat};
use rustix::io::Errno;

/// A hash of a file's path, inode, size and times.
pub(super) type Stamp = [u8; STAMP_BYTES];

const STAMP_BYTES: usize = 8;
/// How many stamps are sorted in memory.
const RUN: usize = 16 << 10;
/// How many stamps are read from the file at a time.
const BLOCK: usize = 128;

pub(super) fn stamp(path: &Path, stat: &Stat) -> Stamp {
    static HASHER: LazyLock<RandomState> = LazyLock::new(RandomState::new);
    let times = (stat.st_ctime, stat.st_ctime_nsec, stat.st_mtime, stat.st_mtime_nsec);
    HASHER.hash_one((path.as_os_str(), stat.st_ino, stat.st_size, times)).to_be_bytes()
}

/// A whole [`Baseline`] in eight bytes. It has no meaning in another process.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Digest(u64);

impl Digest {
    fn add(&mut self, stamp: Stamp) {
        self.0 = self.0.wrapping_add(u64::from_be_bytes(stamp));
    }
}

/// What a scan has seen, in eight bytes for each file. Against the default, every file has changed.
#[derive(Debug, Default)]
pub struct Baseline {
    /// Sorted. If there is a `file`, this has only the first stamp of each of its blocks.
    stamps: Vec<Stamp>,
    file: Option<File>,
    digest: Digest,
}

impl Baseline {
    /// For [`Tree::confirm`](super::Tree::confirm).
    #[must_use]
    pub fn digest(&self) -> Digest {
        self.digest
    }

    /// A stamp that cannot be read counts as missing, so its file counts as changed.
    pub(super) fn contains(&self, stamp: &Stamp) -> bool {
        let Some(file) = &self.file else { return self.stamps.binary_search(stamp).is_ok() };
        let Some(index) = self.stamps.partition_point(|first| first <= stamp).checked_sub(1) else {
            return false;
        };
        let mut block = [0; BLOCK * STAMP_BYTES];
        let length = file.read_at(&mut block, (index * BLOCK * STAMP_BYTES) as u64).unwrap_or(0);
        block[..length].as_chunks::<STAMP_BYTES>().0.binary_search(stamp).is_ok()
    }
}

/// Collects a [`Baseline`] with an external merge sort.
pub(super) struct Collector<'a> {
    /// The place for temporary files. Without one, all stamps stay in memory.
    directory: Option<&'a Path>,
    stamps: Vec<Stamp>,
    /// The file with the sorted runs, and the length of each in bytes.
    runs: Option<(File, Vec<u64>)>,
    digest: Digest,
}

impl<'a> Collector<'a> {
    pub(super) fn new(directory: Option<&'a Path>) -> Self {
        Self { directory, stamps: Vec::new(), runs: None, digest: Digest::default() }
    }

    pub(super) fn push(&mut self, stamp: Stamp) -> io::Result<()> {
        self.stamps.push(stamp);
        self.digest.add(stamp);
        if self.stamps.len() == RUN { self.write_run() } else { Ok(()) }
    }

    pub(super) fn finish(mut self) -> io::Result<Baseline> {
        if self.runs.is_none() {
            self.stamps.sort_unstable();
            return Ok(Baseline { stamps: self.stamps, file: None, digest: self.digest });
        }
        self.write_run()?;
        let (output, (file, lengths)) = self.create_file()?.zip(self.runs).ok_or(Errno::OPNOTSUPP)?;
        Ok(Baseline { stamps: merge(&file, &lengths, &output)?, file: Some(output), digest: self.digest })
    }

    fn write_run(&mut self) -> io::Result<()> {
        if self.runs.is_none() {
            self.runs = self.create_file()?.map(|file| (file, Vec::new()));
        }
        let Some((file, lengths)) = &mut self.runs else { return Ok(()) };
        self.stamps.sort_unstable();
        file.write_all(self.stamps.as_flattened())?;
        lengths.push(self.stamps.as_flattened().len() as u64);
        self.stamps.clear();
        Ok(())
    }

    /// The file has no name, so no crash leaves it behind. Some file systems, such as NFS, cannot create such files.
    fn create_file(&self) -> io::Result<Option<File>> {
        let Some(directory) = self.directory else { return Ok(None) };
        match fs::open(directory, OFlags::TMPFILE | OFlags::RDWR | OFlags::CLOEXEC, Mode::RUSR | Mode::WUSR) {
            Err(Errno::OPNOTSUPP) => Ok(None),
            result => Ok(Some(result?.into())),
        }
    }
}

/// Writes the stamps of all runs to `output` in order, and returns the first of each block.
fn merge(file: &File, lengths: &[u64], output: &File) -> io::Result<Vec<Stamp>> {
    let (mut runs, mut heads, mut offset) = (Vec::new(), BinaryHeap::new(), 0);
    for length in lengths {
        let mut run = BufReader::with_capacity(BLOCK * STAMP_BYTES, Cursor { file, offset }.take(*length));
        heads.extend(next(&mut run)?.map(|stamp| Reverse((stamp, runs.len()))));
        runs.push(run);
        offset += length;
    }
    let (mut output, mut firsts, mut count) = (BufWriter::new(output), Vec::new(), 0_usize);
    while let Some(Reverse((stamp, run))) = heads.pop() {
        firsts.extend(count.is_multiple_of(BLOCK).then_some(stamp));
        count += 1;
        output.write_all(&stamp)?;
        heads.extend(next(&mut runs[run])?.map(|stamp| Reverse((stamp, run))));
    }
    output.flush().map(|()| firsts)
}

fn next(run: &mut impl Read) -> io::Result<Option<Stamp>> {
    let mut stamp = Stamp::default();
    match run.read_exact(&mut stamp) {
        Err(error) if error.kind() == io::ErrorKind::UnexpectedEof => Ok(None),
        result => result.map(|()| Some(stamp)),
    }
}

/// One of several readers of a file.
struct Cursor<'a> {
    file: &'a File,
    offset: u64,
}

impl Read for Cursor<'_> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        let length = self.file.read_at(buffer, self.offset)?;
        self.offset += length as u64;
        Ok(length)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_large_baseline_has_exactly_its_stamps_and_keeps_few_in_memory() {
        let directory = tempfile::tempdir().unwrap();
        let stamp = |number: usize| (number as u64 + 1).wrapping_mul(0x9e37_79b9_7f4a_7c15).to_be_bytes();
        for count in [0, RUN - 1, RUN, 2 * RUN + BLOCK + 1] {
            let mut collector = Collector::new(Some(directory.path()));
            (0..count).for_each(|number| collector.push(stamp(number)).unwrap());
            let baseline = collector.finish().unwrap();
            assert!((0..count + 1000).all(|it| baseline.contains(&stamp(it)) == (it < count)), "{count}");
            assert!(!baseline.contains(&[0; STAMP_BYTES]) && !baseline.contains(&[255; STAMP_BYTES]));
            assert_eq!(baseline.stamps.len(), if count < RUN { count } else { count.div_ceil(BLOCK) });
            assert_eq!(std::fs::read_dir(directory.path()).unwrap().count(), 0);
        }
    }
}
