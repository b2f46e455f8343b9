//! The ConfigMap by which users of k3s give each node its folders.

use std::collections::BTreeMap;

use k8s_openapi::api::core::v1::ConfigMap;
use serde::Deserialize;

use super::is_absolute;

/// The ConfigMap's name.
pub const NAME: &str = "local-path-config";
/// Where k3s has it, and where the provisioner's own manifest does. The first that exists applies.
pub const NAMESPACES: [&str; 2] = ["kube-system", "local-path-storage"];

const FILE: &str = "config.json";
const OTHER_NODES: &str = "DEFAULT_PATH_FOR_NON_LISTED_NODES";

/// The content of the ConfigMap. The default leaves each node its own folder.
#[derive(Debug, Default)]
pub struct Config {
    file: File,
    error: Option<String>,
    other_keys: Vec<String>,
}

#[derive(Debug, Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
struct File {
    node_path_map: Option<Vec<NodePaths>>,
    shared_file_system_path: String,
    storage_class_configs: BTreeMap<String, File>,
    #[serde(flatten)]
    unknown: BTreeMap<String, serde::de::IgnoredAny>,
}

#[derive(Debug, Deserialize)]
struct NodePaths {
    node: String,
    paths: Option<Vec<String>>,
}

/// Why a node gets no volume of a class.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum FolderError {
    /// The ConfigMap is invalid.
    #[error("{0}")]
    Config(String),
    /// The ConfigMap lacks this folder for this node.
    #[error("the ConfigMap {NAME} does not list {} for the node {}", .0.as_deref().unwrap_or("a folder"), .1)]
    NotListed(Option<String>, String),
    /// This folder is not an absolute path.
    #[error("the directory {0:?} must be an absolute path without ..")]
    NotAbsolute(String),
}

impl Config {
    /// Reads it. If it is invalid, [`Config::error`] says so.
    pub fn new(map: ConfigMap) -> Self {
        let mut data = map.data.unwrap_or_default();
        let parsed = data.remove(FILE).map_or(Ok(File::default()), |text| serde_json::from_str(&text));
        let error =
            parsed.as_ref().err().map(|error| format!("{FILE} of the ConfigMap {NAME} is invalid: {error}"));
        Self { file: parsed.unwrap_or_default(), error, other_keys: data.into_keys().collect() }
    }

    /// Why no folder can be chosen.
    pub fn error(&self) -> Option<&str> {
        self.error.as_deref()
    }

    /// The keys and fields that have no effect on a class.
    pub fn ignored(&self, class: &str) -> impl Iterator<Item = &str> {
        let own = self.file.storage_class_configs.get(class);
        let fields = own.into_iter().chain([&self.file]).flat_map(|file| file.unknown.keys());
        let is_shared = !own.unwrap_or(&self.file).shared_file_system_path.is_empty();
        let shared = is_shared.then_some("the sharing of sharedFileSystemPath among nodes");
        self.other_keys.iter().chain(fields).map(String::as_str).chain(shared)
    }

    /// The folders that a class with the parameter `node_path` may use on a node whose own folder is `default`; never none.
    pub fn folders<'a>(
        &'a self,
        class: &str,
        node_path: Option<&'a str>,
        node: &str,
        default: &'a str,
    ) -> Result<Vec<&'a str>, FolderError> {
        self.error.clone().map(FolderError::Config).map_or(Ok(()), Err)?;
        let file = self.file.storage_class_configs.get(class).unwrap_or(&self.file);
        let map = file.node_path_map.as_deref().unwrap_or_default();
        let folders: Vec<&str> = if map.is_empty() {
            let shared = Some(file.shared_file_system_path.as_str()).filter(|path| !path.is_empty());
            vec![node_path.or(shared).unwrap_or(default)]
        } else {
            let entry =
                [node, OTHER_NODES].into_iter().find_map(|name| map.iter().find(|it| it.node == name));
            let listed = entry.into_iter().flat_map(|it| it.paths.iter().flatten()).map(String::as_str);
            listed
                .filter(|path| {
                    node_path.is_none_or(|it| it.trim_end_matches('/') == path.trim_end_matches('/'))
                })
                .collect()
        };
        if folders.is_empty() {
            return Err(FolderError::NotListed(node_path.map(str::to_owned), node.to_owned()));
        }
        match folders.iter().find(|folder| !is_absolute(folder)) {
            Some(folder) => Err(FolderError::NotAbsolute((*folder).to_owned())),
            None => Ok(folders),
        }
    }
}
