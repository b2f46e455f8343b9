//! Follows Flux's Kustomizations and HelmReleases. It decrypts nothing, and uses no Secret's values.

use std::path::PathBuf;

use anyhow::{Context, ensure};
use litek8s_manifests::Object;
use serde_json::{Value, json};

use super::charts::Chart;
use super::helm::Release;
use super::renderer::{Origin, Renderer};
use super::repository;
use super::sources::describe;
use crate::json::{items, scalar, text};
use crate::report::Cause;
use crate::variables::{UNKNOWN, Variables};

/// Helm gets those values on its command line, and a release can name one value many times.
const MAX_FLAG_BYTES: usize = 1 << 20;

impl Renderer<'_> {
    /// Whether all sources of its variables or values have been rendered.
    pub(super) fn has_inputs(&self, object: &Object, origin: &Origin) -> bool {
        items(&object.content["spec"]["postBuild"]["substituteFrom"])
            .chain(items(&object.content["spec"]["valuesFrom"]))
            .all(|reference| self.sources.find_in(origin.tree, reference, object.namespace()).is_some())
    }

    pub(super) fn flux_kustomization(&mut self, object: &Object, origin: &Origin) -> anyhow::Result<()> {
        let spec = &object.content["spec"];
        let folder = self.locate(&spec["sourceRef"], text(&spec["path"]).unwrap_or("."), object, origin)?;
        let mut edits = patches(spec);
        edits["namespace"] = spec["targetNamespace"].clone();
        for field in ["components", "namePrefix", "nameSuffix"] {
            edits[field] = spec[field].clone();
        }
        let variables = self.variables(object, origin);
        self.kustomize(&folder, &edits, &variables, origin)
    }

    fn locate(
        &self,
        reference: &Value,
        path: &str,
        object: &Object,
        origin: &Origin,
    ) -> anyhow::Result<PathBuf> {
        let source = self.sources.find(origin.tree, reference, object.namespace());
        let url = source.filter(|_| reference["kind"] == "GitRepository").and_then(|spec| text(&spec["url"]));
        origin.repository.locate(url, path)
    }

    fn variables(&mut self, object: &Object, origin: &Origin) -> Variables {
        let entries = |map: &Value| -> Vec<(String, String)> {
            let entries = map.as_object().into_iter().flatten();
            entries.map(|(name, value)| (name.clone(), scalar(value).unwrap_or_default())).collect()
        };
        let post_build = &object.content["spec"]["postBuild"];
        let mut variables = Variables { is_incomplete: origin.is_partial, ..Variables::default() };
        for reference in items(&post_build["substituteFrom"]) {
            if let Some(data) = self.sources.find(origin.tree, reference, object.namespace()) {
                variables.values.extend(entries(data));
            } else {
                variables.is_incomplete = true;
                let advice =
                    format!("the {} with its variables is not among the objects", describe(reference));
                self.unchecked(origin, Cause::UnknownValue, &origin.subject(object), &advice);
            }
        }
        variables.values.extend(entries(&post_build["substitute"]));
        variables
    }

    pub(super) fn helm_release(&mut self, object: &Object, origin: &Origin) -> anyhow::Result<()> {
        let (spec, subject) = (&object.content["spec"], origin.subject(object));
        let (target, template) = (text(&spec["targetNamespace"]), self.chart_template(object, origin));
        let name = target.map_or_else(|| object.name.clone(), |target| format!("{target}-{}", object.name));
        let chart = self.chart(&template, object, origin).unwrap_or_else(|error| Chart::Missing {
            name: text(&template["chart"]).unwrap_or_default().to_owned(),
            why: format!("{error:#}"),
        });
        let mut release =
            Release::new(text(&spec["releaseName"]).unwrap_or(&name), target.or(object.namespace()), chart);
        release.has_definitions = spec["install"]["crds"] != "Skip";
        release.post_renderers = items(&spec["postRenderers"]).map(|it| patches(&it["kustomize"])).collect();
        for file in items(&template["valuesFiles"]).filter_map(text) {
            if matches!(release.chart, Chart::Local(_)) {
                self.add_values_file(&mut release, &origin.repository.root, file, origin);
            } else {
                release.chart_files.push(file.to_owned());
            }
        }
        let mut flag_bytes = 0;
        for reference in items(&spec["valuesFrom"]) {
            let (data, key) = (
                self.sources.find(origin.tree, reference, object.namespace()),
                text(&reference["valuesKey"]),
            );
            let value = data.and_then(|it| it[key.unwrap_or("values.yaml")].as_str()).unwrap_or(UNKNOWN);
            match text(&reference["targetPath"]) {
                Some(path) => {
                    flag_bytes += value.len();
                    ensure!(
                        flag_bytes <= MAX_FLAG_BYTES,
                        "its values with a targetPath are larger than {} MiB",
                        MAX_FLAG_BYTES >> 20
                    );
                    release.set_flags.push(format!("--set={path}={value}"));
                }
                None if value == UNKNOWN => release.is_partial = true,
                None => release.add_values(&repository::map(value).with_context(|| describe(reference))?),
            }
            if value == UNKNOWN {
                let advice = format!("its values in the {} were not read", describe(reference));
                self.unchecked(origin, Cause::UnknownValue, &subject, &advice);
            }
        }
        release.add_values(&spec["values"]);
        self.install(&release, &subject, origin)
    }

    /// The chart of a release, in the shape of a HelmChart's spec.
    fn chart_template(&self, object: &Object, origin: &Origin) -> Value {
        let (spec, reference) = (&object.content["spec"], &object.content["spec"]["chartRef"]);
        match self.sources.find(origin.tree, reference, object.namespace()) {
            _ if reference.is_null() => spec["chart"]["spec"].clone(),
            Some(chart) if reference["kind"] == "HelmChart" => {
                let mut chart = chart.clone();
                crate::json::merge(&mut chart, &json!({"sourceRef": {"namespace": reference["namespace"]}}));
                chart
            }
            _ => json!({"chart": reference["name"], "sourceRef": reference}),
        }
    }

    fn chart(&self, template: &Value, object: &Object, origin: &Origin) -> anyhow::Result<Chart> {
        let (reference, name) =
            (&template["sourceRef"], text(&template["chart"]).context("it names no chart")?);
        if reference["kind"] == "GitRepository" {
            return self.locate(reference, name, object, origin).map(Chart::Local);
        }
        let source = self.sources.find(origin.tree, reference, object.namespace());
        let source = source.with_context(|| {
            format!("its {} is not among the objects: add it with -f", describe(reference))
        })?;
        let url = text(&source["url"]).with_context(|| format!("its {} has no URL", describe(reference)))?;
        let revision = &source["ref"];
        let mut chart = match text(&revision["digest"]) {
            _ if reference["kind"] != "OCIRepository" => Chart::remote(url, name, &template["version"]),
            Some(digest) => Chart::artifact(&format!("{url}@{digest}"), &Value::Null),
            None => Chart::artifact(url, revision.get("semver").unwrap_or(&revision["tag"])),
        };
        if let Chart::Remote { is_plain_http, .. } = &mut chart {
            *is_plain_http = source["insecure"] == true;
        }
        Ok(chart)
    }
}

/// The inline patches and the images of a Kustomization or a post-renderer, as fields of a kustomization.
fn patches(spec: &Value) -> Value {
    let current = items(&spec["patches"]).map(|it| json!({"patch": it["patch"], "target": it["target"]}));
    let merges = items(&spec["patchesStrategicMerge"]).map(|it| json!({"patch": it.to_string()}));
    let operations = items(&spec["patchesJson6902"])
        .map(|it| json!({"patch": it["patch"].to_string(), "target": it["target"]}));
    json!({"patches": current.chain(merges).chain(operations).collect::<Vec<_>>(), "images": spec["images"]})
}
