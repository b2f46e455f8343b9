//! The series of one target. They share the times of its scrapes, so a sample needs no time of its own.

use std::collections::BTreeMap;
use std::sync::Arc;

use super::chunk::Chunk;
use super::index::{Index, Metadata, series_bytes};
use crate::exposition::{Line, metric_name};

/// The most series of one target, however large its share is.
const MAX_SERIES: usize = 25_000;
/// The series that describe a scrape. A target cannot have them itself.
const UP: &str = "up";
const SCRAPED: &str = "scrape_samples_scraped";
const DROPPED: &str = "scrape_samples_dropped";

#[derive(Debug, Default)]
pub(super) struct Target {
    /// Ascending. Each chunk has one value for each.
    pub(super) times: Vec<i64>,
    /// By name and labels, as the target writes them.
    pub(super) series: BTreeMap<Arc<str>, Chunk>,
    /// Whether all series were marked stale, and nothing has followed.
    ended: bool,
    /// The bytes of its share that its series and descriptions take.
    used: usize,
    /// The bytes that the series would take which the last scrape could not add.
    refused: usize,
}

impl Target {
    /// Adds a scrape, which has failed if there is no text. Returns the number of samples that were dropped.
    pub(super) fn append(&mut self, index: &mut Index, time: i64, text: Option<&str>) -> usize {
        let (mut scraped, mut dropped) = (0, 0);
        self.refused = 0;
        self.record(index, UP, f64::from(text.is_some()));
        for line in text.unwrap_or_default().lines() {
            let stored = match Line::parse(line) {
                Line::Sample { key, value } => self.push(index, key, value),
                Line::Invalid => false,
                Line::Help { metric, text } => {
                    self.describe(index, metric, |metadata| &mut metadata.help, text);
                    continue;
                }
                Line::Type { metric, kind } => {
                    self.describe(index, metric, |metadata| &mut metadata.kind, kind);
                    continue;
                }
                Line::Comment => continue,
            };
            scraped += 1;
            dropped += usize::from(!stored);
        }
        if text.is_some() {
            self.record(index, SCRAPED, f64::from(scraped));
            self.record(index, DROPPED, dropped as f64);
        }
        self.complete(time);
        self.ended = false;
        dropped
    }

    /// Marks all series stale.
    pub(super) fn end(&mut self, time: i64) {
        self.refused = 0;
        if !std::mem::replace(&mut self.ended, true) {
            self.complete(time);
        }
    }

    /// Sets a field of a metric's metadata, if the share has room.
    fn describe(
        &mut self,
        index: &mut Index,
        metric: &str,
        field: fn(&mut Metadata) -> &mut String,
        text: &str,
    ) {
        if self.used < index.share {
            let before = index.bytes();
            index.describe(metric, field, text);
            self.used += index.bytes() - before;
        }
    }

    /// Adds a sample of the target. Returns whether it was stored.
    fn push(&mut self, index: &mut Index, key: &str, value: f64) -> bool {
        if [UP, SCRAPED, DROPPED].contains(&metric_name(key)) {
            return false;
        }
        if let Some(chunk) = self.series.get_mut(key) {
            let is_first = chunk.len() == self.times.len();
            if is_first {
                chunk.push(Some(value));
            }
            return is_first;
        }
        let admitted = self.series.len() < MAX_SERIES && self.used < index.share && index.admits(key);
        if admitted {
            self.record(index, key, value);
        } else {
            self.refused += series_bytes(key);
        }
        admitted
    }

    /// Adds a sample, whatever the limits are.
    fn record(&mut self, index: &mut Index, key: &str, value: f64) {
        if !self.series.contains_key(key) {
            self.used += series_bytes(key);
            self.series.insert(index.add(key), Chunk::absent(self.times.len()));
        }
        if let Some(chunk) = self.series.get_mut(key) {
            chunk.push(Some(value));
        }
    }

    /// Ends a scrape: the series that it lacked are absent.
    fn complete(&mut self, time: i64) {
        if self.times.len() == self.times.capacity() {
            self.times.reserve_exact(16);
        }
        self.times.push(time);
        let lacking = self.series.values_mut().filter(|chunk| chunk.len() < self.times.len());
        lacking.for_each(|chunk| chunk.push(None));
    }

    /// Forgets the scrapes before `time`. Returns the number of series that have ended with them.
    pub(super) fn drop_before(&mut self, time: i64) -> usize {
        let (count, before) = (self.times.partition_point(|scrape| *scrape < time), self.series.len());
        if count > 0 {
            self.times.drain(..count);
            self.times.shrink_to_fit();
            self.series.retain(|key, chunk| {
                chunk.drop_front(count);
                if chunk.is_absent() {
                    self.used -= series_bytes(key);
                }
                !chunk.is_absent()
            });
        }
        before - self.series.len()
    }

    pub(super) fn used(&self) -> usize {
        self.used
    }

    /// The share that all its series need.
    pub(super) fn demand(&self) -> usize {
        self.used + self.refused
    }

    /// Drops the series that a share of this size would not have admitted, first those that have ended. Returns their
    /// number.
    pub(super) fn trim(&mut self, share: usize) -> usize {
        let before = self.series.len();
        for ended_only in [true, false] {
            let mut surplus = Vec::new();
            for (key, chunk) in self.series.iter().rev() {
                if [UP, SCRAPED, DROPPED].contains(&&**key) || (ended_only && !chunk.has_ended()) {
                    continue;
                }
                if self.used < share + series_bytes(key) {
                    break;
                }
                self.used -= series_bytes(key);
                surplus.push(key.clone());
            }
            for key in surplus {
                self.series.remove(&key);
            }
        }
        before - self.series.len()
    }

    /// The memory that a shorter history would free. A single value takes up to 16 bytes already.
    pub(super) fn history_bytes(&self) -> usize {
        let values: usize = self.series.values().map(|chunk| chunk.heap_bytes().saturating_sub(16)).sum();
        size_of_val(&self.times[..]) + values
    }

    /// The memory of times and values, and of the first node of the B-tree. The index counts the rest.
    pub(super) fn bytes(&self) -> usize {
        let values: usize = self.series.values().map(Chunk::heap_bytes).sum();
        1024 + self.times.capacity() * size_of::<i64>() + values
    }
}
