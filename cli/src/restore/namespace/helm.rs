//! Makes Helm's history agree with a restored namespace. Helm keeps each revision of a release in a Secret or a ConfigMap,
//! and an upgrade starts from the highest one. So a revision that the backup lacks would bring its values back.

use std::collections::BTreeSet;
use std::io::Read;

use anyhow::{Context, Result};
use base64::prelude::{BASE64_STANDARD, Engine};
use flate2::read::GzDecoder;
use kube::api::{DeleteParams, DynamicObject, ListParams};
use litek8s_daemon::{errln, outln, yaml};
use serde_json::Value;

use super::object::Saved;
use super::writer::Writer;

/// The most that is unpacked of one revision.
const MAX_RELEASE_BYTES: u64 = 64 << 20;

/// The revisions that the backup lacks, of the releases that it has. A release that was installed later stays whole,
/// like any object that was added later.
pub(super) struct LaterRevisions(Vec<Saved>);

impl LaterRevisions {
    pub(super) async fn find(writer: &Writer<'_>, saved: &[&Saved]) -> Result<Self> {
        let mut present = Vec::new();
        for kind in ["Secret", "ConfigMap"] {
            let Some(record) = saved.iter().find(|it| it.is(kind) && release_of(it).is_some()) else {
                continue;
            };
            let list = writer.api(record).list(&ListParams::default().labels("owner=helm")).await;
            let of_item = |item: DynamicObject| {
                let mut json = serde_json::to_value(item).ok()?;
                (json["apiVersion"], json["kind"]) = ("v1".into(), kind.into());
                Saved::new(&record.resource.plural, json)
            };
            present.extend(list.context("failed to list Helm's releases")?.into_iter().filter_map(of_item));
        }
        Ok(Self::among(present, saved))
    }

    fn among(mut present: Vec<Saved>, saved: &[&Saved]) -> Self {
        let releases = BTreeSet::from_iter(saved.iter().filter_map(|it| release_of(it)));
        present.retain(|record| {
            release_of(record).is_some_and(|release| releases.contains(release))
                && !saved
                    .iter()
                    .any(|it| it.resource.kind == record.resource.kind && it.name() == record.name())
        });
        Self(present)
    }

    pub(super) fn objects(&self) -> impl Iterator<Item = &Value> {
        self.0.iter().map(|record| &record.json)
    }

    /// Adds its lines to the plan.
    pub(super) fn print(&self, saved: &[&Saved]) {
        for record in &self.0 {
            let (release, revision) = (release_of(record).unwrap_or_default(), label(record, "version"));
            outln!(
                "  - Delete revision {} of the Helm release {release} ({record})",
                revision.unwrap_or("?")
            );
        }
        let added = self.added_objects(saved);
        if !added.is_empty() {
            errln!(
                "warning: these revisions have added objects that the restored releases lack. Delete any that still \
                 exist and that you do not need: {}",
                Vec::from_iter(added).join(", ")
            );
        }
    }

    /// What the manifests of these revisions have, and those in the backup do not.
    fn added_objects(&self, saved: &[&Saved]) -> BTreeSet<String> {
        let restored = saved.iter().filter(|it| release_of(it).is_some()).flat_map(|it| objects_of(it));
        let restored = BTreeSet::from_iter(restored);
        self.0.iter().flat_map(objects_of).filter(|object| !restored.contains(object)).collect()
    }

    /// Returns a line for each revision that is still there.
    pub(super) async fn delete(&self, writer: &Writer<'_>) -> Vec<String> {
        let mut failed = Vec::new();
        for record in &self.0 {
            match writer.api(record).delete(record.name(), &DeleteParams::default()).await {
                Ok(_) => {}
                Err(kube::Error::Api(status)) if status.code == 404 => {}
                Err(error) => {
                    failed.push(format!("Helm's history, because the {record} was not deleted: {error}"))
                }
            }
        }
        failed
    }
}

fn label<'a>(object: &'a Saved, key: &str) -> Option<&'a str> {
    object.json["metadata"]["labels"][key].as_str()
}

/// The name of the release whose revision an object stores.
fn release_of(object: &Saved) -> Option<&str> {
    let is_record = (object.is("Secret") || object.is("ConfigMap"))
        && object.name().starts_with("sh.helm.release.v1.")
        && label(object, "owner") == Some("helm");
    label(object, "name").filter(|_| is_record)
}

/// `KIND NAME` of each object in a revision's manifest.
fn objects_of(record: &Saved) -> Vec<String> {
    let name = |document: &str| {
        let object: Value = yaml::parse(document).ok()??;
        Some(format!("{} {}", object["kind"].as_str()?, object["metadata"]["name"].as_str()?))
    };
    manifest(record).unwrap_or_default().split("\n---").filter_map(name).collect()
}

/// Helm stores a revision as JSON, compressed with gzip and encoded in base64 (`pkg/storage/driver/util.go`).
fn manifest(record: &Saved) -> Option<String> {
    let mut packed = BASE64_STANDARD.decode(record.json["data"]["release"].as_str()?).ok()?;
    if record.is("Secret") {
        packed = BASE64_STANDARD.decode(packed).ok()?;
    }
    let mut json = Vec::new();
    GzDecoder::new(&packed[..]).take(MAX_RELEASE_BYTES).read_to_end(&mut json).ok()?;
    Some(serde_json::from_slice::<Value>(&json).ok()?["manifest"].as_str()?.to_owned())
}

#[cfg(test)]
mod tests {
    use flate2::Compression;
    use flate2::read::GzEncoder;
    use serde_json::json;

    use super::*;

    fn revision(release: &str, number: u32, services: &[&str]) -> Saved {
        let document =
            |name: &&str| format!("---\n# Source: a.yaml\nkind: Service\nmetadata:\n  name: {name}\n");
        let content = json!({"manifest": String::from_iter(services.iter().map(document))}).to_string();
        let mut packed = Vec::new();
        GzEncoder::new(content.as_bytes(), Compression::fast()).read_to_end(&mut packed).unwrap();
        let name = format!("sh.helm.release.v1.{release}.v{number}");
        let json = json!({
            "apiVersion": "v1", "kind": "Secret", "metadata": {"name": name, "labels": {"owner": "helm", "name": release}},
            "data": {"release": BASE64_STANDARD.encode(BASE64_STANDARD.encode(packed))},
        });
        Saved::new("secrets", json).unwrap()
    }

    #[test]
    fn only_the_revisions_that_a_restored_release_lacks_are_deleted() {
        let saved = [&revision("shop", 2, &["till"])];
        let present =
            [("shop", 2), ("shop", 3), ("blog", 1)].map(|(name, it)| revision(name, it, &["till", "new"]));
        let later = LaterRevisions::among(present.into(), &saved);
        assert_eq!(Vec::from_iter(later.0.iter().map(Saved::name)), ["sh.helm.release.v1.shop.v3"]);
        assert_eq!(later.added_objects(&saved), ["Service new".to_owned()].into());
    }
}
