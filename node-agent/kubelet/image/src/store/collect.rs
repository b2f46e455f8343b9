//! Garbage collection. It never takes an image that was imported or is in use.

use std::collections::BTreeMap;
use std::time::{Duration, SystemTime};

use super::{ImageSummary, Removal, Store};
use crate::Digest;
use crate::error::{Result, StoreError};

/// How long the finished layers of an interrupted pull wait for its next attempt while the disk has room.
const ORPHAN_AGE: Duration = Duration::from_secs(3600);

/// When images are collected. The defaults are the kubelet's.
#[derive(Clone, Copy, Debug)]
pub struct GcPolicy {
    /// Collection starts when this much of the file system is used.
    pub high_percent: u8,
    /// It ends when no more than this is.
    pub low_percent: u8,
    /// An image that was used more recently stays.
    pub min_age: Duration,
}

impl Default for GcPolicy {
    fn default() -> Self {
        Self { high_percent: 85, low_percent: 80, min_age: Duration::from_secs(120) }
    }
}

impl GcPolicy {
    /// Collects every image that may be collected, however full the disk is.
    pub const ALL_UNUSED: Self = Self { high_percent: 0, low_percent: 0, min_age: Duration::ZERO };
}

/// What a collection removed.
#[derive(Debug, Default)]
pub struct Collected {
    /// The images that are gone.
    pub images: Vec<ImageSummary>,
    /// The size of the layers that are gone.
    pub bytes: u64,
}

/// Bytes of a file system. As for `df`, the blocks reserved for root are in neither number.
#[derive(Clone, Copy)]
struct Usage {
    used: u64,
    available: u64,
}

impl Usage {
    /// The bytes to free so that no more than `percent` is used.
    fn excess(self, percent: u8) -> u64 {
        self.used.saturating_sub((self.used + self.available) / 100 * u64::from(percent))
    }
}

impl Store {
    /// Removes images that have lost all names and, if the disk is too full, those that were not used for longest.
    pub fn collect_garbage(&self, policy: GcPolicy) -> Result<Collected> {
        let orphan_age =
            if self.usage()?.excess(policy.high_percent) > 0 { policy.min_age } else { ORPHAN_AGE };
        let mut collected = Collected { images: Vec::new(), bytes: self.sweep(orphan_age)? };
        let store = self.lock()?;
        for image in plan(&self.summaries(&store)?, self.usage()?, policy, SystemTime::now()) {
            if self.remove_image(image, Removal::Complete, &store)? {
                collected.images.push(image.clone());
            }
        }
        drop(store);
        if !collected.images.is_empty() {
            collected.bytes += self.sweep(Duration::ZERO)?;
        }
        Ok(collected)
    }

    fn usage(&self) -> Result<Usage> {
        let fs =
            rustix::fs::statvfs(self.dir()).map_err(|error| StoreError::io("examine", self.dir(), error))?;
        let used = fs.f_blocks.saturating_sub(fs.f_bfree) * fs.f_frsize;
        Ok(Usage { used, available: fs.f_bavail * fs.f_frsize })
    }
}

/// The images to remove.
fn plan(images: &[ImageSummary], usage: Usage, policy: GcPolicy, now: SystemTime) -> Vec<&ImageSummary> {
    // A time in the future is from before the clock was set back, and says nothing about age.
    let is_old =
        |image: &ImageSummary| !now.duration_since(image.last_used).is_ok_and(|age| age < policy.min_age);
    let mut candidates: Vec<_> =
        images.iter().filter(|it| !it.imported && !it.in_use && is_old(it)).collect();
    candidates.sort_by_key(|image| (!image.names.is_empty(), image.last_used));
    let nameless = candidates.iter().filter(|image| image.names.is_empty()).count();

    // A layer's space is freed with the last image that has it.
    let mut users = BTreeMap::<Digest, usize>::new();
    images.iter().flat_map(|image| &image.layers).for_each(|(id, _)| *users.entry(*id).or_default() += 1);
    let mut freed_by_first = vec![0];
    let mut freed = 0;
    for image in &candidates {
        for (id, size) in &image.layers {
            let users = users.entry(*id).and_modify(|users| *users -= 1).or_default();
            freed += if *users == 0 { *size } else { 0 };
        }
        freed_by_first.push(freed);
    }

    // If all images together would not get the disk below the high mark, they are not what fills it, and removing them
    // would only have them pulled again.
    let excess = usage.excess(policy.high_percent);
    let is_useful = policy.high_percent == 0 || (excess > 0 && freed >= excess);
    let enough = freed_by_first.iter().position(|freed| *freed >= usage.excess(policy.low_percent));
    candidates.truncate(if is_useful { enough.unwrap_or(candidates.len()).max(nameless) } else { nameless });
    candidates
}

#[cfg(test)]
mod tests {
    use super::*;

    /// An image that was last used at `minute`, with layers of 30 bytes, one for each letter.
    fn image(name: &str, minute: u64, layers: &str) -> ImageSummary {
        ImageSummary {
            id: Digest::of(name.as_bytes()),
            names: vec![name.to_owned()],
            size: 0,
            imported: false,
            in_use: false,
            last_used: SystemTime::UNIX_EPOCH + Duration::from_secs(60 * minute),
            layers: layers.bytes().map(|layer| (Digest::of(&[layer]), 30)).collect(),
        }
    }

    /// What goes at minute 60 from a disk of 1,000 bytes.
    fn removed(images: &[ImageSummary], used: u64, policy: GcPolicy) -> Vec<String> {
        let now = SystemTime::UNIX_EPOCH + Duration::from_secs(3600);
        let removed = plan(images, Usage { used, available: 1000 - used }, policy, now);
        removed.iter().map(|image| image.names.concat()).collect()
    }

    #[test]
    fn the_least_recently_used_images_go_until_the_low_mark_is_reached() {
        let images = [image("new", 30, "a"), image("old", 10, "b"), image("middle", 20, "c")];
        assert_eq!(removed(&images, 850, GcPolicy::default()), [""; 0]);
        assert_eq!(removed(&images, 860, GcPolicy::default()), ["old", "middle"]);
    }

    #[test]
    fn a_shared_layer_counts_when_its_last_image_goes() {
        let images = [image("one", 1, "ab"), image("two", 2, "ab"), image("three", 3, "c")];
        assert_eq!(removed(&images, 860, GcPolicy::default()), ["one", "two"]);
    }

    #[test]
    fn imported_used_and_young_images_stay() {
        let images = [
            ImageSummary { imported: true, ..image("imported", 1, "a") },
            ImageSummary { in_use: true, ..image("used", 1, "b") },
            image("young", 59, "c"),
            image("old", 2, "d"),
        ];
        assert_eq!(removed(&images, 860, GcPolicy::default()), ["old"]);
        assert_eq!(removed(&images, 500, GcPolicy::ALL_UNUSED), ["old", "young"]);
    }

    #[test]
    fn only_nameless_images_go_when_something_else_fills_the_disk() {
        let images = [image("named", 1, "a"), ImageSummary { names: vec![], ..image("nameless", 2, "b") }];
        assert_eq!(removed(&images, 990, GcPolicy::default()), [""]);
        assert_eq!(removed(&images, 100, GcPolicy::default()), [""]);
    }
}
