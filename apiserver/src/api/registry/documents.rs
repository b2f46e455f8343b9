//! The discovery and OpenAPI documents of one table. They are built on first request, cached until their resources
//! change, and kept compressed when they are large. Of OpenAPI v3 only what clients have read compressed is kept:
//! writing such a document again is faster than compressing it.

use std::collections::BTreeMap;
use std::io::{Read, Write};
use std::sync::{Arc, OnceLock};

use bytes::Bytes;
use data_encoding::HEXUPPER;
use flate2::Compression;
use flate2::read::GzDecoder;
use flate2::write::GzEncoder;
use litek8s_machinery::discovery;
use litek8s_machinery::gvk::GroupVersion;
use litek8s_machinery::openapi::{self, Swagger};
use litek8s_machinery::resource::Resource;
use serde_json::Value;
use sha2::{Digest, Sha256};

use super::{GroupVersionTable, Groups, Table};
use crate::version::build_id;

/// Documents with more bytes are kept compressed, because most clients accept them that way.
const LONG: usize = 128 * 1024;

/// A document, with the hash by which clients cache it.
#[derive(Debug, Clone)]
pub struct Document {
    kept: Kept,
    /// A SHA-256 in upper-case hex that changes whenever the bytes do.
    pub hash: String,
}

#[derive(Debug, Clone)]
enum Kept {
    Plain(Bytes),
    /// The document as gzip (RFC 1952), and its uncompressed length in bytes.
    Gzip(Bytes, usize),
    Written(Arc<Written>),
}

/// An OpenAPI v3 document, which is written from its resources when it is read.
#[derive(Debug)]
struct Written {
    version: GroupVersion,
    resources: Vec<Arc<Resource>>,
    gzip: OnceLock<Option<Bytes>>,
}

impl Written {
    fn text(&self) -> Vec<u8> {
        openapi::v3(&self.version, &self.resources)
    }

    fn gzip(&self) -> Option<&Bytes> {
        self.gzip.get_or_init(|| compress(&self.text()).ok().map(Bytes::from)).as_ref()
    }
}

impl Document {
    pub(crate) fn of(value: &Value) -> Self {
        Self::of_bytes(value.to_string().into())
    }

    /// A document, JSON or protobuf.
    pub(crate) fn of_bytes(bytes: Vec<u8>) -> Self {
        let hash = hash(&bytes);
        let compressed = (bytes.len() > LONG).then(|| compress(&bytes)).and_then(Result::ok);
        let kept = match compressed {
            Some(compressed) => Kept::Gzip(compressed.into(), bytes.len()),
            None => Kept::Plain(bytes.into()),
        };
        Self { kept, hash }
    }

    /// The index has the hashes of all documents, and most clients go on to read one or two. So the hash is that of what
    /// the document is written from: this program, and the definitions of its resources.
    fn of_openapi(version: GroupVersion, table: &GroupVersionTable) -> Self {
        let custom = table.values().filter(|served| served.resource.custom);
        let definitions: Option<Vec<u64>> = custom.map(|served| served.strategy.definition_hash()).collect();
        let written = Written { version, resources: resources(table), gzip: OnceLock::new() };
        let hash = match definitions {
            Some(definitions) => {
                hash(format!("{} {} {definitions:?}", build_id(), written.version).as_bytes())
            }
            None => hash(&written.text()),
        };
        Self { kept: Kept::Written(Arc::new(written)), hash }
    }

    /// The compressed bytes, if the document is large or one of OpenAPI v3. The first call may compress it.
    pub fn gzip(&self) -> Option<&Bytes> {
        match &self.kept {
            Kept::Gzip(bytes, _) => Some(bytes),
            Kept::Written(written) => written.gzip(),
            Kept::Plain(_) => None,
        }
    }

    /// The uncompressed document.
    pub fn bytes(&self) -> Bytes {
        match &self.kept {
            Kept::Plain(bytes) => bytes.clone(),
            Kept::Written(written) => written.text().into(),
            Kept::Gzip(compressed, length) => {
                let mut bytes = Vec::with_capacity(*length);
                // This does not fail: the bytes were compressed here and never left memory.
                let _ = GzDecoder::new(&compressed[..]).read_to_end(&mut bytes);
                bytes.into()
            }
        }
    }
}

fn hash(bytes: &[u8]) -> String {
    HEXUPPER.encode(&Sha256::digest(bytes))
}

fn compress(bytes: &[u8]) -> std::io::Result<Vec<u8>> {
    let mut encoder = GzEncoder::new(Vec::new(), Compression::fast());
    encoder.write_all(bytes)?;
    encoder.finish().map(|mut compressed| {
        compressed.shrink_to_fit();
        compressed
    })
}

type Lazy = Arc<OnceLock<Document>>;

/// The documents of one group and version.
#[derive(Default, Clone)]
struct OfVersion {
    resources: Lazy,
    schema: Lazy,
}

/// The documents of one [`Table`].
#[derive(Default)]
pub struct Documents {
    /// Legacy discovery of all groups.
    groups: OnceLock<Document>,
    /// Aggregated discovery of `/api` and of `/apis`.
    aggregated: [OnceLock<Document>; 2],
    index: OnceLock<Document>,
    v2: OnceLock<Document>,
    v2_protobuf: OnceLock<Document>,
    versions: BTreeMap<(Arc<str>, Arc<str>), OfVersion>,
}

impl Documents {
    /// The documents of a table. Those of groups and versions that did not change are taken over.
    pub(super) fn of(groups: &Groups, before: Option<(&Groups, &Documents)>) -> Self {
        let mut versions = BTreeMap::new();
        for (group, table) in groups {
            for (version, resources) in table {
                let key = (group.clone(), version.clone());
                let unchanged = before.and_then(|(old, documents)| {
                    let same = old.get(group)?.get(version).is_some_and(|t| Arc::ptr_eq(t, resources));
                    documents.versions.get(&key).filter(|_| same).cloned()
                });
                versions.insert(key, unchanged.unwrap_or_default());
            }
        }
        Self { versions, ..Self::default() }
    }

    fn kept(&self, group: &str, version: &str) -> Option<&OfVersion> {
        self.versions.get(&(Arc::from(group), Arc::from(version)))
    }
}

fn resources(table: &GroupVersionTable) -> Vec<Arc<Resource>> {
    table.values().map(|served| served.resource.clone()).collect()
}

impl Table {
    fn all(&self, core: Option<bool>) -> Vec<Arc<Resource>> {
        self.resources()
            .filter(|served| core.is_none_or(|core| served.resource.group.is_empty() == core))
            .map(|served| served.resource.clone())
            .collect()
    }

    /// `/apis`: the groups and their versions.
    pub fn group_list(&self) -> &Document {
        self.documents().groups.get_or_init(|| Document::of(&discovery::group_list(&self.all(Some(false)))))
    }

    /// `/apis/GROUP`.
    pub fn group(&self, group: &str) -> Option<Value> {
        discovery::group(group, &self.all(Some(false)))
    }

    /// `/api/v1` or `/apis/GROUP/VERSION`: the resources of one version.
    pub fn resource_list(&self, group: &str, version: &str) -> Option<&Document> {
        let table = self.group_version(group, version)?;
        let kept = self.documents().kept(group, version)?;
        let gv = GroupVersion::new(group, version);
        Some(kept.resources.get_or_init(|| Document::of(&discovery::resource_list(&gv, &resources(table)))))
    }

    /// Aggregated discovery of `/api` (`core`) or `/apis`: everything in one document.
    pub fn aggregated(&self, core: bool) -> &Document {
        let [api, apis] = &self.documents().aggregated;
        let slot = if core { api } else { apis };
        slot.get_or_init(|| Document::of(&discovery::aggregated(&self.all(Some(core)))))
    }

    /// `/openapi/v3`: the URLs of the documents, with their hashes.
    pub fn openapi_index(&self) -> &Document {
        self.documents().index.get_or_init(|| {
            let versions: Vec<GroupVersion> =
                self.group_versions().map(|(group, version, _)| GroupVersion::new(group, version)).collect();
            let hashed = versions
                .iter()
                .filter_map(|gv| Some((gv, self.openapi(&gv.group, &gv.version)?.hash.clone())));
            Document::of(&openapi::v3_index(hashed))
        })
    }

    /// `/openapi/v3/…`: the schemas and paths of one group and version.
    pub fn openapi(&self, group: &str, version: &str) -> Option<&Document> {
        let table = self.group_version(group, version)?;
        let kept = self.documents().kept(group, version)?;
        let gv = GroupVersion::new(group, version);
        Some(kept.schema.get_or_init(|| Document::of_openapi(gv, table)))
    }

    /// `/openapi/v2` as protobuf, the only form in which client-go reads it.
    pub fn openapi_v2_protobuf(&self) -> &Document {
        self.documents().v2_protobuf.get_or_init(|| Document::of_bytes(self.swagger().protobuf()))
    }

    /// `/openapi/v2`: the whole API in the older format.
    pub fn openapi_v2(&self) -> &Document {
        self.documents().v2.get_or_init(|| Document::of_bytes(self.swagger().json()))
    }

    /// The content of `/openapi/v2`, to which other documents can be added.
    pub(crate) fn swagger(&self) -> Swagger {
        Swagger::new(&self.all(None))
    }
}
