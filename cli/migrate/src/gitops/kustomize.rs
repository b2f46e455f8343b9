//! Builds a copy of a kustomization, in which charts and remote bases have become files, and plugins are left out. So
//! one part that cannot be had does not hide the others, and Kustomize never opens the repository.

use std::path::{Path, PathBuf};

use anyhow::{Context, ensure};
use litek8s_manifests::{Object, shorten};
use serde_json::{Value, json};
use tempfile::TempDir;

use super::charts::Chart;
use super::helm::Release;
use super::kustomization::{self, PLUGINS, RESOURCES, is_inline, is_remote};
use super::programs::{Copies, write};
use super::renderer::{MAX_NAME_BYTES, Origin, Renderer};
use super::repository;
use crate::json::{items, scalar, text};
use crate::report::Cause;
use crate::variables::Variables;

const MAX_DEPTH: usize = 32;
const MAX_FOLDERS: usize = 20_000;

/// The copies of one build. Each kustomization has a numbered folder with all its files.
struct Build<'a, 'b> {
    renderer: &'a mut Renderer<'b>,
    origin: Origin,
    directory: TempDir,
    folders: usize,
    copies: Copies,
    /// The kustomizations that are being copied, the outermost first, each with its namespace.
    ancestors: Vec<(PathBuf, Option<String>)>,
    /// The copied manifests, for when the build fails.
    manifests: Vec<(PathBuf, Origin)>,
}

impl Renderer<'_> {
    /// Emits the objects of a folder. If the build fails, it emits the manifests as they are, as partial ones.
    pub(super) fn kustomize(
        &mut self,
        folder: &Path,
        edits: &Value,
        variables: &Variables,
        origin: &Origin,
    ) -> anyhow::Result<()> {
        let (directory, origin) = (self.programs.folder()?, origin.at(folder));
        let mut build = Build {
            renderer: self,
            origin,
            directory,
            folders: 0,
            copies: Copies::default(),
            ancestors: Vec::new(),
            manifests: Vec::new(),
        };
        let (copy, content) = build.copy_folder(folder, edits)?;
        let Build { renderer, origin, manifests, .. } = &mut build;
        match renderer.programs.kustomize(&copy, &content) {
            Ok(text) => renderer.emit_text(&text, variables, origin),
            Err(error) => {
                for (file, origin) in manifests.iter() {
                    // The error of the build stands for those of its files.
                    let _ = renderer.emit_text(&std::fs::read_to_string(file)?, variables, origin);
                }
                Err(error)
            }
        }
    }
}

impl Build<'_, '_> {
    /// Fails once a limit is reached, which ends the whole build and not only one of its entries.
    fn ensure_going(&self) -> anyhow::Result<()> {
        ensure!(self.folders <= MAX_FOLDERS, "one build has more than {MAX_FOLDERS} kustomizations");
        self.copies.ensure_room()?;
        self.renderer.ensure_going()
    }

    /// Returns the folder of the copy, and the kustomization that belongs into it.
    fn copy_folder(&mut self, folder: &Path, edits: &Value) -> anyhow::Result<(PathBuf, Value)> {
        ensure!(self.ancestors.iter().all(|(outer, _)| outer != folder), "it includes itself");
        ensure!(self.ancestors.len() < MAX_DEPTH, "kustomizations are nested more than {MAX_DEPTH} deep");
        self.folders += 1;
        self.ensure_going()?;
        let copy = self.directory.path().join(self.folders.to_string());
        let file = kustomization::file_in(folder);
        self.renderer.used.extend(file.clone());
        let mut content = kustomization::read(folder, &self.origin.repository)?;
        kustomization::edit(&mut content, edits);
        self.ancestors.push((folder.to_owned(), text(&content["namespace"]).map(str::to_owned)));
        let name = self.origin.repository.name(file.as_deref().unwrap_or(folder));
        for field in RESOURCES.into_iter().chain(PLUGINS) {
            let mut copied = Vec::new();
            for entry in items(&content[field]).filter_map(scalar) {
                let result = if PLUGINS.contains(&field) {
                    self.copy_plugins(folder, &entry, &copy)
                } else {
                    self.copy_resource(folder, &entry, &copy, file.is_none())
                };
                self.ensure_going()?;
                copied.extend(result.unwrap_or_else(|error| {
                    self.origin.is_partial |= matches!(field, "components" | "transformers");
                    let subject =
                        format!("{} in {name}", if is_inline(&entry) { field } else { entry.as_str() });
                    self.renderer.unrendered(&self.origin, &subject, &error);
                    None
                }));
            }
            content[field] = copied.into();
        }
        let (home, mut charts) = (folder.join(kustomization::chart_home(&content)), Vec::new());
        for chart in items(&content["helmCharts"]) {
            let subject = format!("chart {} in {name}", text(&chart["name"]).unwrap_or_default());
            match self
                .inflate(folder, &home, chart, &subject)
                .and_then(|it| self.add_manifest(&it, folder, &copy))
            {
                Ok(file) => charts.push(file),
                Err(error) => self.renderer.unrendered(&self.origin, &subject, &error),
            }
            self.ensure_going()?;
        }
        content["helmCharts"] = Value::Null;
        kustomization::edit(&mut content, &json!({"resources": charts}));
        self.copy_inputs(folder, &mut content, &copy);
        self.ancestors.pop();
        self.ensure_going()?;
        Ok((copy, content))
    }

    /// The entry that takes its place, if any.
    fn copy_resource(
        &mut self,
        folder: &Path,
        entry: &str,
        copy: &Path,
        is_generated: bool,
    ) -> anyhow::Result<Option<String>> {
        if is_remote(entry) {
            let file = self.renderer.programs.download(entry, "", |programs, into| {
                let file = into.join("objects.yaml");
                write(&file, programs.kustomize(into, &json!({"resources": [entry]}))?).map(|()| file)
            })?;
            let text = std::fs::read_to_string(file)?;
            self.renderer.report_encrypted(&text, entry, &self.origin);
            return self.add_manifest(&text, folder, copy).map(Some);
        }
        let path = self.origin.repository.resolve(folder, entry)?;
        if path.is_dir() {
            let (inner, content) = self.copy_folder(&path, &Value::Null)?;
            self.copies.write(&inner.join("kustomization.yaml"), content.to_string().as_bytes())?;
            return Ok(inner.file_name().map(|number| format!("../{}", number.display())));
        }
        self.renderer.used.insert(path.clone());
        let (text, name) = (repository::read(&path)?, self.origin.repository.name(&path));
        let is_encrypted = self.renderer.report_encrypted(&text, &name, &self.origin);
        if !(is_encrypted || is_generated) || repository::is_manifest(&text) {
            return self.add_manifest(&text, &path, copy).map(Some);
        }
        if !is_encrypted {
            self.renderer.unchecked(
                &self.origin,
                Cause::NoManifest,
                &name,
                "it has a document that is not a Kubernetes object",
            );
        }
        Ok(None)
    }

    fn add_manifest(&mut self, text: &str, source: &Path, copy: &Path) -> anyhow::Result<String> {
        let name = format!("{}/{}", self.manifests.len(), source.file_name().unwrap_or_default().display());
        self.copies.write(&copy.join(&name), text.as_bytes())?;
        let namespace = self.namespace().map(|name| shorten(&name, MAX_NAME_BYTES));
        let origin = Origin { is_partial: true, namespace, ..self.origin.at(source) };
        self.manifests.push((copy.join(&name), origin));
        Ok(name)
    }

    fn namespace(&self) -> Option<String> {
        self.ancestors
            .iter()
            .find_map(|(_, namespace)| namespace.clone())
            .or_else(|| self.origin.namespace.clone())
    }

    /// A file that cannot be copied gets a name that does not exist, so that the build fails.
    fn copy_inputs(&mut self, folder: &Path, content: &mut Value, copy: &Path) {
        kustomization::replace_inputs(content, &mut |entry| {
            if self.ensure_going().is_err() {
                return String::new();
            }
            self.copy_input(folder, entry, copy).unwrap_or_else(|error| {
                let subject = format!("{entry} in {}", self.origin.repository.name(folder));
                self.renderer.unrendered(&self.origin, &subject, &error);
                "unread-file".to_owned()
            })
        });
    }

    fn copy_input(&mut self, folder: &Path, entry: &str, copy: &Path) -> anyhow::Result<String> {
        ensure!(!is_remote(entry), "only resources and charts are downloaded");
        let repository = &self.origin.repository;
        let path = repository.resolve(folder, entry)?;
        let (bytes, name) =
            (repository::read_bytes(&path)?, Path::new("files").join(path.strip_prefix(&repository.root)?));
        self.renderer.report_encrypted(
            &String::from_utf8_lossy(&bytes),
            &repository.name(&path),
            &self.origin,
        );
        self.renderer.used.insert(path);
        self.copies.write(&copy.join(&name), &bytes)?;
        Ok(name.display().to_string())
    }

    /// The configurations of built-in plugins, as an inline entry.
    fn copy_plugins(&mut self, folder: &Path, entry: &str, copy: &Path) -> anyhow::Result<Option<String>> {
        let mut text = entry.to_owned();
        if !is_inline(entry) {
            let path = self.origin.repository.resolve(folder, entry)?;
            text = repository::read(&path)?;
            self.renderer.used.insert(path);
        }
        let mut documents = String::new();
        for mut plugin in Object::contents(&text)? {
            ensure!(
                plugin["apiVersion"] == "builtin",
                "the plugin {} is a program, and the check does not run plugins",
                plugin["kind"]
            );
            self.copy_inputs(folder, &mut plugin, copy);
            documents += &format!("---\n{plugin}\n");
        }
        self.copies.add(documents.len())?;
        Ok(Some(documents))
    }

    /// Renders an entry of `helmCharts`. Kustomize would download it into the repository.
    fn inflate(
        &mut self,
        folder: &Path,
        home: &Path,
        entry: &Value,
        subject: &str,
    ) -> anyhow::Result<String> {
        let name = text(&entry["name"]).context("it has no name")?;
        let chart = match (self.origin.repository.resolve(home, name), text(&entry["repo"])) {
            (Err(_), Some(url)) => Chart::remote(url, name, &entry["version"]),
            (local, _) => Chart::Local(local?),
        };
        let namespace = text(&entry["namespace"]).map(str::to_owned).or_else(|| self.namespace());
        let mut release =
            Release::new(text(&entry["releaseName"]).unwrap_or(name), namespace.as_deref(), chart);
        release.has_definitions = entry["includeCRDs"] == true;
        if entry["valuesMerge"] == "merge" {
            release.add_values(&entry["valuesInline"]);
        }
        if let Some(file) = text(&entry["valuesFile"]).filter(|_| entry["valuesMerge"] != "replace") {
            self.renderer.add_values_file(&mut release, folder, file, &self.origin);
        }
        if entry["valuesMerge"] != "merge" {
            release.add_values(&entry["valuesInline"]);
        }
        for file in items(&entry["additionalValuesFiles"]).filter_map(text) {
            self.renderer.add_values_file(&mut release, folder, file, &self.origin);
        }
        self.origin.is_partial |= release.is_partial;
        self.origin.is_lenient = true;
        self.renderer.template(&release, subject, &self.origin)
    }
}
