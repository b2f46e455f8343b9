//! Makes the Applications of an ApplicationSet whose generators need only the repository: `list`, `git`, `clusters`
//! and `matrix`.

use std::path::Path;

use anyhow::{Context, bail, ensure};
use litek8s_manifests::{Object, footprint};
use serde_json::{Value, json};

use super::glob;
use super::programs::write;
use super::renderer::{Origin, Renderer};
use super::repository::{self, walk};
use crate::json::{any_string, items, merge, scalar, strings_mut, text};

const MAX_APPLICATIONS: usize = 5_000;
/// The memory for the parameters and the Applications of one set.
const MAX_BYTES: usize = 64 << 20;
const OWN_NAME: &str = "in-cluster";
const OWN_SERVER: &str = "https://kubernetes.default.svc";
/// Helm has Go's templates and Sprig, as Argo CD has. This renders all texts for each set of parameters.
const GO_TEMPLATES: &str = "rows:\n{{- range $set := .Values.sets }}\n- [{{ range $.Values.texts }}{{ tpl . $set | toJson }},{{ end }}]\n{{- end }}\n";

/// Counts what a set expands to, before it is built.
#[derive(Default)]
struct Expansion(usize);

impl Expansion {
    fn add(&mut self, copies: usize, bytes: usize) -> anyhow::Result<()> {
        self.0 = self.0.saturating_add(copies.saturating_mul(bytes));
        ensure!(self.0 <= MAX_BYTES, "its Applications need more than {} MiB of memory", MAX_BYTES >> 20);
        Ok(())
    }
}

impl Renderer<'_> {
    pub(super) fn application_set(&mut self, object: &Object, origin: &Origin) -> anyhow::Result<()> {
        let (spec, mut sets) = (&object.content["spec"], Vec::new());
        let expansion = &mut Expansion::default();
        for generator in items(&spec["generators"]) {
            sets.extend(self.generate(generator, origin, expansion)?);
            ensure!(sets.len() <= MAX_APPLICATIONS, "it generates more than {MAX_APPLICATIONS} Applications");
        }
        ensure!(!sets.is_empty(), "its generators find nothing in this repository");
        let mut template = json!([spec["template"], spec["templatePatch"]]);
        expansion.add(sets.len(), footprint(&template))?;
        let texts: Vec<String> = strings_mut(&mut template).into_iter().map(std::mem::take).collect();
        let has_cluster = sets.iter().any(|set| set["nameNormalized"] == OWN_NAME);
        let needs_metadata = || {
            texts.iter().any(|text| reads_metadata(text))
                || sets.iter().any(|set| any_string(set, &reads_metadata))
        };
        ensure!(
            !(has_cluster && needs_metadata()),
            "it uses the labels or annotations of a cluster's Secret: check the running cluster"
        );
        let rows: Vec<Vec<String>> = if spec["goTemplate"] == true {
            self.go_templates(&texts, &sets)?
        } else {
            let row = |set: &Value| texts.iter().map(|text| fill(text, set, expansion)).collect();
            sets.iter().map(row).collect::<anyhow::Result<_>>()?
        };
        let origin =
            Origin { namespace: object.namespace().map(str::to_owned), is_lenient: true, ..origin.clone() };
        for row in rows {
            strings_mut(&mut template).into_iter().zip(row).for_each(|(field, text)| *field = text);
            let mut application = json!({"apiVersion": object.content["apiVersion"], "kind": "Application"});
            merge(&mut application, &template[0]);
            let patch =
                repository::map(text(&template[1]).unwrap_or_default()).context("its templatePatch")?;
            expansion.add(1, footprint(&patch))?;
            merge(&mut application, &patch);
            self.emit(application, &origin);
        }
        Ok(())
    }

    /// The parameters of each Application.
    fn generate(
        &mut self,
        generator: &Value,
        origin: &Origin,
        expansion: &mut Expansion,
    ) -> anyhow::Result<Vec<Value>> {
        let (kind, options) =
            generator.as_object().and_then(|it| it.iter().next()).context("a generator is empty")?;
        ensure!(
            generator["selector"].is_null()
                && options["template"].is_null()
                && options["elementsYaml"].is_null(),
            "a generator's selector, template or elementsYaml cannot be evaluated from files: check \
             the running cluster"
        );
        match (kind.as_str(), items(&options["generators"]).as_slice()) {
            ("list", _) => Ok(items(&options["elements"]).cloned().collect()),
            ("clusters", _) => Ok(vec![own_cluster(options, expansion)?]),
            ("git", _) => self.generate_from_git(options, origin, expansion),
            ("matrix", [first, second]) => {
                let (first, second) =
                    (self.generate(first, origin, expansion)?, self.generate(second, origin, expansion)?);
                let count = first.len().saturating_mul(second.len());
                ensure!(count <= MAX_APPLICATIONS, "it generates more than {MAX_APPLICATIONS} Applications");
                expansion.add(second.len(), first.iter().map(footprint).sum())?;
                expansion.add(first.len(), second.iter().map(footprint).sum())?;
                let mut sets: Vec<Value> =
                    second.iter().flat_map(|set| vec![set.clone(); first.len()]).collect();
                sets.iter_mut().zip(first.iter().cycle()).for_each(|(set, other)| merge(set, other));
                Ok(sets)
            }
            _ => bail!("the generator {kind} cannot be evaluated from files: check the running cluster"),
        }
    }

    fn generate_from_git(
        &mut self,
        options: &Value,
        origin: &Origin,
        expansion: &mut Expansion,
    ) -> anyhow::Result<Vec<Value>> {
        let (root, mut sets) = (&origin.repository.root, Vec::new());
        ensure!(
            text(&options["repoURL"]).is_some_and(|url| origin.repository.may_be(url)),
            "its generator reads another repository"
        );
        let wants_files = options["directories"].is_null();
        let rules = &options[if wants_files { "files" } else { "directories" }];
        let fixed = |rule: &Value| {
            root.join(
                text(&rule["path"])
                    .unwrap_or_default()
                    .split('/')
                    .take_while(|it| !it.contains(['*', '?', '{']))
                    .collect::<Vec<_>>()
                    .join("/"),
            )
        };
        let prefixes: Vec<_> = items(rules).map(fixed).collect();
        let may_match =
            |folder: &Path| prefixes.iter().any(|it| it.starts_with(folder) || folder.starts_with(it));
        let matches = if wants_files { glob::matches } else { glob::matches_path };
        for path in walk(root, &may_match)?.into_iter().filter(|path| path.is_file() == wants_files) {
            let name = path.strip_prefix(root)?.to_string_lossy();
            let matching: Vec<&Value> =
                items(rules).filter(|it| text(&it["path"]).is_some_and(|it| matches(it, &name))).collect();
            if matching.is_empty() || matching.iter().any(|rule| rule["exclude"] == true) {
                continue;
            }
            let (mut set, mut folder, mut file) = (json!({}), &*name, "");
            if wants_files {
                set = repository::map(&repository::read(&origin.repository.resolve(root, &path)?)?)
                    .context(name.to_string())?;
                (folder, file) = name.rsplit_once('/').unwrap_or((".", &*name));
                self.used.extend(set["apiVersion"].is_null().then(|| path.clone()));
            }
            let (base, segments) =
                (folder.rsplit('/').next().unwrap_or(folder), folder.split('/').collect::<Vec<_>>());
            let own = json!({"path": {"path": folder, "segments": segments, "basename": base, "filename": file,
                "basenameNormalized": normalized(base), "filenameNormalized": normalized(file)}});
            merge(
                &mut set,
                &text(&options["pathParamPrefix"]).map_or(own.clone(), |prefix| json!({prefix: own})),
            );
            if let Some(values) = options.get("values") {
                merge(&mut set, &json!({"values": values}));
            }
            expansion.add(1, footprint(&set))?;
            sets.push(set);
        }
        Ok(sets)
    }

    fn go_templates(&self, texts: &[String], sets: &[Value]) -> anyhow::Result<Vec<Vec<String>>> {
        let chart = self.programs.folder()?;
        write(&chart.path().join("Chart.yaml"), "{apiVersion: v2, name: application-set, version: 1.0.0}")?;
        write(&chart.path().join("values.yaml"), json!({"texts": texts, "sets": sets}).to_string())?;
        write(&chart.path().join("templates/rows.yaml"), GO_TEMPLATES)?;
        let output =
            self.programs.run("helm", &["template".to_owned(), chart.path().display().to_string()])?;
        Ok(serde_json::from_value(repository::map(&output)?["rows"].take())?)
    }
}

/// The parameters of the cluster that Argo CD runs in. It is taken to match the generator's selector.
fn own_cluster(options: &Value, expansion: &mut Expansion) -> anyhow::Result<Value> {
    let mut set = json!({"name": OWN_NAME, "nameNormalized": OWN_NAME, "server": OWN_SERVER, "project": ""});
    let mut values = options.get("values").cloned().unwrap_or_else(|| json!({}));
    for text in strings_mut(&mut values) {
        *text = fill(&text.replace("{{ .", "{{ ").replace("{{.", "{{"), &set, expansion)?;
    }
    set["values"] = values;
    Ok(set)
}

/// Whether a template has an expression that reads a cluster's labels or annotations.
fn reads_metadata(template: &str) -> bool {
    let mut expressions = template.split("{{").skip(1).filter_map(|rest| Some(rest.split_once("}}")?.0));
    expressions.any(|expression| expression.contains("metadata."))
}

fn normalized(name: &str) -> String {
    name.to_lowercase().replace(|it: char| !it.is_ascii_alphanumeric() && it != '.', "-")
}

/// The older templates, with `{{path}}`, `{{path[1]}}` and `{{a.b}}`. An unknown name stays.
fn fill(template: &str, set: &Value, expansion: &mut Expansion) -> anyhow::Result<String> {
    let replaced = |part: &str| {
        let (name, rest) = part.split_once("}}")?;
        let pointer = name.trim().replace('[', ".segments.").replace(']', "").replace('.', "/");
        let value = set.get(name.trim()).or(set.pointer(&format!("/{pointer}")))?;
        Some(scalar(value.get("path").unwrap_or(value))? + rest)
    };
    let mut parts = template.split("{{");
    let mut text = parts.next().unwrap_or_default().to_owned();
    for part in parts {
        let filled = replaced(part).unwrap_or_else(|| ["{{", part].concat());
        expansion.add(1, filled.len().saturating_sub(part.len()))?;
        text += &filled;
    }
    Ok(text)
}
