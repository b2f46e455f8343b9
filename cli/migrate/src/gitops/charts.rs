//! Brings a chart into the temporary directory: by `helm pull`, or as a copy with its dependencies.

use std::path::{Path, PathBuf};

use anyhow::{Context, bail, ensure};
use serde_json::Value;

use super::programs::{Copies, Programs};
use super::repository::{self, Repository, walk};
use crate::json::{items, scalar, text};
use crate::variables::UNKNOWN;

/// How many charts of the repository one chart may include.
const MAX_LOCAL_CHARTS: usize = 200;

pub(super) enum Chart {
    /// A folder of the repository.
    Local(PathBuf),
    Remote {
        url: String,
        name: String,
        version: Option<String>,
        is_plain_http: bool,
    },
    /// Only its name is known.
    Missing {
        name: String,
        why: String,
    },
}

impl Chart {
    pub(super) fn remote(url: &str, name: &str, version: &Value) -> Self {
        let (url, name) = (url.trim_end_matches('/').to_owned(), name.to_owned());
        Self::Remote { url, name, version: scalar(version), is_plain_http: false }
    }

    /// Of a URL that ends in the chart's name.
    pub(super) fn artifact(url: &str, version: &Value) -> Self {
        let (registry, name) = url.trim_end_matches('/').rsplit_once('/').unwrap_or(("", url));
        Self::remote(registry, name, version)
    }

    /// The folder to render. `into` is an empty one, for a copy.
    pub(super) fn fetch(
        &self,
        programs: &mut Programs,
        repository: &Repository,
        into: &Path,
    ) -> anyhow::Result<PathBuf> {
        match self {
            Self::Local(folder) => {
                copy_with_dependencies(folder, programs, repository, into).map(|()| into.to_owned())
            }
            Self::Remote { url, name, version, is_plain_http } => {
                pull(programs, url, name, version.as_deref().unwrap_or_default(), *is_plain_http)
            }
            Self::Missing { why, .. } => bail!("{why}"),
        }
    }
}

/// A YAML file of a chart in the repository.
pub(super) fn read(folder: &Path, name: &str, repository: &Repository) -> anyhow::Result<Value> {
    repository::map(&repository::read(&repository.resolve(folder, name)?)?).context(name.to_owned())
}

fn pull(
    programs: &mut Programs,
    url: &str,
    name: &str,
    version: &str,
    is_plain_http: bool,
) -> anyhow::Result<PathBuf> {
    let is_known = |part: &&str| !part.contains(UNKNOWN) && !part.contains("${");
    ensure!(
        [url, name, version].iter().all(is_known),
        "the address of its chart contains a variable whose value is not known"
    );
    ensure!(!name.contains(".."), "{name} is not a valid chart name");
    let mut arguments = vec!["pull".to_owned(), "--untar".to_owned(), format!("--version={version}")];
    arguments.extend(is_plain_http.then(|| "--plain-http".to_owned()));
    let reference = match url.split_once("://") {
        Some(("oci", _)) => format!("{url}/{name}"),
        Some(("http" | "https", _)) => {
            arguments.push(format!("--repo={url}"));
            name.to_owned()
        }
        _ => bail!(
            "its repository {url:?} is not an http, https or oci URL, and the check does not run plugins"
        ),
    };
    programs.download(url, &format!("{name} {version}"), |programs, into| {
        arguments.extend([format!("--untardir={}", into.display()), "--".to_owned(), reference]);
        programs.run("helm", &arguments)?;
        walk(into, &|_| false)?
            .into_iter()
            .find(|it| it.join("Chart.yaml").is_file())
            .context("it is not a Helm chart")
    })
}

/// In place of `helm dependency build`, which needs `helm repo add`, and downloads a shared chart each time.
fn copy_with_dependencies(
    folder: &Path,
    programs: &mut Programs,
    repository: &Repository,
    into: &Path,
) -> anyhow::Result<()> {
    let mut pending = vec![(folder.to_owned(), into.to_owned())];
    let mut copies = Copies::default();
    for _ in 0..=MAX_LOCAL_CHARTS {
        let Some((folder, into)) = pending.pop() else { return Ok(()) };
        let (chart, lock) =
            (read(&folder, "Chart.yaml", repository)?, read(&folder, "Chart.lock", repository));
        copy(&folder, &into, &mut copies, &|file| repository.resolve(&folder, file))?;
        for (index, dependency) in items(&lock.unwrap_or(chart)["dependencies"]).enumerate() {
            let (Some(name), Some(url)) = (text(&dependency["name"]), text(&dependency["repository"])) else {
                continue;
            };
            let (version, charts) = (scalar(&dependency["version"]).unwrap_or_default(), into.join("charts"));
            if charts.join(name).exists() || charts.join(format!("{name}-{version}.tgz")).exists() {
                continue;
            }
            let target = charts.join(index.to_string());
            if let Some(path) = url.strip_prefix("file://") {
                pending.push((repository.resolve(&folder, path)?, target));
            } else {
                let pulled = pull(programs, url.trim_end_matches('/'), name, &version, false);
                copy(
                    &pulled.with_context(|| format!("its dependency {name}"))?,
                    &target,
                    &mut copies,
                    &|file| Ok(file.to_owned()),
                )?;
            }
        }
    }
    bail!("it includes itself, or more than {MAX_LOCAL_CHARTS} charts")
}

fn copy(
    folder: &Path,
    into: &Path,
    copies: &mut Copies,
    resolve: &dyn Fn(&Path) -> anyhow::Result<PathBuf>,
) -> anyhow::Result<()> {
    for file in walk(folder, &|_| true)?.into_iter().filter(|path| path.is_symlink() || !path.is_dir()) {
        let bytes = repository::read_bytes(&resolve(&file)?).with_context(|| file.display().to_string())?;
        copies.write(&into.join(file.strip_prefix(folder)?), &bytes)?;
    }
    Ok(())
}
