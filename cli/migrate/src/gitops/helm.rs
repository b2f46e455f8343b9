//! Renders a release with `helm template`, and says what the name and values of a chart tell without it.

use std::path::{Component, Path};

use anyhow::{Context, bail, ensure};
use serde_json::{Value, json};

use super::charts::{self, Chart};
use super::programs::write;
use super::renderer::{Origin, Renderer};
use super::repository::{self, Repository};
use crate::json::{items, merge, text};
use crate::report::{Cause, Verdict};
use crate::variables::Variables;
use crate::{longhorn, network};

/// Helm's limit. Flux shortens a longer name.
const MAX_NAME_CHARS: usize = 53;

pub(super) struct Release {
    name: String,
    namespace: Option<String>,
    pub(super) chart: Chart,
    /// Values, from the weakest: files inside a downloaded chart, a map, and flags like `--set=a=b`.
    pub(super) chart_files: Vec<String>,
    values: Value,
    pub(super) set_flags: Vec<String>,
    /// Kustomizations without resources, which change the output.
    pub(super) post_renderers: Vec<Value>,
    pub(super) has_definitions: bool,
    /// Whether some values could not be read.
    pub(super) is_partial: bool,
}

impl Release {
    pub(super) fn new(name: &str, namespace: Option<&str>, chart: Chart) -> Self {
        Self {
            name: name.chars().take(MAX_NAME_CHARS).collect::<String>().trim_end_matches('-').to_owned(),
            namespace: namespace.map(str::to_owned),
            chart,
            chart_files: Vec::new(),
            values: json!({}),
            set_flags: Vec::new(),
            post_renderers: Vec::new(),
            has_definitions: true,
            is_partial: false,
        }
    }

    /// A chart with its default values.
    pub(super) fn of_folder(folder: &Path) -> Self {
        Self::new("release", None, Chart::Local(folder.to_owned()))
    }

    pub(super) fn add_values(&mut self, values: &Value) {
        if values.is_object() {
            merge(&mut self.values, values);
        }
    }

    /// The names of the published charts that it installs, and whether each is Longhorn without its setting.
    fn published_charts(&self, given: Option<&Value>, repository: &Repository) -> Vec<(String, bool)> {
        let folder = match &self.chart {
            Chart::Local(folder) => folder,
            Chart::Remote { name, .. } | Chart::Missing { name, .. } => {
                let name = name.split('@').next().unwrap_or(name);
                return vec![(name.to_owned(), longhorn::lacks_root(name, &self.values))];
            }
        };
        let [chart, mut values] =
            ["Chart.yaml", "values.yaml"].map(|it| charts::read(folder, it, repository).unwrap_or_default());
        [&self.values].into_iter().chain(given).for_each(|over| merge(&mut values, over));
        let is_off = |path: &str| *path.split('.').fold(&values, |inner, key| &inner[key]) == json!(false);
        let enabled = items(&chart["dependencies"]).filter(|it| !text(&it["condition"]).is_some_and(is_off));
        let with_values = |dependency: &Value| {
            let name = text(&dependency["name"])?;
            Some((
                name.to_owned(),
                longhorn::lacks_root(name, &values[text(&dependency["alias"]).unwrap_or(name)]),
            ))
        };
        enabled.filter_map(with_values).collect()
    }
}

impl Renderer<'_> {
    /// Makes the values in a file the strongest ones of every release of a chart.
    pub(super) fn give_values(&mut self, chart: &Path, file: &Path) -> anyhow::Result<()> {
        ensure!(
            chart.join("Chart.yaml").is_file(),
            "{} is not a directory with a Chart.yaml",
            chart.display()
        );
        let text = repository::read(file).with_context(|| format!("failed to read {}", file.display()))?;
        if let Some(program) = repository::encryption(&text) {
            bail!("the file is encrypted with {program}: pass a decrypted copy");
        }
        let values = self.given_values.entry(chart.canonicalize()?).or_insert_with(|| json!({}));
        merge(values, &repository::map(&text)?);
        // A pipe has no path.
        self.used.extend(file.canonicalize().ok());
        Ok(())
    }

    fn given_values(&self, release: &Release) -> Option<&Value> {
        let Chart::Local(folder) = &release.chart else { return None };
        self.given_values.get(folder)
    }

    /// Adds a file of the repository to the values, or reports why it cannot.
    pub(super) fn add_values_file(
        &mut self,
        release: &mut Release,
        base: &Path,
        name: &str,
        origin: &Origin,
    ) {
        let added = origin.repository.resolve(base, name).and_then(|file| {
            self.used.insert(file.clone());
            let text = repository::read(&file)?;
            if self.report_encrypted(&text, &origin.repository.name(&file), origin) {
                release.is_partial = true;
            } else {
                release.add_values(&repository::map(&text)?);
            }
            Ok(())
        });
        if let Err(error) = added {
            release.is_partial = true;
            self.unchecked(
                origin,
                Cause::UnknownValue,
                name,
                &format!("these values were not read: {error:#}"),
            );
        }
    }

    /// Emits the objects of a release.
    pub(super) fn install(
        &mut self,
        release: &Release,
        subject: &str,
        origin: &Origin,
    ) -> anyhow::Result<()> {
        let mut origin =
            if let Chart::Local(folder) = &release.chart { origin.at(folder) } else { origin.clone() };
        origin.namespace.clone_from(&release.namespace);
        origin.is_partial |= release.is_partial;
        origin.is_lenient = true;
        let text = self.template(release, subject, &origin)?;
        self.emit_text(&text, &Variables::default(), &origin)
    }

    /// The manifests of a release. One that has to be left out has none.
    pub(super) fn template(
        &mut self,
        release: &Release,
        subject: &str,
        origin: &Origin,
    ) -> anyhow::Result<String> {
        self.ensure_going()?;
        if let Chart::Local(folder) = &release.chart {
            self.used.insert(folder.join("Chart.yaml"));
            if charts::read(folder, "Chart.yaml", &origin.repository)?["type"] == "library" {
                return Ok(String::new());
            }
        }
        let charts = release.published_charts(self.given_values(release), &origin.repository);
        if let Some(judgement) = charts.iter().find_map(|(name, _)| network::of_chart(name)) {
            self.advise(origin, subject, judgement);
            if charts.len() == 1 && !matches!(release.chart, Chart::Local(_)) {
                return Ok(String::new());
            }
        }
        let rendered = self.run_template(release, &origin.repository);
        if let Ok(text) = &rendered {
            self.report_encrypted(text, subject, origin);
        } else if charts.iter().any(|(_, lacks_root)| *lacks_root)
            && !release.set_flags.iter().any(|flag| flag.contains("kubeletRootDir="))
        {
            let edit = (Verdict::Edit, longhorn::ADVICE.to_owned());
            self.advise(origin, subject, if origin.is_partial { longhorn::unless_set() } else { edit });
        }
        rendered
    }

    fn run_template(&mut self, release: &Release, repository: &Repository) -> anyhow::Result<String> {
        let directory = self.programs.folder()?;
        let chart = release.chart.fetch(&mut self.programs, repository, &directory.path().join("chart"))?;
        // A schema may refer to other hosts, and refuse what stands for an unknown value.
        let mut arguments =
            ["template", "--skip-tests", "--skip-schema-validation"].map(str::to_owned).to_vec();
        arguments.push(format!("--include-crds={}", release.has_definitions));
        arguments.push(format!("--namespace={}", release.namespace.as_deref().unwrap_or("default")));
        arguments.push(format!("--kube-version={}", self.discovery.version));
        let versions = self.discovery.api_versions.union(&self.sources.api_versions);
        arguments.extend(versions.map(|version| format!("--api-versions={version}")));
        let mut values = json!({});
        for name in &release.chart_files {
            let is_inside =
                Path::new(name).components().all(|it| matches!(it, Component::Normal(_) | Component::CurDir));
            ensure!(is_inside && chart.join(name).is_file(), "the chart has no file {name}");
            merge(&mut values, &repository::map(&repository::read(&chart.join(name))?)?);
        }
        [&release.values]
            .into_iter()
            .chain(self.given_values(release))
            .for_each(|over| merge(&mut values, over));
        let file = directory.path().join("values.yaml");
        write(&file, values.to_string())?;
        arguments.push(format!("--values={}", file.display()));
        arguments.extend(release.set_flags.iter().cloned());
        arguments.extend(["--".to_owned(), release.name.clone(), chart.display().to_string()]);
        let mut text = self.programs.run("helm", &arguments)?;
        for mut kustomization in release.post_renderers.iter().cloned() {
            write(&directory.path().join("objects.yaml"), &text)?;
            merge(&mut kustomization, &json!({"resources": ["objects.yaml"]}));
            text = self.programs.kustomize(directory.path(), &kustomization)?;
        }
        Ok(text)
    }
}
