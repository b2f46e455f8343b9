//! The small files of the store: records of images, and the names that point to them.

use std::collections::BTreeSet;
use std::io;
use std::path::{Path, PathBuf};
use std::time::{Duration, SystemTime};

use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};

use super::durability::write_unsynced;
use super::lock::Lock;
use super::{CONFIGS, Layer, NAMES, RECORDS, Store, entries};
use crate::error::{Result, StoreError};
use crate::manifest::{Configuration, Manifests};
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
    /// When a registry or an import gave the image this name, in seconds since 1970. 0.4.0 neither writes nor reads it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(super) named: Option<u64>,
    /// Only a digest has them. 0.4.0 neither writes nor reads them.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(super) manifests: Option<Manifests>,
}

/// How an image came by a name.
#[derive(Clone, Copy)]
pub(crate) struct Origin<'a> {
    /// The pod's credential that it took. The node's own credential does not count.
    pub(crate) credential: Option<&'a Credential>,
    pub(crate) is_import: bool,
    /// How long ago that was. It is zero unless another node has passed the name on.
    pub(crate) age: Duration,
}

impl<'a> Origin<'a> {
    pub(crate) const IMPORT: Self = Self { credential: None, is_import: true, age: Duration::ZERO };

    pub(crate) fn pull(credential: Option<&'a Credential>) -> Self {
        Self { credential, is_import: false, age: Duration::ZERO }
    }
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
            self.named = old.named.or(self.named);
            self.manifests = self.manifests.or_else(|| old.manifests.clone());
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
        let Configuration { id, bytes, config, volumes, .. } = configuration;
        let layers = layers.iter().map(|layer| LayerRecord { chain_id: layer.chain_id, size: layer.size });
        let store = self.lock()?;
        if self.configuration(id).is_none() {
            // It is not made when the store is opened, since a store of 0.4.0 must open on a full disk.
            let folder = self.dir.join(CONFIGS);
            litek8s_daemon::files::private_directory(&folder)
                .map_err(|e| StoreError::io("create", folder, e))?;
            write_unsynced(&self.configuration_path(id), &bytes, &store)?;
        }
        // Replacing the file would void the locks of those who use the image.
        if self.record(id)?.is_none() {
            write(&self.record_path(id), &Record { config, volumes, layers: layers.collect() }, &store)?;
        }
        self.lease_image(id, None)?.ok_or_else(|| StoreError::NotFound(id.to_string()))
    }

    /// Points `reference` to `image`, and also the repository's name for the digest of `manifests`, if there is one.
    pub(crate) fn add_name(
        &self,
        mut image: Image,
        reference: &Reference,
        manifests: Option<Manifests>,
        origin: Origin<'_>,
    ) -> Result<Image> {
        let id = image.id.parse().map_err(StoreError::invalid)?;
        image.repo_digest = manifests.as_ref().map(|it| reference.with_digest(it.digest).to_string());
        let now = SystemTime::UNIX_EPOCH.elapsed().unwrap_or_default();
        let named = Some(now.saturating_sub(origin.age).as_secs());
        let store = self.lock()?;
        for name in image.repo_digest.iter().cloned().chain([reference.to_string()]) {
            let fingerprints = origin.credential.map(|credential| credential.fingerprints(&name));
            let is_digest = image.repo_digest.as_ref() == Some(&name);
            let manifests = manifests.clone().filter(|it| is_digest && it.has_documents());
            let old = self.name(&name)?;
            let (repo_digest, imported) = (image.repo_digest.clone(), origin.is_import);
            let mut new = Name { name, image: id, repo_digest, imported, fingerprints, named, manifests };
            if let Some(old) = &old {
                new = new.merge(old);
            }
            // Only tags pin an image that has one: else each version ever imported under it would stay.
            new.imported &= new.name == reference.to_string() || old.as_ref().is_some_and(|old| old.imported);
            if old.as_ref() != Some(&new) {
                write(&self.unsynced(&self.name_path(&new.name)), &new, &store)?;
            }
        }
        Ok(image)
    }

    pub(super) fn record_path(&self, id: Digest) -> PathBuf {
        self.dir.join(RECORDS).join(format!("{}.json", id.hex()))
    }

    fn configuration_path(&self, id: Digest) -> PathBuf {
        self.dir.join(CONFIGS).join(format!("{}.json", id.hex()))
    }

    /// The configuration blob of an image. 0.4.0 kept none.
    pub(super) fn configuration(&self, id: Digest) -> Option<Vec<u8>> {
        std::fs::read(self.configuration_path(id)).ok().filter(|bytes| Digest::of(bytes) == id)
    }

    /// A name can be longer than a file's, so the file has its hash.
    pub(super) fn name_path(&self, name: &str) -> PathBuf {
        self.dir.join(NAMES).join(format!("{}.json", Digest::of(name.as_bytes()).hex()))
    }

    pub(super) fn record(&self, id: Digest) -> Result<Option<Record>> {
        read(&self.record_path(id))
    }

    pub(super) fn name(&self, name: &str) -> Result<Option<Name>> {
        self.name_at(self.name_path(name))
    }

    fn name_at(&self, durable: PathBuf) -> Result<Option<Name>> {
        self.versions(durable).iter().find_map(|path| read(path).transpose()).transpose()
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
        let durable = |path: PathBuf| if self.is_unsynced(&path) { path.with_extension("") } else { path };
        let paths: BTreeSet<_> = entries(&self.dir.join(NAMES))?.into_iter().map(durable).collect();
        for path in paths.into_iter().filter(|path| key(path).is_some()) {
            names.extend(self.name_at(path)?);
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
pub(super) fn read<T: DeserializeOwned>(path: &Path) -> Result<Option<T>> {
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

pub(super) fn write(path: &Path, value: &impl Serialize, store: &Lock) -> Result<()> {
    let bytes = serde_json::to_vec(value).map_err(|error| StoreError::io("write", path, error))?;
    write_unsynced(path, &bytes, store)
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
