//! Renders the releases of a helmfile. It evaluates no template, because one can run programs, and runs no hook.

use std::path::Path;

use anyhow::{Context, bail, ensure};
use litek8s_manifests::{Object, shorten};
use serde_json::{Value, json};

use super::charts::Chart;
use super::helm::Release;
use super::renderer::{MAX_NAME_BYTES, Origin, Renderer};
use super::repository;
use crate::json::{items, scalar, text};
use crate::report::Cause;

const ADVICE: &str = "run `helmfile template | litek8s migrate check -f -`";
/// The fields of a release that are followed, or that do not change its objects.
const RELEASE_FIELDS: &str = "name namespace chart version values set installed labels needs createNamespace wait \
    waitForJobs timeout atomic cleanupOnFail force historyMax kubeContext verify disableValidation \
    disableValidationOnInstall disableOpenAPIValidation missingFileHandler";

pub(super) fn has_name(file: &Path) -> bool {
    let name = file.file_name().unwrap_or_default().to_string_lossy();
    let is_yaml = [".yaml", ".yml", ".gotmpl"].iter().any(|extension| name.ends_with(extension));
    is_yaml
        && (name.starts_with("helmfile.")
            || file.parent().is_some_and(|parent| parent.ends_with("helmfile.d")))
}

/// Whether a document is a helmfile, whatever its name.
pub(super) fn has_releases(document: &Value) -> bool {
    document["kind"].is_null() && items(&document["releases"]).any(|release| release["chart"].is_string())
}

impl Renderer<'_> {
    pub(super) fn helmfile(&mut self, file: &Path, origin: &Origin) -> anyhow::Result<()> {
        let content = repository::read(file)?;
        let has_template =
            content.lines().any(|line| !line.trim_start().starts_with('#') && line.contains("{{"));
        ensure!(!has_template, "the check does not evaluate a helmfile's templates: {ADVICE}");
        let (documents, folder) = (Object::contents(&content)?, file.parent().unwrap_or(file));
        let entries =
            |field: &'static str| documents.iter().flat_map(move |document| items(&document[field]));
        let repositories = Vec::from_iter(entries("repositories"));
        for entry in entries("releases").filter(|entry| entry["installed"] != false) {
            self.ensure_going()?;
            let name = scalar(&entry["name"]).context("a release has no name")?;
            let subject = format!("the release {name} in {}", origin.repository.name(file));
            let origin = Origin { application: Some(shorten(&name, MAX_NAME_BYTES)), ..origin.at(file) };
            let installed = chart(entry, &repositories, folder, &origin).and_then(|chart| {
                let mut release = Release::new(&name, text(&entry["namespace"]), chart);
                self.configure(&mut release, entry, folder, &subject, &origin);
                self.install(&release, &subject, &origin)
            });
            if let Err(error) = installed {
                self.unrendered(&origin, &subject, &error);
            }
        }
        // The helmfiles of this repository have their own turn.
        let mut included =
            entries("helmfiles").chain(entries("bases")).filter_map(|one| text(one).or(text(&one["path"])));
        ensure!(!included.any(|path| path.contains("::")), "it includes a remote helmfile: {ADVICE}");
        ensure!(
            entries("hooks").next().is_none(),
            "the check does not run hooks, which may apply other objects"
        );
        Ok(())
    }

    fn configure(
        &mut self,
        release: &mut Release,
        entry: &Value,
        folder: &Path,
        subject: &str,
        origin: &Origin,
    ) {
        let fields = entry.as_object().into_iter().flat_map(|fields| fields.keys().map(String::as_str));
        let mut skipped =
            Vec::from_iter(fields.filter(|field| !RELEASE_FIELDS.split(' ').any(|known| known == *field)));
        for values in items(&entry["values"]) {
            match text(values) {
                Some(file) if file.ends_with(".gotmpl") => skipped.push(file),
                Some(file) => self.add_values_file(release, folder, file, origin),
                None => release.add_values(values),
            }
        }
        for setting in items(&entry["set"]) {
            match scalar(&setting["name"]).zip(scalar(&setting["value"])) {
                Some((name, value)) => {
                    release.set_flags.push(format!("--set={name}={}", value.replace(',', "\\,")))
                }
                None => skipped.push("set"),
            }
        }
        if !skipped.is_empty() {
            release.is_partial = true;
            let advice = format!("it was rendered without {}: {ADVICE}", skipped.join(", "));
            self.unchecked(origin, Cause::UnknownValue, subject, &advice);
        }
    }
}

fn chart(release: &Value, repositories: &[&Value], folder: &Path, origin: &Origin) -> anyhow::Result<Chart> {
    let (reference, version) = (text(&release["chart"]).context("it names no chart")?, &release["version"]);
    if reference.starts_with("oci://") {
        let (url, tag) = reference.rsplit_once(':').filter(|(_, tag)| !tag.contains('/')).unzip();
        return Ok(Chart::artifact(
            url.unwrap_or(reference),
            &tag.map_or_else(|| version.clone(), |tag| json!(tag)),
        ));
    }
    let (alias, name) = reference.split_once('/').unwrap_or(("", reference));
    if let Some(known) = repositories.iter().find(|known| known["name"] == alias) {
        let url = text(&known["url"]).with_context(|| format!("the repository {alias} has no url"))?;
        let scheme = if known["oci"] == true && !url.contains("://") { "oci://" } else { "" };
        return Ok(Chart::remote(&format!("{scheme}{url}"), name, version));
    }
    match origin.repository.resolve(folder, reference) {
        Ok(local) if local.join("Chart.yaml").is_file() => Ok(Chart::Local(local)),
        Ok(_) => bail!("{reference} is not a Helm chart"),
        Err(error) if reference.starts_with(['.', '/']) => Err(error),
        Err(_) => {
            let why = format!("this helmfile does not list the repository of {reference}: {ADVICE}");
            Ok(Chart::Missing { name: name.to_owned(), why })
        }
    }
}
