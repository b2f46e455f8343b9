//! Follows the sources of Argo CD's Applications. It runs no plugin and no Jsonnet.

use std::path::Path;

use anyhow::{anyhow, ensure};
use litek8s_manifests::Object;
use serde_json::{Value, json};

use super::charts::Chart;
use super::deployer::application_sources;
use super::helm::Release;
use super::renderer::{Origin, Renderer};
use super::repository::{self, has_extension, walk};
use super::{glob, kustomization};
use crate::json::{items, scalar, text};
use crate::variables::Variables;

impl Renderer<'_> {
    pub(super) fn application(&mut self, object: &Object, origin: &Origin) -> anyhow::Result<()> {
        let spec = &object.content["spec"];
        let namespace = text(&spec["destination"]["namespace"]).map(str::to_owned);
        let (origin, sources) =
            (Origin { namespace, is_lenient: true, ..origin.clone() }, application_sources(spec));
        ensure!(!sources.is_empty(), "it has no source");
        for source in sources {
            if let Err(error) = self.source(source, object, &origin) {
                self.unrendered(&origin, &origin.subject(object), &error);
            }
        }
        Ok(())
    }

    fn source(&mut self, source: &Value, object: &Object, origin: &Origin) -> anyhow::Result<()> {
        let (url, version) = (text(&source["repoURL"]).unwrap_or_default(), &source["targetRevision"]);
        ensure!(source["plugin"].is_null(), "it uses a plugin, and the check does not run plugins");
        let chart = match (text(&source["chart"]), text(&source["path"])) {
            (Some(name), _) if !url.contains("://") => Chart::remote(&format!("oci://{url}"), name, version),
            _ if url.starts_with("oci://") => Chart::artifact(url, version),
            (Some(name), _) => Chart::remote(url, name, version),
            (None, None) if source["ref"].is_string() => return Ok(()),
            (None, path) => {
                let folder = origin.repository.locate(Some(url), path.unwrap_or("."))?;
                if source["helm"].is_null() && kustomization::file_in(&folder).is_some() {
                    return self.kustomize(
                        &folder,
                        &edits(&source["kustomize"]),
                        &Variables::default(),
                        origin,
                    );
                } else if !folder.join("Chart.yaml").is_file() {
                    return self.directory(&folder, &source["directory"], origin);
                }
                Chart::Local(folder)
            }
        };
        let release = self.release(chart, &source["helm"], object, origin)?;
        self.install(&release, &origin.subject(object), origin)
    }

    fn release(
        &mut self,
        chart: Chart,
        helm: &Value,
        object: &Object,
        origin: &Origin,
    ) -> anyhow::Result<Release> {
        let folder = if let Chart::Local(folder) = &chart { Some(folder.clone()) } else { None };
        let mut release = Release::new(
            text(&helm["releaseName"]).unwrap_or(&object.name),
            origin.namespace.as_deref(),
            chart,
        );
        release.has_definitions = helm["skipCrds"] != true;
        release.is_partial = items(&helm["fileParameters"]).next().is_some();
        let is_own = |name: &str| {
            let mut sources = items(&object.content["spec"]["sources"]).filter(|it| it["ref"] == name);
            sources.any(|it| text(&it["repoURL"]).is_some_and(|url| origin.repository.may_be(url)))
        };
        for file in items(&helm["valueFiles"]).filter_map(text) {
            let (root, (first, rest)) = (&origin.repository.root, file.split_once('/').unwrap_or((file, "")));
            let (base, name) = match &folder {
                _ if first.is_empty() || first.strip_prefix('$').is_some_and(is_own) => (root, rest),
                Some(folder) => (folder, file),
                None if first.contains(['$', ':']) => (root, file),
                None => {
                    release.chart_files.push(file.to_owned());
                    continue;
                }
            };
            if helm["ignoreMissingValueFiles"] != true
                || name.contains(['$', ':'])
                || base.join(name).exists()
            {
                self.add_values_file(&mut release, base, name, origin);
            }
        }
        match text(&helm["values"]).filter(|_| helm["valuesObject"].is_null()) {
            Some(values) => release.add_values(&repository::map(values)?),
            None => release.add_values(&helm["valuesObject"]),
        }
        for parameter in items(&helm["parameters"]) {
            let flag = if parameter["forceString"] == true { "--set-string" } else { "--set" };
            let [name, value] = ["name", "value"].map(|field| scalar(&parameter[field]).unwrap_or_default());
            let value =
                if value.starts_with('{') { value } else { value.replace("\\,", ",").replace(',', "\\,") };
            release.set_flags.push(format!("{flag}={name}={value}"));
        }
        Ok(release)
    }

    fn directory(&mut self, folder: &Path, options: &Value, origin: &Origin) -> anyhow::Result<()> {
        for file in walk(folder, &|_| options["recurse"] == true)? {
            let name = file.strip_prefix(folder)?.to_string_lossy();
            let matches = |field: &str| text(&options[field]).map(|pattern| glob::matches(pattern, &name));
            if matches("include") == Some(false) || matches("exclude") == Some(true) {
                continue;
            }
            if has_extension(&file, &["jsonnet"]) {
                self.unrendered(
                    origin,
                    &origin.repository.name(&file),
                    &anyhow!("the check does not evaluate Jsonnet"),
                );
            } else if has_extension(&file, &["yaml", "yml", "json"]) {
                self.emit_file(&origin.repository.resolve(folder, &file)?, origin);
            }
        }
        Ok(())
    }
}

/// An Application's options for Kustomize, as fields of a kustomization.
fn edits(options: &Value) -> Value {
    let image = |entry: &str| {
        let (old, new) = entry.split_once('=').map_or((None, entry), |(old, new)| (Some(old), new));
        let (new, digest) = new.split_once('@').unwrap_or((new, ""));
        let (name, tag) = new.rsplit_once(':').filter(|(_, tag)| !tag.contains('/')).unwrap_or((new, ""));
        json!({"name": old.unwrap_or(name), "newName": name, "newTag": tag, "digest": digest})
    };
    let mut edits =
        json!({"images": items(&options["images"]).filter_map(text).map(image).collect::<Vec<_>>()});
    for field in ["namespace", "namePrefix", "nameSuffix", "patches", "components"] {
        edits[field] = options[field].clone();
    }
    if let Some(labels) = options.get("commonLabels") {
        edits["labels"] =
            json!([{"pairs": labels, "includeSelectors": options["labelWithoutSelector"] != true}]);
    }
    edits
}
