//! CDI's `containerEdits`, and what they change in a `config.json`. Pure. An edit that is not known here is an error.

use std::path::{Path, PathBuf};

use serde::{Deserialize, Serialize};
use serde_json::{Value, json};

use crate::error::{Result, RuntimeError};
use crate::oci::mount_table::normalize;

/// Not `poststop`: the OCI runtime runs those in its `delete`, which is never called.
const HOOKS: [&str; 5] = ["prestart", "createRuntime", "createContainer", "startContainer", "poststart"];

#[derive(Debug, Clone, Default, Deserialize)]
#[serde(default, rename_all = "camelCase", deny_unknown_fields)]
pub(crate) struct Edits {
    pub(crate) device_nodes: Vec<Node>,
    env: Vec<String>,
    mounts: Vec<Mount>,
    hooks: Vec<Hook>,
    additional_gids: Vec<u32>,
}

/// A device node. What it leaves out is read from the host's.
#[derive(Debug, Clone, Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub(crate) struct Node {
    pub(crate) path: String,
    pub(crate) host_path: Option<PathBuf>,
    pub(crate) r#type: Option<char>,
    #[serde(default)]
    pub(crate) major: u32,
    #[serde(default)]
    pub(crate) minor: u32,
    pub(crate) file_mode: Option<u32>,
    #[serde(default)]
    pub(crate) permissions: String,
    pub(crate) uid: Option<u32>,
    pub(crate) gid: Option<u32>,
}

#[derive(Debug, Clone, Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
struct Mount {
    host_path: String,
    container_path: String,
    r#type: Option<String>,
    #[serde(default)]
    options: Vec<String>,
}

/// It is written as OCI's hook.
#[derive(Debug, Clone, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
struct Hook {
    #[serde(skip_serializing)]
    hook_name: String,
    path: String,
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    args: Vec<String>,
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    env: Vec<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    timeout: Option<u32>,
}

impl Edits {
    /// Applies all but the device nodes. A variable or a mount replaces the container's own.
    pub(crate) fn apply(&self, config: &mut Value) -> Result<()> {
        for entry in &self.env {
            let name = variable_name(entry).ok_or_else(|| {
                RuntimeError::Invalid("a variable of a CDI device is not NAME=value".to_owned())
            })?;
            edit_list(&mut config["process"]["env"], |env| {
                env.retain(|other| other.as_str().and_then(variable_name) != Some(name));
                env.push(json!(entry));
            });
        }
        for mount in &self.mounts {
            edit_list(&mut config["mounts"], |mounts| mount.insert(mounts));
        }
        for hook in &self.hooks {
            let name = hook.hook_name.as_str();
            if !HOOKS.contains(&name) {
                return Err(RuntimeError::Invalid(format!(
                    "the hook {name:?} of a CDI device is not supported, only {}",
                    HOOKS.join(", ")
                )));
            }
            edit_list(&mut config["hooks"][name], |hooks| hooks.push(json!(hook)));
        }
        // The specification has root's group ignored.
        for gid in self.additional_gids.iter().filter(|gid| **gid != 0).map(|gid| json!(gid)) {
            edit_list(&mut config["process"]["user"]["additionalGids"], |gids| {
                gids.retain(|other| *other != gid);
                gids.push(gid);
            });
        }
        Ok(())
    }
}

impl Mount {
    /// Before the mounts below it, which it would hide.
    fn insert(&self, mounts: &mut Vec<Value>) {
        let path = normalize(&self.container_path);
        mounts.retain(|other| destination(other) != path);
        let position = mounts.iter().position(|other| destination(other).starts_with(&path));
        let entry = json!({
            "destination": path,
            "source": self.host_path,
            "type": self.r#type.as_deref().unwrap_or("bind"),
            "options": self.options,
        });
        mounts.insert(position.unwrap_or(mounts.len()), entry);
    }
}

fn destination(mount: &Value) -> &Path {
    Path::new(mount["destination"].as_str().unwrap_or_default())
}

fn variable_name(entry: &str) -> Option<&str> {
    entry.split_once('=').map(|(name, _)| name).filter(|name| !name.is_empty())
}

/// A list that is missing counts as empty.
fn edit_list(list: &mut Value, edit: impl FnOnce(&mut Vec<Value>)) {
    let mut items = if let Value::Array(items) = list.take() { items } else { Vec::new() };
    edit(&mut items);
    *list = Value::Array(items);
}
