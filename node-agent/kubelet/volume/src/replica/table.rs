//! A sorted map of short byte strings in a file. Only the first key of each page, and a small cache, are in memory. It does not
//! outlive its process, so nothing is synced.

use std::collections::BTreeMap;
use std::collections::btree_map::Entry;
use std::fs::File;
use std::io;
use std::ops::Bound::{Excluded, Included, Unbounded};
use std::ops::Range;
use std::os::unix::fs::FileExt;

const PAGE: usize = 16 << 10;
const CACHED_PAGES: usize = 64;
/// The lengths of a key and of its value, in 16 bits each. Zeros end a page.
const HEADER: usize = 4;
/// Such an entry fits into either part of a page that is split.
const MAX_ENTRY: usize = PAGE / 16;

pub(super) struct Table {
    file: File,
    /// The size to which the file may grow.
    limit: u64,
    /// The offset of each page, by the lowest key that it may have. The first is empty.
    pages: BTreeMap<Vec<u8>, u64>,
    cache: BTreeMap<u64, Page>,
    unused: Vec<u64>,
    length: u64,
    clock: u64,
}

#[derive(Default)]
struct Page {
    bytes: Vec<u8>,
    /// Of its entries.
    starts: Vec<usize>,
    is_dirty: bool,
    used_at: u64,
}

impl Table {
    pub(super) fn new(file: File, limit: u64) -> Self {
        let (pages, first) = (BTreeMap::from([(Vec::new(), 0)]), Page { is_dirty: true, ..Page::default() });
        let cache = BTreeMap::from([(0, first)]);
        Self { file, limit, pages, cache, unused: Vec::new(), length: PAGE as u64, clock: 0 }
    }

    pub(super) fn get(&mut self, key: &[u8]) -> io::Result<Option<&[u8]>> {
        let page = &*self.page(self.offset_of(key))?;
        Ok(page.find(key).ok().map(|at| page.entry(page.starts[at]).1))
    }

    /// The first entry whose key is `prefix` and a rest that is not below `from`. Returns that rest, and the value.
    pub(super) fn first(&mut self, prefix: &[u8], from: &[u8]) -> io::Result<Option<(Vec<u8>, Vec<u8>)>> {
        let key = [prefix, from].concat();
        let mut page = self.page(self.offset_of(&key))?;
        let (Ok(mut at) | Err(mut at)) = page.find(&key);
        if at == page.starts.len() {
            let next = self.pages.range::<[u8], _>((Excluded(key.as_slice()), Unbounded)).next();
            let Some((_, &offset)) = next else { return Ok(None) };
            (page, at) = (self.page(offset)?, 0);
        }
        let (key, value) = page.entry(page.starts[at]);
        Ok(key.strip_prefix(prefix).map(|rest| (rest.to_vec(), value.to_vec())))
    }

    /// The key must not be empty.
    pub(super) fn put(&mut self, key: &[u8], value: &[u8]) -> io::Result<()> {
        if HEADER + key.len() + value.len() > MAX_ENTRY {
            return Err(io::Error::other("an entry of the index is too long"));
        }
        let [key_length, value_length] =
            [key, value].map(|it| u16::try_from(it.len()).unwrap_or(0).to_be_bytes());
        let page = self.page(self.offset_of(key))?;
        let entries = page.find(key).map_or_else(|at| at..at, |at| at..at + 1);
        let start = page.start(entries.start);
        page.replace(entries, &[&key_length, &value_length, key, value].concat());
        if page.bytes.len() <= PAGE {
            return Ok(());
        }
        // Keys mostly come in ascending order, and a page that is split late stays nearly full.
        let upper = page.split(start.clamp(PAGE / 2, PAGE / 8 * 7));
        let offset = self.allocate()?;
        self.pages.insert(upper.entry(0).0.to_vec(), offset);
        self.cache.insert(offset, upper);
        Ok(())
    }

    pub(super) fn remove(&mut self, key: &[u8]) -> io::Result<()> {
        let offset = self.offset_of(key);
        let page = self.page(offset)?;
        let Ok(at) = page.find(key) else { return Ok(()) };
        page.replace(at..at + 1, &[]);
        if page.starts.is_empty() && offset != 0 {
            let lowest = self.page_of(key).0.to_vec();
            self.pages.remove(&lowest);
            self.cache.remove(&offset);
            self.unused.push(offset);
        }
        Ok(())
    }

    /// Empties the cache.
    pub(super) fn rest(&mut self) -> io::Result<()> {
        self.clock = 0;
        self.shrink_cache(0)
    }

    /// Whether it has not been used since [`Self::rest`].
    pub(super) fn is_resting(&self) -> bool {
        self.clock == 0
    }

    fn page_of(&self, key: &[u8]) -> (&[u8], u64) {
        let found = self.pages.range::<[u8], _>((Unbounded, Included(key))).next_back();
        found.map_or((&[], 0), |(lowest, offset)| (lowest, *offset))
    }

    fn offset_of(&self, key: &[u8]) -> u64 {
        self.page_of(key).1
    }

    fn page(&mut self, offset: u64) -> io::Result<&mut Page> {
        if self.cache.len() > CACHED_PAGES {
            self.shrink_cache(CACHED_PAGES)?;
        }
        let page = match self.cache.entry(offset) {
            Entry::Occupied(entry) => entry.into_mut(),
            Entry::Vacant(entry) => {
                let mut bytes = vec![0; PAGE];
                self.file.read_exact_at(&mut bytes, offset)?;
                entry.insert(Page::new(bytes))
            }
        };
        self.clock += 1;
        page.used_at = self.clock;
        Ok(page)
    }

    fn shrink_cache(&mut self, pages: usize) -> io::Result<()> {
        while self.cache.len() > pages
            && let Some((&offset, _)) = self.cache.iter().min_by_key(|(_, page)| page.used_at)
        {
            if let Some(page) = self.cache.remove(&offset).filter(|page| page.is_dirty) {
                let mut bytes = vec![0; PAGE];
                bytes[..page.bytes.len()].copy_from_slice(&page.bytes);
                self.file.write_all_at(&bytes, offset).map_err(|error| {
                    io::Error::new(error.kind(), format!("failed to write the index: {error}"))
                })?;
            }
        }
        Ok(())
    }

    fn allocate(&mut self) -> io::Result<u64> {
        if let Some(offset) = self.unused.pop() {
            return Ok(offset);
        }
        if self.length >= self.limit {
            let message = format!("the index would take more than {} MiB", self.limit >> 20);
            return Err(io::Error::new(io::ErrorKind::StorageFull, message));
        }
        self.length += PAGE as u64;
        Ok(self.length - PAGE as u64)
    }
}

impl Page {
    fn new(bytes: Vec<u8>) -> Self {
        let mut page = Self { bytes, ..Self::default() };
        page.find_starts(0);
        page
    }

    /// Adds the entries from the byte `start` on, and drops what follows them.
    fn find_starts(&mut self, mut start: usize) {
        while start + HEADER <= self.bytes.len() && self.length_at(start) > 0 {
            self.starts.push(start);
            start += HEADER + self.length_at(start) + self.length_at(start + 2);
        }
        self.bytes.truncate(start);
    }

    fn length_at(&self, at: usize) -> usize {
        usize::from(self.bytes[at]) << 8 | usize::from(self.bytes[at + 1])
    }

    fn start(&self, entry: usize) -> usize {
        self.starts.get(entry).copied().unwrap_or(self.bytes.len())
    }

    fn entry(&self, start: usize) -> (&[u8], &[u8]) {
        let (key, rest) = self.bytes[start + HEADER..].split_at(self.length_at(start));
        (key, &rest[..self.length_at(start + 2)])
    }

    fn find(&self, key: &[u8]) -> Result<usize, usize> {
        self.starts.binary_search_by(|start| self.entry(*start).0.cmp(key))
    }

    fn replace(&mut self, entries: Range<usize>, entry: &[u8]) {
        let (start, end) = (self.start(entries.start), self.start(entries.end));
        self.is_dirty = true;
        if end - start == entry.len() {
            self.bytes[start..end].copy_from_slice(entry);
            return;
        }
        let rest = self.bytes.split_off(end);
        self.bytes.truncate(start);
        self.bytes.extend_from_slice(entry);
        self.bytes.extend_from_slice(&rest);
        self.starts.truncate(entries.start);
        self.find_starts(start);
    }

    /// Returns the entries from the byte `start` on.
    fn split(&mut self, start: usize) -> Self {
        let at = self.starts.partition_point(|it| *it < start);
        let upper = self.bytes.split_off(self.start(at));
        self.starts.truncate(at);
        Self { is_dirty: true, used_at: self.used_at, ..Self::new(upper) }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::replica::tests::Random;

    #[test]
    fn it_behaves_like_a_map_in_memory() {
        let (mut table, mut model) = (Table::new(tempfile::tempfile().unwrap(), 1 << 30), BTreeMap::new());
        let mut random = Random(1);
        for step in 0..40_000 {
            let key = format!("k{}", random.below(9000)).into_bytes();
            let next = model
                .range(key.clone()..)
                .next()
                .map(|(key, value): (&Vec<u8>, &Vec<u8>)| (key[1..].to_vec(), value.clone()));
            assert_eq!(table.first(b"k", &key[1..]).unwrap(), next);
            assert_eq!(table.get(&key).unwrap(), model.get(&key).map(Vec::as_slice));
            // It grows beyond the cache, loses nearly all pages, and grows again.
            if step / 15_000 != 1 {
                let value = key.repeat(random.below(150).try_into().unwrap());
                table.put(&key, &value).unwrap();
                model.insert(key, value);
            } else if let Some((rest, _)) = next {
                let key = [b"k", &rest[..]].concat();
                table.remove(&key).unwrap();
                model.remove(&key);
            }
            if step % 1000 == 0 {
                table.rest().unwrap();
            }
        }
        assert!(table.pages.len() > CACHED_PAGES);
    }
}
