//! The small files of the store: records of images, and the names that point to them.

use std::io;
use std::path::{Path, PathBuf};

use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};

use super::{Layer, NAMES, RECORDS, Store, entries};
use crate::error::{Result, StoreError};
use crate::manifest::Configuration;
use crate::{Credential, Digest, Image, ImageConfig, Reference};

/// The most fingerprints of one name. A credential that was pushed out is checked at the registry again.
const MAX_FINGERPRINTS: usize = 200;

/// An image. It never changes once it is written.
#[derive(PartialEq, Serialize, Deserialize)]
pub(super) struct Record {
    pub(super) config: ImageConfig,
    /// Earlier releases neither write nor read it.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub(super) volumes: Vec<String>,
    pub(super) layers: Vec<LayerRecord>,
}

#[derive(PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(super) struct LayerRecord {
    pub(super) chain_id: Digest,
    pub(super) size: u64,
}

/// A tag or a digest in a repository.
#[derive(Clone, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(super) struct Name {
    pub(super) name: String,
    pub(super) image: Digest,
    pub(super) repo_digest: Option<String>,
    pub(super) imported: bool,
    /// Of the credentials that were seen to have access. `None` if every pod has.
    pub(super) fingerprints: Option<Vec<Digest>>,
}

/// How an image came by a name.
#[derive(Clone, Copy)]
pub(crate) enum Origin<'a> {
    Import,
    /// With a pod's credential; `None` if it took none, or the node's.
    Pull(Option<&'a Credential>),
}

impl Name {
    pub(super) fn admits(&self, credentials: &[Credential]) -> bool {
        let mut offered = credentials.iter().flat_map(|credential| credential.fingerprints(&self.name));
        self.fingerprints.as_ref().is_none_or(|known| offered.any(|fingerprint| known.contains(&fingerprint)))
    }

    /// Keeps what `old` allowed, if it named the same image.
    fn merge(mut self, old: &Self) -> Self {
        // The pin belongs to the name: it outlasts a pull that finds a newer image.
        self.imported |= old.imported;
        if old.image == self.image {
            self.fingerprints =
                old.fingerprints.clone().zip(self.fingerprints).map(|(mut known, mut new)| {
                    new.retain(|fingerprint| !known.contains(fingerprint));
                    known.extend(new);
                    known.split_off(known.len().saturating_sub(MAX_FINGERPRINTS))
                });
        }
        self
    }
}

impl Store {
    /// Writes the record of an image whose layers are all there. The image is held, so that it can be named.
    pub(crate) fn add_record(&self, configuration: Configuration, layers: &[Layer]) -> Result<Image> {
        let Configuration { id, config, volumes, .. } = configuration;
        let layers = layers.iter().map(|layer| LayerRecord { chain_id: layer.chain_id, size: layer.size });
        let _store = self.lock()?;
        // Replacing the file would void the locks of those who use the image.
        if self.record(id)?.is_none() {
            write(&self.record_path(id), &Record { config, volumes, layers: layers.collect() })?;
        }
        self.lease_image(id, None)?.ok_or_else(|| StoreError::NotFound(id.to_string()))
    }

    /// Points `reference` to `image`, and also the repository's name for `manifest`, if there is one.
    pub(crate) fn add_name(
        &self,
        mut image: Image,
        reference: &Reference,
        manifest: Option<Digest>,
        origin: Origin<'_>,
    ) -> Result<Image> {
        let id = image.id.parse().map_err(StoreError::invalid)?;
        image.repo_digest = manifest.map(|digest| reference.with_digest(digest).to_string());
        let _store = self.lock()?;
        for name in image.repo_digest.iter().cloned().chain([reference.to_string()]) {
            let fingerprints = match origin {
                Origin::Import | Origin::Pull(None) => None,
                Origin::Pull(Some(credential)) => Some(credential.fingerprints(&name)),
            };
            let (path, old) = (self.name_path(&name), self.name(&name)?);
            let imported = matches!(origin, Origin::Import);
            let mut new =
                Name { name, image: id, repo_digest: image.repo_digest.clone(), imported, fingerprints };
            if let Some(old) = &old {
                new = new.merge(old);
            }
            // Only tags pin an image that has one: else each version ever imported under it would stay.
            new.imported &= new.name == reference.to_string() || old.as_ref().is_some_and(|old| old.imported);
            if old.as_ref() != Some(&new) {
                write(&path, &new)?;
            }
        }
        Ok(image)
    }

    pub(super) fn record_path(&self, id: Digest) -> PathBuf {
        self.dir.join(RECORDS).join(format!("{}.json", id.hex()))
    }

    /// A name can be longer than a file's, so the file has its hash.
    pub(super) fn name_path(&self, name: &str) -> PathBuf {
        self.dir.join(NAMES).join(format!("{}.json", Digest::of(name.as_bytes()).hex()))
    }

    pub(super) fn record(&self, id: Digest) -> Result<Option<Record>> {
        read(&self.record_path(id))
    }

    pub(super) fn name(&self, name: &str) -> Result<Option<Name>> {
        read(&self.name_path(name))
    }

    /// Sorted.
    pub(super) fn record_ids(&self) -> Result<Vec<Digest>> {
        let mut ids: Vec<_> = entries(&self.dir.join(RECORDS))?.iter().filter_map(|path| key(path)).collect();
        ids.sort();
        Ok(ids)
    }

    /// Sorted.
    pub(super) fn names(&self) -> Result<Vec<Name>> {
        let mut names: Vec<Name> = Vec::new();
        for path in entries(&self.dir.join(NAMES))?.iter().filter(|path| key(path).is_some()) {
            names.extend(read(path)?);
        }
        names.sort_by(|a, b| a.name.cmp(&b.name));
        Ok(names)
    }
}

/// The digest in the name of a finished file.
pub(super) fn key(path: &Path) -> Option<Digest> {
    Digest::from_hex(path.file_name()?.to_str()?.strip_suffix(".json")?)
}

/// `None` if the file is absent or damaged; the next pull or import then writes it again.
fn read<T: DeserializeOwned>(path: &Path) -> Result<Option<T>> {
    match std::fs::read(path) {
        Ok(bytes) => Ok(serde_json::from_slice(&bytes)
            .inspect_err(
                |error| tracing::warn!(path = %path.display(), %error, "failed to parse image record, treating the image as absent"),
            )
            .ok()),
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(None),
        Err(error) => Err(StoreError::io("read", path, error)),
    }
}

fn write(path: &Path, value: &impl Serialize) -> Result<()> {
    let bytes = serde_json::to_vec(value).map_err(io::Error::from);
    let written = bytes.and_then(|bytes| litek8s_daemon::files::write_private(path, &bytes));
    written.map_err(|error| StoreError::io("write", path, error))
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use super::*;

    #[test]
    fn the_images_of_earlier_releases_are_found() {
        let directory = tempfile::tempdir().unwrap();
        let files: BTreeMap<PathBuf, String> =
            serde_json::from_str(include_str!("../../../../../compat/releases/images.json")).unwrap();
        for (path, content) in files {
            let path = directory.path().join(path);
            std::fs::create_dir_all(path.parent().unwrap()).unwrap();
            std::fs::write(path, content).unwrap();
        }
        let store = Store::open(directory.path(), crate::Limits::default()).unwrap();
        let image = store.get_as(&"registry.example/web:1".parse().unwrap(), &[]).unwrap();
        let config = ImageConfig {
            entrypoint: vec!["/web".into()],
            cmd: vec!["serve".into()],
            env: vec!["A=b".into()],
            working_dir: "/srv".into(),
            user: "1:2".into(),
            stop_signal: "SIGQUIT".into(),
        };
        assert_eq!((&image.config, image.size), (&config, 25_606));
        assert_eq!(
            ["/lower", "/upper"].map(|path| image.read_file(path).unwrap().unwrap()),
            [b"one", b"two"]
        );
        assert_eq!(store.get(&image.image_id().parse().unwrap()).unwrap().id, image.id);
        assert!(store.list().unwrap()[0].imported);

        let is_admitted = |password: &str| {
            let auths = serde_json::json!({"registry.example": {"username": "user", "password": password}});
            let credentials =
                Credential::parse_docker_config(auths.to_string().as_bytes(), "", None).unwrap();
            store.get_as(&"registry.example/private:1".parse().unwrap(), &credentials).is_some()
        };
        assert_eq!(["placeholder", "other"].map(is_admitted), [true, false]);
    }
}
