//! Tells the inputs of Kustomize and Helm from manifests. It renders nothing.

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};

use serde_json::Value;

use crate::network;
use crate::report::{Finding, Report, Verdict};

const KUSTOMIZE: &str =
    "it is not rendered: run `kubectl kustomize --enable-helm FOLDER | litek8s migrate check -f -`";
const HELM: &str = "it is not rendered: run `helm template FOLDER | litek8s migrate check -f -`";
/// The fields of a kustomization that change no verdict, if its resources are local.
const PLAIN_FIELDS: [&str; 5] = ["apiVersion", "kind", "metadata", "namespace", "resources"];

#[derive(Default)]
pub(crate) struct Templates {
    /// Kustomizations, and their patches and values, by canonical path.
    inputs: BTreeSet<PathBuf>,
    charts: Vec<PathBuf>,
}

impl Templates {
    /// Reports each chart, and each kustomization that adds something to its files.
    pub(crate) fn find(files: &BTreeSet<PathBuf>, report: &mut Report) -> Self {
        let mut found = Self::default();
        for file in files {
            let is_chart = file.ends_with("Chart.yaml");
            if !is_chart && file.file_stem().is_none_or(|name| name != "kustomization") {
                continue;
            }
            let (Some(content), Some(folder)) = (read(file), file.parent()) else { continue };
            // Flux has a kind of that name, which is an object.
            if content.get("spec").is_some() {
                continue;
            }
            let mut add =
                |verdict, advice: &str| report.add(Finding::new(verdict, file.display().to_string(), advice));
            let charts = items(&content, "helmCharts").chain(items(&content, "dependencies"));
            for (verdict, advice) in charts.filter_map(|chart| network::of_chart(chart["name"].as_str()?)) {
                add(verdict, &advice);
            }
            if is_chart {
                add(Verdict::Unchecked, HELM);
                found.charts.push(folder.to_owned());
                continue;
            }
            if !is_plain(&content, folder) {
                add(Verdict::Unchecked, KUSTOMIZE);
            }
            let inputs = inputs(&content).map(|name| folder.join(name)).chain([file.clone()]);
            found.inputs.extend(inputs.filter_map(|path| path.canonicalize().ok()));
        }
        found
    }

    /// Whether only Kustomize reads the file. A patch looks like an object, and the server would refuse it.
    pub(crate) fn is_input(&self, file: &Path) -> bool {
        file.canonicalize().is_ok_and(|file| self.inputs.contains(&file))
    }

    pub(crate) fn is_in_chart(&self, file: &Path) -> bool {
        self.charts.iter().any(|folder| file.starts_with(folder))
    }
}

fn read(file: &Path) -> Option<Value> {
    litek8s_daemon::yaml::parse(&litek8s_daemon::text::read(file).ok()?).ok()?
}

fn items<'a>(content: &'a Value, field: &str) -> std::slice::Iter<'a, Value> {
    content[field].as_array().map(|items| items.iter()).unwrap_or_default()
}

fn is_plain(kustomization: &Value, folder: &Path) -> bool {
    kustomization
        .as_object()
        .is_some_and(|all| all.keys().all(|field| PLAIN_FIELDS.contains(&field.as_str())))
        && items(kustomization, "resources").filter_map(Value::as_str).all(|name| folder.join(name).exists())
}

fn inputs(kustomization: &Value) -> impl Iterator<Item = &str> {
    ["patches", "patchesStrategicMerge", "patchesJson6902", "helmCharts"]
        .into_iter()
        .flat_map(|field| items(kustomization, field))
        .filter_map(|item| item.as_str().or(item["path"].as_str()).or(item["valuesFile"].as_str()))
}
