//! Indexes, manifests and image configurations, OCI's and Docker's. Told apart by their fields: media types in the wild
//! are not reliable.

use std::collections::BTreeMap;

use serde::de::{DeserializeOwned, IgnoredAny};
use serde::{Deserialize, Serialize};

use crate::error::{Result, StoreError, excerpt, verify_bytes};
use crate::platform::Platform;
use crate::{Blob, Digest, ImageConfig};

/// The most bytes of an index, a manifest or a configuration; also containerd's limit for manifests.
pub(crate) const MAX_DOCUMENT: u64 = 4 << 20;
/// The most indexes above a manifest.
pub(crate) const MAX_NESTING: usize = 4;
/// The most bytes of an image's indexes and manifest that a node keeps for its neighbours.
const MAX_KEPT: usize = 256 << 10;
/// As many as fit in the options of an overlay mount. Docker builds at most 127.
const MAX_LAYERS: usize = 160;

/// A pointer to a blob or a manifest.
#[derive(Clone, Debug, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct Descriptor {
    pub(crate) digest: Digest,
    pub(crate) size: u64,
    #[serde(default)]
    pub(crate) media_type: String,
    pub(crate) platform: Option<Platform>,
    pub(crate) annotations: Option<BTreeMap<String, String>>,
    /// Where a foreign layer is, which a registry need not have.
    #[serde(default)]
    pub(crate) urls: Vec<String>,
}

impl From<Blob> for Descriptor {
    fn from(Blob { digest, size }: Blob) -> Self {
        Self { digest, size, media_type: String::new(), platform: None, annotations: None, urls: Vec::new() }
    }
}

impl Descriptor {
    fn is_tar(&self) -> bool {
        let kind = &self.media_type;
        kind.is_empty() || (kind.contains(".tar") && !kind.contains("helm") && !kind.ends_with("encrypted"))
    }
}

/// What a tag points to.
#[derive(Debug)]
pub(crate) enum Document {
    Index(Vec<Descriptor>),
    Manifest(Box<Manifest>),
}

/// The blobs of one image.
#[derive(Debug)]
pub(crate) struct Manifest {
    pub(crate) config: Descriptor,
    pub(crate) layers: Vec<Descriptor>,
    /// The entries of `layers` that are no tar archives, such as attestations.
    others: Vec<Descriptor>,
}

impl Manifest {
    /// Fails unless the root file system consists of just the layers that can be unpacked.
    pub(crate) fn configuration(&self, bytes: &[u8], is_selected: bool) -> Result<Configuration> {
        Configuration::parse(bytes, self.layers.len(), is_selected).map_err(|error| {
            match self.others.first() {
                Some(other) => {
                    error.within(format!("layers of type {} are not supported", excerpt(&other.media_type)))
                }
                None => error,
            }
        })
    }
}

pub(crate) fn parse_json<T: DeserializeOwned>(what: &str, bytes: &[u8]) -> Result<T> {
    crate::json::from_slice(bytes)
        .map_err(|error| StoreError::Invalid(format!("invalid {what}: {}", excerpt(error))))
}

impl Document {
    pub(crate) fn parse(bytes: &[u8]) -> Result<Self> {
        #[derive(Deserialize)]
        #[serde(rename_all = "camelCase")]
        struct Fields {
            schema_version: Option<u32>,
            manifests: Option<Vec<Descriptor>>,
            config: Option<Descriptor>,
            layers: Option<Vec<Descriptor>>,
        }
        let fields: Fields = parse_json("manifest", bytes)?;
        if let Some(version) = fields.schema_version.filter(|version| *version != 2) {
            return Err(StoreError::Invalid(format!(
                "manifests of schema version {version} are not supported: push the image again with a current tool"
            )));
        }
        match (fields.manifests, fields.config, fields.layers) {
            (Some(manifests), None, None) => Ok(Self::Index(manifests)),
            (None, Some(config), layers) => {
                let (layers, others) = layers.into_iter().flatten().partition(Descriptor::is_tar);
                Ok(Self::Manifest(Box::new(Manifest { config, layers, others })))
            }
            // A document that is both would be two images with one digest (CVE-2021-41190).
            _ => Err(StoreError::invalid("invalid manifest: it must have either `manifests` or `config`")),
        }
    }
}

/// The digest by which a registry knows an image, and the documents that prove it to another node.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub(crate) struct Manifests {
    pub(crate) digest: Digest,
    /// The indexes, and then the manifest for this machine. It is empty if they were not read, or are unusually large.
    documents: Vec<String>,
}

impl Manifests {
    pub(crate) fn new(digest: Digest, documents: Vec<Vec<u8>>) -> Self {
        let is_small = documents.iter().map(Vec::len).sum::<usize>() <= MAX_KEPT;
        let texts: Option<Vec<_>> =
            documents.into_iter().map(|bytes| String::from_utf8(bytes).ok()).collect();
        Self { digest, documents: texts.filter(|_| is_small).unwrap_or_default() }
    }

    pub(crate) fn has_documents(&self) -> bool {
        !self.documents.is_empty()
    }

    /// The blobs that the manifest names.
    pub(crate) fn layers(&self) -> Vec<Digest> {
        match self.documents.last().map(|text| Document::parse(text.as_bytes())) {
            Some(Ok(Document::Manifest(manifest))) => {
                manifest.layers.iter().map(|layer| layer.digest).collect()
            }
            Some(Ok(Document::Index(_)) | Err(_)) | None => Vec::new(),
        }
    }

    /// Fails unless a pull of the digest on this machine would end at `configuration`.
    pub(crate) fn verify(&self, configuration: &[u8]) -> Result<()> {
        let mut expected = self.digest;
        for (position, text) in self.documents.iter().enumerate() {
            verify_bytes(text.as_bytes(), expected).map_err(|error| error.within("manifest"))?;
            match Document::parse(text.as_bytes())? {
                Document::Index(index) => expected = select(&index, &Platform::host())?.digest,
                Document::Manifest(manifest) if position + 1 == self.documents.len() => {
                    let verified = verify_bytes(configuration, manifest.config.digest);
                    return verified.map_err(|error| error.within("image configuration"));
                }
                Document::Manifest(_) => break,
            }
        }
        Err(StoreError::invalid("the image's documents do not end with its manifest"))
    }
}

/// The entry of an index that suits `host` best. An entry without a platform is the last resort.
pub(crate) fn select<'a>(index: &'a [Descriptor], host: &Platform) -> Result<&'a Descriptor> {
    let rank = |entry: &Descriptor| entry.platform.as_ref().map_or(Some(0), |platform| host.rank(platform));
    // Reversed, since `max_by_key` takes the last of equals and the specification wants the first.
    let ranked = index.iter().rev().filter_map(|entry| Some((rank(entry)?, entry)));
    ranked.max_by_key(|(rank, _)| *rank).map(|(_, entry)| entry).ok_or_else(|| {
        let platforms = index.iter().filter_map(|entry| entry.platform.as_ref());
        let offered: Vec<_> = platforms.filter(|it| it.os != "unknown").map(Platform::to_string).collect();
        let offered = excerpt(offered.join(", "));
        StoreError::Invalid(format!(
            "no match for platform {host} in the image's index, which has: {offered}"
        ))
    })
}

/// An image's configuration blob.
#[derive(Clone, Debug)]
pub(crate) struct Configuration {
    /// The digest of the blob, which is the image's ID.
    pub(crate) id: Digest,
    pub(crate) bytes: Vec<u8>,
    pub(crate) config: ImageConfig,
    pub(crate) volumes: Vec<String>,
    /// The digests of the uncompressed layers, lowest first.
    pub(crate) diff_ids: Vec<Digest>,
}

#[derive(Deserialize)]
struct ConfigurationFields {
    os: Option<String>,
    architecture: Option<String>,
    config: Option<ExecutionFields>,
    rootfs: RootfsFields,
}

#[derive(Deserialize)]
struct RootfsFields {
    diff_ids: Option<Vec<Digest>>,
}

/// Docker writes `null` for what is not set.
#[derive(Default, Deserialize)]
#[serde(rename_all = "PascalCase")]
struct ExecutionFields {
    entrypoint: Option<Vec<String>>,
    cmd: Option<Vec<String>>,
    env: Option<Vec<String>>,
    working_dir: Option<String>,
    user: Option<String>,
    stop_signal: Option<String>,
    volumes: Option<BTreeMap<String, IgnoredAny>>,
}

impl Configuration {
    /// Parses the configuration of an image whose manifest has `layers` layers.
    ///
    /// If `is_selected`, an index has named the image's platform. That counts, since cross-built images often have
    /// their builder's in the configuration.
    pub(crate) fn parse(bytes: &[u8], layers: usize, is_selected: bool) -> Result<Self> {
        let fields: ConfigurationFields = parse_json("image configuration", bytes)?;
        let host = Platform::host();
        let or_host =
            |field: Option<String>, host: &str| field.filter(|it| !it.is_empty()).unwrap_or(host.into());
        let platform = Platform {
            os: or_host(fields.os, &host.os),
            architecture: or_host(fields.architecture, &host.architecture),
            variant: host.variant.clone(),
        };
        if !is_selected && host.rank(&platform).is_none() {
            let problem = format!("the image is for {}, and this node is {host}", excerpt(&platform));
            if !host.has_os_of(&platform) {
                return Err(StoreError::Invalid(problem));
            }
            // The label may be wrong, or binfmt_misc may have an emulator.
            tracing::warn!(
                problem,
                "failed to match an image's architecture; its programs may fail with `exec format error`"
            );
        }
        let diff_ids = fields.rootfs.diff_ids.unwrap_or_default();
        if diff_ids.len() != layers {
            let listed = diff_ids.len();
            return Err(StoreError::Invalid(format!(
                "the manifest has {layers} layers, the configuration {listed}"
            )));
        }
        if !(1..=MAX_LAYERS).contains(&layers) {
            return Err(StoreError::Invalid(format!(
                "the image has {layers} layers; 1 to {MAX_LAYERS} are allowed"
            )));
        }
        let execution = fields.config.unwrap_or_default();
        let config = ImageConfig {
            entrypoint: execution.entrypoint.unwrap_or_default(),
            cmd: execution.cmd.unwrap_or_default(),
            env: execution.env.unwrap_or_default(),
            working_dir: execution.working_dir.unwrap_or_default(),
            user: execution.user.unwrap_or_default(),
            stop_signal: execution.stop_signal.unwrap_or_default(),
        };
        let volumes = execution.volumes.unwrap_or_default().into_keys().collect();
        Ok(Self { id: Digest::of(bytes), bytes: bytes.to_vec(), config, volumes, diff_ids })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn platform(text: &str) -> Platform {
        let mut parts = text.split('/').map(str::to_owned);
        Platform { os: parts.next().unwrap(), architecture: parts.next().unwrap(), variant: parts.next() }
    }

    #[test]
    fn code_of_32_bits_is_the_second_choice() {
        for (host, best_first) in
            [("amd64", &["x86_64", "i386"][..]), ("arm64", &["AArch64", "armhf", "armel", "arm/v5"][..])]
        {
            let linux = |name: &str| platform(&format!("linux/{name}"));
            let ranks: Vec<_> =
                best_first.iter().map(|name| linux(host).rank(&linux(name)).unwrap()).collect();
            assert!(ranks.is_sorted_by(|a, b| a > b), "{host}: {ranks:?}");
            assert_eq!(linux(best_first[1]).rank(&linux(host)), None);
        }
    }

    #[test]
    fn a_configuration_loses_no_setting_that_go_would_read() {
        let rootfs = format!(r#""]}}, "RootFS": {{"diff_ids": ["{}"]}}}}"#, Digest::of(b""));
        let start =
            br#"{"architecture": "s390x", "config": {"user": "7", "Cmd": ["a"], "Volumes": {"/v": null}},
            "Config": {"User": null, "CMD": ["b", null], "env": ["A=\ud800\\ud800\ud83d\ude00"#;
        let parsed =
            Configuration::parse(&[&start[..], &[0xff], rootfs.as_bytes()].concat(), 1, false).unwrap();
        assert_eq!(parsed.config.user, "7");
        assert_eq!(parsed.config.cmd, ["b", ""]);
        assert_eq!(parsed.config.env, ["A=\u{fffd}\\ud800\u{1f600}\u{fffd}"]);
        assert_eq!(parsed.volumes, ["/v"]);
    }

    #[test]
    fn the_highest_variant_that_the_processor_runs_is_selected() {
        let offered = "unknown/unknown windows/amd64 linux/amd64/v3 linux/amd64 linux/arm/v5 linux/arm/v7 \
                       linux/arm/v6 linux/arm64/v9 linux/arm64/v8";
        let entry = |text: &str| Descriptor {
            digest: Digest::of(text.as_bytes()),
            size: 0,
            media_type: String::new(),
            platform: Some(platform(text)),
            annotations: None,
            urls: Vec::new(),
        };
        let index: Vec<_> = offered.split_whitespace().map(entry).collect();
        for (host, wanted) in [
            ("linux/amd64", "linux/amd64"),
            ("linux/arm", "linux/arm/v7"),
            ("linux/arm/v6", "linux/arm/v6"),
            ("linux/arm64", "linux/arm64/v8"),
        ] {
            assert_eq!(select(&index, &platform(host)).unwrap().digest, entry(wanted).digest, "{host}");
        }
        let error = select(&index, &platform("linux/riscv64")).unwrap_err().to_string();
        assert!(
            error.contains("linux/riscv64") && error.contains("has: windows/amd64, linux/amd64/v3"),
            "{error}"
        );
    }
}
