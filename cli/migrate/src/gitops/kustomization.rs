//! Reads a kustomization, and finds the paths in it. It builds nothing.

use std::path::{Path, PathBuf};

use anyhow::Context;
use serde_json::{Value, json};

use super::repository::{self, Repository, has_extension, walk};
use crate::json::items;

const FILE_NAMES: [&str; 3] = ["kustomization.yaml", "kustomization.yml", "Kustomization"];
/// The fields that name manifests and other kustomizations.
pub(super) const RESOURCES: [&str; 3] = ["resources", "bases", "components"];
/// The fields that name the configurations of plugins.
pub(super) const PLUGINS: [&str; 3] = ["generators", "transformers", "validators"];
/// Where other files are named, also in the configuration of a built-in plugin. Lists on the way are entered.
const INPUTS: &str = "patches.path patchesJson6902.path patchesStrategicMerge replacements.path configurations crds openapi.path \
                      configMapGenerator.files configMapGenerator.envs configMapGenerator.env secretGenerator.files \
                      secretGenerator.envs secretGenerator.env path paths files envs targetFilePath";

/// Flux has a kind of that name, which is an object, and may be in a file of that name.
pub(super) fn file_in(folder: &Path) -> Option<PathBuf> {
    let file = FILE_NAMES.into_iter().map(|name| folder.join(name)).find(|file| file.is_file())?;
    let content = repository::read(&file).and_then(|text| repository::map(&text));
    (!content.is_ok_and(|it| it["spec"].is_object())).then_some(file)
}

/// The kustomization of a folder. If it has none, the one that Flux would generate.
pub(super) fn read(folder: &Path, repository: &Repository) -> anyhow::Result<Value> {
    if let Some(file) = file_in(folder) {
        let text = repository::read(&repository.resolve(folder, &file)?)?;
        return repository::map(&text).with_context(|| repository.name(&file));
    }
    let mut paths = walk(folder, &|inner| file_in(inner).is_none() && !inner.join("Chart.yaml").exists())?;
    paths.retain(|path| has_extension(path, &["yaml", "yml"]) || file_in(path).is_some());
    Ok(json!({"resources": paths.iter().map(|path| path.to_string_lossy()).collect::<Vec<_>>()}))
}

/// Adds what a deployer sets, as `kustomize edit` does.
pub(super) fn edit(kustomization: &mut Value, edits: &Value) {
    let Some(fields) = kustomization.as_object_mut() else { return };
    for (field, value) in edits.as_object().into_iter().flatten().filter(|(_, value)| !value.is_null()) {
        let own = fields.entry(field.as_str()).or_insert(Value::Null);
        *own =
            if value.is_array() { items(own).chain(items(value)).cloned().collect() } else { value.clone() };
    }
}

/// Lets `replace` change each path of a patch, of a generator's file and of the like.
pub(super) fn replace_inputs(kustomization: &mut Value, replace: &mut dyn FnMut(&str) -> String) {
    for route in INPUTS.split(' ') {
        visit(kustomization, route, &mut |entry| {
            if route.ends_with("files") {
                let whole = entry.as_str();
                let (key, path) =
                    whole.split_once('=').unwrap_or((whole.rsplit('/').next().unwrap_or(whole), whole));
                *entry = format!("{key}={}", replace(path));
            } else if !is_inline(entry) {
                *entry = replace(entry);
            }
        });
    }
}

fn visit(value: &mut Value, route: &str, change: &mut dyn FnMut(&mut String)) {
    let (field, rest) = route.split_once('.').unwrap_or((route, ""));
    match value {
        Value::Array(items) => items.iter_mut().for_each(|item| visit(item, route, change)),
        Value::Object(fields) => {
            fields.get_mut(field).into_iter().for_each(|inner| visit(inner, rest, change))
        }
        Value::String(text) if route.is_empty() => change(text),
        Value::String(_) | Value::Null | Value::Bool(_) | Value::Number(_) => {}
    }
}

/// Whether an entry is YAML itself, and no path.
pub(super) fn is_inline(entry: &str) -> bool {
    entry.contains('\n') || entry.starts_with('{')
}

pub(super) fn is_remote(entry: &str) -> bool {
    ["https://", "http://", "ssh://", "git@", "github.com/", "git::https://"]
        .iter()
        .any(|it| entry.starts_with(it))
}

/// The paths that a kustomization names.
pub(super) fn references(mut kustomization: Value) -> Vec<String> {
    let listed = RESOURCES.into_iter().chain(PLUGINS).flat_map(|field| items(&kustomization[field]));
    let mut found: Vec<String> = listed.filter_map(Value::as_str).map(str::to_owned).collect();
    let home = chart_home(&kustomization);
    found.extend(
        items(&kustomization["helmCharts"]).filter_map(|it| Some(format!("{home}/{}", it["name"].as_str()?))),
    );
    replace_inputs(&mut kustomization, &mut |path| {
        found.push(path.to_owned());
        String::new()
    });
    found
}

/// The folder of the charts that name no repository.
pub(super) fn chart_home(kustomization: &Value) -> &str {
    kustomization["helmGlobals"]["chartHome"].as_str().unwrap_or("charts")
}
