//! Removes names, records and layers, in that order. It takes no free space, and never touches what is locked.

use std::collections::BTreeSet;
use std::path::Path;
use std::time::Duration;

use super::durability::sync_dir;
use super::lock::Lock;
use super::records::key;
use super::{CONFIGS, ImageSummary, LAYERS, NAMES, RECORDS, Store, TEMPORARY, entries, modified};
use crate::error::{Result, StoreError, excerpt};
use crate::{Digest, Reference};

/// The fewest digits by which an ID can be given.
const MIN_ID_PREFIX: usize = 6;

/// How much [`Store::remove`] removes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Removal {
    /// Names and files.
    Complete,
    /// Only names; the next collection deletes the files. For when containers may run that nobody holds an image for.
    NamesOnly,
}

impl Store {
    /// Removes a tag, and the image with its last tag; or an image and all its names, by a digest or the start of its
    /// ID. Returns the names that are gone.
    pub fn remove(&self, name_or_id: &str, removal: Removal) -> Result<Vec<String>> {
        let store = self.lock()?;
        let images = self.summaries(&store)?;
        let (image, name) = find(&images, name_or_id)?;
        let is_tag = |name: &String| !name.contains('@');
        if let Some(tag) = name.filter(is_tag)
            && image.names.iter().any(|other| is_tag(other) && *other != tag)
        {
            self.remove_name(&tag)?;
            return Ok(vec![tag]);
        }
        if !self.remove_image(image, removal, &store)? {
            return Err(StoreError::InUse(excerpt(name_or_id)));
        }
        drop(store);
        self.sweep(Duration::ZERO)?;
        Ok(image.names.clone())
    }

    /// False if the image is in use.
    pub(super) fn remove_image(&self, image: &ImageSummary, removal: Removal, _store: &Lock) -> Result<bool> {
        let record = self.record_path(image.id);
        let Some(_unused) = Lock::try_exclusive(&record)? else { return Ok(false) };
        image.names.iter().try_for_each(|name| self.remove_name(name))?;
        if removal == Removal::Complete {
            remove_file(&record)?;
        }
        Ok(true)
    }

    fn remove_name(&self, name: &str) -> Result<()> {
        // The durable file goes first, or its older meaning would show for a moment.
        let versions = self.versions(self.name_path(name));
        versions.iter().rev().filter(|path| path.exists()).try_for_each(|path| remove_file(path))
    }

    /// Deletes what processes left behind when they died, and the layers that belong to no image and were not used for
    /// `min_age`. Returns the bytes of these layers.
    pub(crate) fn sweep(&self, min_age: Duration) -> Result<u64> {
        let freed = self.retire_layers(min_age)?;
        if freed > 0 {
            // A layer must be out of `layers/` for good before it loses a file.
            sync_dir(&self.dir.join(LAYERS))?;
        }
        for path in entries(&self.dir.join(TEMPORARY))? {
            let abandoned = self.lock().and_then(|_store| Lock::try_exclusive(&path))?;
            // Its owner may have deleted it just before it let go.
            if abandoned.is_some()
                && let Err(error) = std::fs::remove_dir_all(&path)
                && error.kind() != std::io::ErrorKind::NotFound
            {
                return Err(StoreError::io("delete", &path, error));
            }
        }
        Ok(freed)
    }

    /// Moves unused layers to `tmp/`.
    fn retire_layers(&self, min_age: Duration) -> Result<u64> {
        let _store = self.lock()?;
        for folder in [NAMES, RECORDS] {
            let drafts = entries(&self.dir.join(folder))?
                .into_iter()
                .filter(|path| key(path).is_none() && !self.is_unsynced(path));
            drafts.filter(|path| path.is_file()).try_for_each(|path| remove_file(&path))?;
        }
        let mut used = BTreeSet::new();
        for id in self.record_ids()? {
            match self.record(id)? {
                Some(record) => used.extend(record.layers.iter().map(|layer| layer.chain_id)),
                None => match Lock::try_exclusive(&self.record_path(id))? {
                    Some(_unused) => remove_file(&self.record_path(id))?,
                    // Damaged while in use: any layer could be one of its.
                    None => return Ok(0),
                },
            }
        }
        // The first image makes this folder.
        for path in entries(&self.dir.join(CONFIGS)).unwrap_or_default() {
            if key(&path).is_none_or(|id| !self.record_path(id).exists()) {
                remove_file(&path)?;
            }
        }
        let mut freed = 0;
        for dir in entries(&self.dir.join(LAYERS))? {
            let chain_id = dir.file_name().and_then(|name| Digest::from_hex(name.to_str()?));
            if chain_id.is_none_or(|chain_id| used.contains(&chain_id))
                || modified(&dir)?.elapsed().unwrap_or_default() < min_age
            {
                continue;
            }
            if let Some(_unused) = Lock::try_exclusive(&dir)? {
                let size = self.layer_size(&dir);
                std::fs::rename(&dir, self.temporary_path()?)
                    .map_err(|e| StoreError::io("delete", &dir, e))?;
                freed += size.unwrap_or(0).max(1);
            }
        }
        Ok(freed)
    }
}

/// The image that a user means, and the name by which, unless it was by ID.
fn find<'a>(images: &'a [ImageSummary], text: &str) -> Result<(&'a ImageSummary, Option<String>)> {
    if let Ok(name) = text.parse::<Reference>().map(|reference| reference.to_string())
        && let Some(image) = images.iter().find(|image| image.names.contains(&name))
    {
        return Ok((image, Some(name)));
    }
    let prefix = text.strip_prefix("sha256:").unwrap_or(text);
    let mut matches =
        images.iter().filter(|it| prefix.len() >= MIN_ID_PREFIX && it.id.hex().starts_with(prefix));
    match (matches.next(), matches.next()) {
        (Some(image), None) => Ok((image, None)),
        (Some(_), Some(_)) => {
            Err(StoreError::Invalid(format!("several IDs start with {prefix}: give more digits")))
        }
        (None, _) => Err(StoreError::NotFound(excerpt(text))),
    }
}

fn remove_file(path: &Path) -> Result<()> {
    std::fs::remove_file(path).map_err(|error| StoreError::io("delete", path, error))
}
