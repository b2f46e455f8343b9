//! Imports archives of `docker save`, and OCI image layouts in a tar archive.

mod archive;

use std::fs::File;
use std::time::Duration;

use serde::Deserialize;
use tokio_util::sync::CancellationToken;

use crate::error::{Result, StoreError, excerpt, verify_bytes};
use crate::manifest::{Configuration, Descriptor, Document, MAX_NESTING, Manifests, parse_json, select};
use crate::platform::Platform;
use crate::store::{LayerId, Origin};
use crate::stream::Section;
use crate::{Digest, Progress, Reference, Store};
use archive::Archive;

/// The annotations of an OCI index that may name an image, in order of preference.
const NAME_ANNOTATIONS: [&str; 2] = ["io.containerd.image.name", "org.opencontainers.image.ref.name"];
const MAX_IMAGES: usize = 1000;

/// How to import an archive.
#[derive(Clone, Debug, Default)]
pub struct ImportOptions {
    /// The name for the archive's only image, in place of those in the archive.
    pub tag: Option<Reference>,
    /// Ends the import.
    pub cancel: CancellationToken,
}

/// A name that an import gave.
#[derive(Clone, Debug)]
pub struct Imported {
    /// The name.
    pub name: Reference,
    /// The image's ID.
    pub id: String,
    /// The image's bytes on disk.
    pub size: u64,
}

/// An image in an archive.
struct Source {
    names: Vec<Reference>,
    /// What a registry would have for it.
    manifests: Option<Manifests>,
    configuration: Configuration,
    layers: Vec<Section>,
}

impl Store {
    /// Imports all images of an archive: a file or a pipe; plain, gzip or zstd. They are never collected while they have
    /// their names. If a layer of one image is bad, the images before it stay. They are on the disk when this returns.
    pub fn import(
        &self,
        archive: File,
        options: &ImportOptions,
        progress: &mut dyn FnMut(Progress),
    ) -> Result<Vec<Imported>> {
        let archive = Archive::open(self, archive, &options.cancel, progress)?;
        let mut sources = sources(&archive)?;
        match (&options.tag, sources.as_mut_slice()) {
            (_, []) => return Err(StoreError::invalid("the archive contains no image")),
            (Some(tag), [first, rest @ ..])
                if rest.iter().all(|it| it.configuration.id == first.configuration.id) =>
            {
                first.names = vec![tag.clone()];
                sources.truncate(1);
            }
            (Some(_), _) => return Err(StoreError::invalid("--tag needs an archive with only one image")),
            (None, _) => {}
        }
        if sources.iter().any(|source| source.names.is_empty()) {
            return Err(StoreError::invalid("an image in the archive has no name: give it one with --tag"));
        }
        let imported = self.import_sources(sources, &options.cancel, progress);
        if imported.is_err()
            && let Err(error) = self.sweep(Duration::ZERO)
        {
            tracing::warn!(%error, "failed to delete the layers of a failed import, leaving them to garbage collection");
        }
        let synced = self.sync();
        imported.and_then(|imported| synced.map(|()| imported))
    }

    fn import_sources(
        &self,
        sources: Vec<Source>,
        cancel: &CancellationToken,
        progress: &mut dyn FnMut(Progress),
    ) -> Result<Vec<Imported>> {
        let total_layers = sources.iter().map(|source| source.layers.len()).sum();
        let mut done = Progress { total_layers, ..Progress::default() };
        let mut imported = Vec::new();
        for Source { names, manifests, configuration, layers: blobs } in sources {
            let digest = manifests.as_ref().map(|manifests| manifests.digest);
            if let Some(name) = names.iter().find(|name| name.digest().is_some_and(|it| Some(it) != digest)) {
                return Err(StoreError::Invalid(format!(
                    "the archive has no manifest with the digest of {name}"
                )));
            }
            let (mut layers, mut lower) = (Vec::new(), Vec::new());
            let ids = LayerId::of_image(&configuration.diff_ids);
            for (&id, blob) in ids.iter().zip(&blobs) {
                progress(done.clone());
                let added = self.add_layer(id, blob.clone(), blob.len, &|| Ok(lower.clone()), cancel);
                let layer = added.map_err(|error| error.within(&names[0]))?;
                lower.push(layer.fs.clone());
                layers.push(layer);
                done.layers += 1;
            }
            // The image runs without its blobs, so they get only the room that its layers have left.
            for ((layer, id), blob) in layers.iter_mut().zip(ids).zip(blobs) {
                self.keep_blob(layer, id.diff_id, || self.copy_blob(blob, cancel));
            }
            let image = self.add_record(configuration, &layers)?;
            for name in names {
                let image = self.add_name(image.clone(), &name, manifests.clone(), Origin::IMPORT)?;
                imported.push(Imported { name, id: image.id, size: image.size });
            }
        }
        progress(done);
        Ok(imported)
    }
}

/// Docker 25 and later writes both formats into one archive. Only OCI's has the digests that pods may ask for.
fn sources(archive: &Archive) -> Result<Vec<Source>> {
    let (has_index, has_manifest) = (archive.has("index.json"), archive.has("manifest.json"));
    if !has_index && !has_manifest {
        return Err(StoreError::invalid(
            "the archive has neither index.json nor manifest.json: make it with `docker save`, not `docker export`",
        ));
    }
    let oci = if has_index { oci_sources(archive) } else { Ok(Vec::new()) };
    let is_named =
        |sources: &Vec<Source>| !sources.is_empty() && sources.iter().all(|it| !it.names.is_empty());
    if has_manifest && !oci.as_ref().is_ok_and(is_named) { docker_sources(archive) } else { oci }
}

fn docker_sources(archive: &Archive) -> Result<Vec<Source>> {
    #[derive(Deserialize)]
    #[serde(rename_all = "PascalCase")]
    struct Item {
        config: String,
        repo_tags: Option<Vec<String>>,
        layers: Vec<String>,
    }
    let items: Vec<Item> = parse_json("manifest.json", &archive.document("manifest.json")?)?;
    check_count(items.len())?;
    let source = |item: Item| {
        let bytes = archive.document(&item.config)?;
        // The file is named after its digest: HEX.json, blobs/sha256/HEX or sha256:HEX.
        let stem = item.config.trim_end_matches(".json").rsplit(['/', ':']).next();
        if let Some(expected) = stem.and_then(Digest::from_hex) {
            verify_bytes(&bytes, expected).map_err(|error| error.within("image configuration"))?;
        }
        Ok(Source {
            names: item.repo_tags.iter().flatten().map(|name| parse_name(name)).collect::<Result<_>>()?,
            manifests: None,
            configuration: Configuration::parse(&bytes, item.layers.len(), false)?,
            layers: item.layers.iter().map(|path| archive.section(path)).collect::<Result<_>>()?,
        })
    };
    items.into_iter().map(source).collect()
}

fn oci_sources(archive: &Archive) -> Result<Vec<Source>> {
    let Document::Index(index) = Document::parse(&archive.document("index.json")?)? else {
        return Err(StoreError::invalid("index.json is not an index"));
    };
    check_count(index.len())?;
    // Entries with one name, or with none, are one image for several platforms.
    let mut groups: Vec<(Option<String>, Vec<Descriptor>)> = Vec::new();
    for entry in index {
        let annotation = |key: &&str| entry.annotations.as_ref()?.get(*key).cloned();
        // The specification also allows a bare tag, which says nothing without a repository.
        let name = NAME_ANNOTATIONS.iter().filter_map(annotation).find(|name| name.contains(['/', ':']));
        let is_variant =
            |other: &Descriptor| name.is_some() || (other.platform.is_some() && entry.platform.is_some());
        match groups.iter_mut().find(|(other, entries)| *other == name && entries.iter().all(is_variant)) {
            Some((_, entries)) => entries.push(entry),
            None => groups.push((name, vec![entry])),
        }
    }
    // Beside named images, entries without a name are their signatures and attestations.
    if groups.iter().any(|(name, _)| name.is_some()) {
        groups.retain(|(name, _)| name.is_some());
    }
    groups.iter().map(|(name, entries)| oci_source(archive, name.as_deref(), entries)).collect()
}

fn oci_source(archive: &Archive, name: Option<&str>, entries: &[Descriptor]) -> Result<Source> {
    let host = Platform::host();
    let path = |descriptor: &Descriptor| format!("blobs/{}", descriptor.digest).replace(':', "/");
    let read = |descriptor: &Descriptor| -> Result<Vec<u8>> {
        let bytes = archive.document(&path(descriptor))?;
        verify_bytes(&bytes, descriptor.digest).map(|()| bytes)
    };
    let mut entry = select(entries, &host)?.clone();
    let (top, mut documents) = (entry.digest, Vec::new());
    for _ in 0..=MAX_NESTING {
        let bytes = read(&entry)?;
        let document = Document::parse(&bytes)?;
        documents.push(bytes);
        match document {
            Document::Index(index) => entry = select(&index, &host)?.clone(),
            Document::Manifest(manifest) => {
                let (config, is_selected) = (read(&manifest.config)?, entry.platform.is_some());
                return Ok(Source {
                    names: name.map(parse_name).transpose()?.into_iter().collect(),
                    manifests: Some(Manifests::new(top, documents)),
                    configuration: manifest.configuration(&config, is_selected)?,
                    layers: manifest
                        .layers
                        .iter()
                        .map(|it| archive.section(&path(it)))
                        .collect::<Result<_>>()?,
                });
            }
        }
    }
    Err(StoreError::Invalid(format!("more than {MAX_NESTING} nested indexes")))
}

fn parse_name(name: &str) -> Result<Reference> {
    name.parse().map_err(|error| StoreError::Invalid(format!("image name {:?}: {error}", excerpt(name))))
}

fn check_count(images: usize) -> Result<()> {
    if images <= MAX_IMAGES {
        return Ok(());
    }
    Err(StoreError::Invalid(format!("the archive lists {images} images; the limit is {MAX_IMAGES}")))
}
