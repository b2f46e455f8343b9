//! Makes layers, images and archives, including those that no honest tool would write.

use std::io::Write;

use litek8s_image::Digest;
use serde_json::{Value, json};
use tar::{EntryType, Header};

pub(crate) const ARCHITECTURE: &str = if cfg!(target_arch = "aarch64") { "arm64" } else { "amd64" };
pub(crate) const MTIME: u64 = 1_600_000_000;

/// A tar archive whose paths are written as they are given.
#[derive(Clone, Default)]
pub(crate) struct Tar(pub(crate) Vec<u8>);

/// Its entries, for the report of a failed property.
impl std::fmt::Debug for Tar {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        let mut archive = tar::Archive::new(&self.0[..]);
        let describe =
            |it: tar::Entry<'_, _>| format!("{:?}", (it.header().entry_type(), it.path(), it.link_name()));
        f.debug_list().entries(archive.entries().unwrap().flatten().map(describe)).finish()
    }
}

impl Tar {
    pub(crate) fn entry(
        mut self,
        kind: EntryType,
        path: &str,
        content: &[u8],
        edit: impl FnOnce(&mut Header),
    ) -> Self {
        if path.len() > 100 {
            self = self.long_name(path);
        }
        let mut header = Header::new_gnu();
        let short = &path.as_bytes()[..path.len().min(100)];
        header.as_old_mut().name[..short.len()].copy_from_slice(short);
        header.set_entry_type(kind);
        header.set_size(content.len() as u64);
        header.set_mode(if kind.is_dir() { 0o755 } else { 0o644 });
        header.set_mtime(MTIME);
        edit(&mut header);
        header.set_cksum();
        self.0.extend(header.as_bytes().iter().chain(content));
        self.0.resize(self.0.len().next_multiple_of(512), 0);
        self
    }

    fn long_name(self, path: &str) -> Self {
        self.entry(EntryType::GNULongName, "././@LongLink", path.as_bytes(), |_| {})
    }

    pub(crate) fn file(self, path: &str, content: impl AsRef<[u8]>) -> Self {
        self.entry(EntryType::Regular, path, content.as_ref(), |_| {})
    }

    pub(crate) fn dir(self, path: &str, mode: u32) -> Self {
        self.entry(EntryType::Directory, path, b"", |header| header.set_mode(mode))
    }

    pub(crate) fn symlink(self, path: &str, target: &str) -> Self {
        self.entry(EntryType::Symlink, path, b"", |header| header.set_link_name_literal(target).unwrap())
    }

    pub(crate) fn hard_link(self, path: &str, target: &str) -> Self {
        self.entry(EntryType::Link, path, b"", |header| header.set_link_name_literal(target).unwrap())
    }

    /// Records for the next entry.
    pub(crate) fn pax(self, records: &[(&str, &[u8])]) -> Self {
        let mut data = Vec::new();
        for (key, value) in records {
            let rest = key.len() + value.len() + 3;
            let length =
                (1..9).map(|digits| rest + digits).find(|it| it.to_string().len() + rest == *it).unwrap();
            data.extend(format!("{length} {key}=").bytes().chain(value.iter().copied()).chain(*b"\n"));
        }
        self.entry(EntryType::XHeader, "pax", &data, |_| {})
    }

    pub(crate) fn finish(mut self) -> Vec<u8> {
        self.0.extend([0; 1024]);
        self.0
    }
}

pub(crate) fn tar() -> Tar {
    Tar::default()
}

pub(crate) fn plain(bytes: &[u8]) -> Vec<u8> {
    bytes.to_vec()
}

/// In two members, as parallel compressors write it.
pub(crate) fn gzip(bytes: &[u8]) -> Vec<u8> {
    let member = |part: &[u8]| {
        let mut encoder = flate2::write::GzEncoder::new(Vec::new(), flate2::Compression::fast());
        encoder.write_all(part).unwrap();
        encoder.finish().unwrap()
    };
    let (first, second) = bytes.split_at(bytes.len() / 2);
    [member(first), member(second)].concat()
}

/// In two frames among skippable ones, as `zstd:chunked` has it.
pub(crate) fn zstd(bytes: &[u8]) -> Vec<u8> {
    let frame = |part: &[u8]| zstd::bulk::compress(part, 1).unwrap();
    let skippable = b"\x50\x2a\x4d\x18\x03\0\0\0abc".to_vec();
    let (first, second) = bytes.split_at(bytes.len() / 2);
    [skippable.clone(), frame(first), skippable.clone(), frame(second), skippable].concat()
}

/// Bytes that do not compress.
pub(crate) fn noise(seed: u8, len: usize) -> Vec<u8> {
    let next = |state: &u64| Some(state.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1));
    let words = std::iter::successors(Some(u64::from(seed)), next).skip(2).take(len / 8);
    let mut bytes = Vec::with_capacity(len);
    words.for_each(|word| bytes.extend_from_slice(&(word ^ (word >> 32)).to_le_bytes()));
    bytes
}

pub(crate) fn descriptor(media_type: &str, bytes: &[u8]) -> Value {
    json!({"mediaType": media_type, "digest": Digest::of(bytes), "size": bytes.len()})
}

pub(crate) const OCI_MANIFEST: &str = "application/vnd.oci.image.manifest.v1+json";
pub(crate) const OCI_INDEX: &str = "application/vnd.oci.image.index.v1+json";

/// An image in its parts.
#[derive(Clone)]
pub(crate) struct Parts {
    pub(crate) config: Value,
    pub(crate) blobs: Vec<Vec<u8>>,
}

impl Parts {
    pub(crate) fn new(layers: impl IntoIterator<Item = Tar>, compress: fn(&[u8]) -> Vec<u8>) -> Self {
        Self::from_bytes(&layers.into_iter().map(Tar::finish).collect::<Vec<_>>(), compress)
    }

    pub(crate) fn from_bytes(layers: &[Vec<u8>], compress: fn(&[u8]) -> Vec<u8>) -> Self {
        let diff_ids: Vec<_> = layers.iter().map(|layer| Digest::of(layer)).collect();
        let config = json!({
            "os": "linux",
            "architecture": ARCHITECTURE,
            "config": {"Entrypoint": null, "Cmd": ["run"], "Env": ["A=b"], "User": "1:2", "StopSignal": "SIGQUIT"},
            "rootfs": {"type": "layers", "diff_ids": diff_ids},
        });
        Self { config, blobs: layers.iter().map(|layer| compress(layer)).collect() }
    }

    /// An image whose file `/content` holds `content`.
    pub(crate) fn holding(content: impl AsRef<[u8]>) -> Self {
        Self::new([tar().file("content", content)], plain)
    }

    pub(crate) fn config_blob(&self) -> Vec<u8> {
        self.config.to_string().into()
    }

    pub(crate) fn manifest(&self) -> Value {
        let layer = |blob: &Vec<u8>| descriptor("application/vnd.oci.image.layer.v1.tar", blob);
        json!({
            "schemaVersion": 2,
            "mediaType": OCI_MANIFEST,
            "config": descriptor("application/vnd.oci.image.config.v1+json", &self.config_blob()),
            "layers": self.blobs.iter().map(layer).collect::<Vec<_>>(),
        })
    }

    pub(crate) fn manifest_blob(&self) -> Vec<u8> {
        self.manifest().to_string().into()
    }

    pub(crate) fn all_blobs(&self) -> Vec<Vec<u8>> {
        self.blobs.iter().cloned().chain([self.config_blob(), self.manifest_blob()]).collect()
    }

    /// An index entry for `platform`.
    pub(crate) fn entry(&self, os: &str, architecture: &str) -> Value {
        let mut entry = descriptor(OCI_MANIFEST, &self.manifest_blob());
        entry["platform"] = json!({"os": os, "architecture": architecture});
        entry
    }

    pub(crate) fn oci_archive(&self, name: &str) -> Vec<u8> {
        oci_layout(&index([named(descriptor(OCI_MANIFEST, &self.manifest_blob()), name)]), &self.all_blobs())
    }

    /// As `docker save` before version 25, which links to a layer that it has already written.
    pub(crate) fn docker_archive(&self, names: &[&str]) -> Vec<u8> {
        let config = format!("{}.json", Digest::of(&self.config_blob()).hex());
        let mut archive = tar().file(&config, self.config_blob());
        let paths: Vec<_> = (0..self.blobs.len()).map(|index| format!("{index}/layer.tar")).collect();
        for (index, blob) in self.blobs.iter().enumerate() {
            archive = match self.blobs[..index].iter().position(|earlier| earlier == blob) {
                Some(earlier) => archive.symlink(&paths[index], &format!("../{}", paths[earlier])),
                None => archive.file(&paths[index], blob),
            };
        }
        archive
            .file(
                "manifest.json",
                json!([{"Config": config, "RepoTags": names, "Layers": paths}]).to_string(),
            )
            .finish()
    }
}

pub(crate) fn named(mut entry: Value, name: &str) -> Value {
    entry["annotations"] = json!({"org.opencontainers.image.ref.name": name});
    entry
}

pub(crate) fn index(entries: impl IntoIterator<Item = Value>) -> Vec<u8> {
    let entries: Vec<_> = entries.into_iter().collect();
    json!({"schemaVersion": 2, "mediaType": OCI_INDEX, "manifests": entries}).to_string().into()
}

pub(crate) fn oci_layout(index: &[u8], blobs: &[Vec<u8>]) -> Vec<u8> {
    let add = |archive: Tar, blob: &Vec<u8>| {
        archive.file(&format!("./blobs/sha256/{}", Digest::of(blob).hex()), blob)
    };
    blobs.iter().fold(tar(), add).file("./index.json", index).finish()
}
