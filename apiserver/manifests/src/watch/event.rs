//! The Event that says why a file is not applied. It exists only as long as that is so.
//!
//! # Reasons: doctor: servers
//!
//! - `ApplyManifestFailed`: A file in the manifests directory cannot be applied.

use std::hash::{DefaultHasher, Hash, Hasher};
use std::path::Path;

use jiff::Timestamp;
use kube::api::{ApiResource, DeleteParams, DynamicObject, Patch, PatchParams};
use kube::core::GroupVersionKind;
use kube::{Api, Client};
use serde_json::json;

const NAMESPACE: &str = "kube-system";
/// The limit of `events.k8s.io`, in bytes.
const MAX_MESSAGE: usize = 1024;

/// The Event about one file of one server.
pub(crate) struct FileEvent<'a> {
    api: Api<DynamicObject>,
    name: String,
    server: &'a str,
    path: &'a Path,
}

impl<'a> FileEvent<'a> {
    pub(crate) fn new(client: Client, server: &'a str, path: &'a Path) -> Self {
        let mut hasher = DefaultHasher::new();
        (server, path).hash(&mut hasher);
        let resource = ApiResource::from_gvk(&GroupVersionKind::gvk("", "v1", "Event"));
        let api = Api::namespaced_with(client, NAMESPACE, &resource);
        Self { api, name: format!("manifest.{:016x}", hasher.finish()), server, path }
    }

    pub(crate) async fn record(&self, manager: &str, cause: &str, count: u32) -> kube::Result<()> {
        let mut message =
            format!("the server {} failed to apply {}: {cause}", self.server, self.path.display());
        message.truncate(message.floor_char_boundary(MAX_MESSAGE));
        let file = self.path.file_name().unwrap_or_default().to_string_lossy();
        let event = json!({
            "apiVersion": "v1", "kind": "Event", "metadata": {"name": self.name},
            "involvedObject": {"kind": "File", "namespace": NAMESPACE, "name": file},
            "type": "Warning", "reason": "ApplyManifestFailed", "message": message, "count": count,
            "lastTimestamp": format!("{:.0}", Timestamp::now()), "source": {"component": manager},
        });
        self.api
            .patch(&self.name, &PatchParams::apply(manager).force(), &Patch::Apply(&event))
            .await
            .map(drop)
    }

    pub(crate) async fn delete(&self) -> kube::Result<()> {
        match self.api.delete(&self.name, &DeleteParams::default()).await {
            Err(kube::Error::Api(status)) if status.code == 404 => Ok(()),
            deleted => deleted.map(drop),
        }
    }
}
