//! Turns files into the objects that Flux, Argo CD or kubectl would send to a server.
//!
//! ```text
//! folder ─► order ─► file, kustomize, helm ─► objects ─► items
//!                             ▲                  │
//!                             └── flux, argo ◄───┘ deployers
//! ```
//!
//! A deployer is an object that makes a controller apply others, such as a HelmRelease. Kustomize and Helm see only
//! copies in a temporary directory, and no plugin is run. All of it blocks.
//!
//! To judge its accuracy, the check was run without a network on ten public home-lab repositories that were chosen
//! beforehand. It asked for 127 edits, of which 4 were false positives (model-labelled). Those came from an old chart
//! that stood in for the published one. Edits that the check missed were not counted.

mod application_set;
mod argo;
mod charts;
mod deployer;
mod flux;
mod glob;
mod helm;
mod helmfile;
mod kustomization;
mod kustomize;
mod order;
mod programs;
mod renderer;
mod repository;
mod sources;

use std::collections::BTreeSet;
use std::io::IsTerminal;
use std::mem::take;
use std::path::{Path, PathBuf};
use std::rc::Rc;

use anyhow::{Context, anyhow, bail, ensure};
use litek8s_manifests::{Object, shorten};

use crate::item::Item;
use crate::report::{Cause, Report};
use crate::server::Discovery;
use crate::variables::Variables;
use deployer::Deployer;
use helm::Release;
use order::{Graph, Role};
pub(crate) use programs::Programs;
use renderer::{MAX_NAME_BYTES, Origin, Renderer};
use repository::Repository;

/// Limits for deployers that make deployers.
const MAX_DEPTH: usize = 16;
const MAX_DEPLOYERS: usize = 20_000;

/// The objects of files and folders. A folder may have other YAML too; a single file has to be a manifest.
///
/// `values` are the folders of charts, each with a file of values.
pub(crate) fn render(
    paths: &[PathBuf],
    values: &[(PathBuf, PathBuf)],
    programs: Programs,
    discovery: Discovery,
    report: &mut Report,
) -> anyhow::Result<Vec<Item>> {
    let mut renderer = Renderer::new(programs, discovery, report);
    for (chart, file) in values {
        renderer
            .give_values(chart, file)
            .with_context(|| format!("--values {}={}", chart.display(), file.display()))?;
    }
    for path in paths {
        let is_stdin = path == Path::new("-");
        ensure!(!(is_stdin && std::io::stdin().is_terminal()), "-f - reads manifests from a pipe");
        let path = if is_stdin { Path::new("/dev/stdin") } else { path.as_path() };
        let name = path.display().to_string();
        let origin = Origin::new(Rc::new(Repository::around(path).context(name.clone())?));
        let read =
            if path.is_dir() { renderer.folder(path, &origin) } else { renderer.single(path, &origin) };
        read.context(name.clone())?;
        renderer.report.sources.push(name);
    }
    // Any path may have the source or the values of a HelmRelease.
    while !renderer.releases.is_empty() {
        for (object, origin) in take(&mut renderer.releases) {
            renderer.deploy(object, &origin)?;
        }
        renderer.deploy_pending()?;
    }
    renderer.ensure_going()?;
    if let Some(chart) =
        renderer.given_values.keys().find(|it| !renderer.used.contains(&it.join("Chart.yaml")))
    {
        bail!("--values: the chart {} is not among the files to check: add it with -f", chart.display());
    }
    Ok(renderer.items)
}

impl Renderer<'_> {
    fn single(&mut self, file: &Path, origin: &Origin) -> anyhow::Result<()> {
        if helmfile::has_name(file) {
            return self.helmfile(&file.canonicalize()?, origin);
        }
        let text = repository::read(file)?;
        if self.report_encrypted(&text, &file.display().to_string(), origin)
            && !repository::is_manifest(&text)
        {
            return Ok(());
        }
        let objects = Object::parse_all(&text)?;
        ensure!(!objects.is_empty(), "it contains no Kubernetes objects");
        objects.into_iter().for_each(|object| self.emit(object.content, origin));
        self.deploy_pending()
    }

    /// Renders each file that nothing before it has used.
    fn folder(&mut self, folder: &Path, origin: &Origin) -> anyhow::Result<()> {
        let graph = Graph::scan(folder, &origin.repository, &mut self.sources)?;
        let (files, mut unlisted) = (graph.order(), BTreeSet::new());
        ensure!(!files.is_empty(), "it contains no YAML or JSON files");
        for (file, role) in files {
            self.ensure_going()?;
            if self.used.contains(file) {
                continue;
            }
            let (parent, subject) = (file.parent().unwrap_or(file), origin.repository.name(file));
            self.trees += 1;
            let application = Some(origin.repository.application(parent));
            let origin = Origin { application, tree: self.trees, ..origin.clone() };
            let rendered = match if unlisted.contains(file) { Role::Unlisted } else { role } {
                Role::Unlisted => {
                    unlisted.extend(graph.references(file));
                    if !self.report_encrypted(&repository::read(file).unwrap_or_default(), &subject, &origin)
                    {
                        let advice = "no kustomization in use lists it: if you apply it, pass it with -f";
                        self.unchecked(&origin, Cause::Unlisted, &subject, advice);
                    }
                    Ok(())
                }
                Role::Kustomization => {
                    self.kustomize(parent, &serde_json::json!({}), &Variables::default(), &origin)
                }
                Role::Helmfile => self.helmfile(file, &origin),
                Role::Chart => {
                    self.install(&Release::of_folder(parent), &subject, &origin).map_err(with_hint)
                }
                Role::Manifest => {
                    self.emit_file(file, &origin);
                    Ok(())
                }
            };
            if let Err(error) = rendered {
                self.unrendered(&origin, &subject, &error);
            }
            self.deploy_pending()?;
        }
        Ok(())
    }

    /// A deployer waits while another one may still bring its variables or values.
    fn deploy_pending(&mut self) -> anyhow::Result<()> {
        while !self.pending.is_empty() {
            let (mut ready, mut waiting): (Vec<_>, Vec<_>) = take(&mut self.pending)
                .into_iter()
                .partition(|(object, origin)| self.has_inputs(object, origin));
            if ready.is_empty() {
                ready = take(&mut waiting);
            }
            self.pending = waiting;
            for (object, origin) in ready {
                self.deploy(object, &origin)?;
            }
        }
        Ok(())
    }

    /// The deployer itself is judged only if all that it names was read.
    fn deploy(&mut self, object: Object, parent: &Origin) -> anyhow::Result<()> {
        self.deployed += 1;
        ensure!(
            self.deployed <= MAX_DEPLOYERS,
            "there are more than {MAX_DEPLOYERS} applications: check a subdirectory"
        );
        let parent = Origin { application: Some(shorten(&object.name, MAX_NAME_BYTES)), ..parent.clone() };
        let origin = Origin { depth: parent.depth + 1, namespace: None, is_lenient: false, ..parent.clone() };
        let (subject, gaps) = (parent.subject(&object), self.gaps);
        let rendered = match Deployer::of(&object.content) {
            _ if origin.depth > MAX_DEPTH => {
                Err(anyhow!("applications are nested more than {MAX_DEPTH} deep"))
            }
            Some(Deployer::Kustomization) => self.flux_kustomization(&object, &origin),
            Some(Deployer::HelmRelease) => self.helm_release(&object, &origin),
            Some(Deployer::Application) => self.application(&object, &origin),
            Some(Deployer::ApplicationSet) => self.application_set(&object, &origin),
            Some(Deployer::Other) | None => {
                Err(anyhow!("this kind cannot be checked from files: check the running cluster"))
            }
        };
        match rendered {
            Ok(()) if gaps == self.gaps => {
                let mut item = parent.item(&object);
                item.is_deployer = true;
                self.add_item(item);
            }
            Ok(()) => {}
            Err(error) => self.unrendered(&origin, &subject, &error),
        }
        self.ensure_going()
    }
}

/// For a chart that nothing installs, and that Helm has therefore rendered with its defaults.
fn with_hint(error: anyhow::Error) -> anyhow::Error {
    match error.to_string().starts_with("helm: ") {
        true => anyhow!("{error:#}; if the chart needs values, pass --values CHART=FILE"),
        false => error,
    }
}
