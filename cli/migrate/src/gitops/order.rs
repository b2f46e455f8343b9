//! Orders the files of a folder so that each comes after those that refer to it. Thus a base is rendered through its
//! overlay, and an application with the patches and variables of its parent. It runs no program.

use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};

use litek8s_manifests::Object;
use serde_json::Value;

use super::deployer::{Deployer, application_sources};
use super::repository::{self, Repository};
use super::sources::{ANY_TREE, Sources};
use super::{helmfile, kustomization};
use crate::json::text;

/// What a file is, if nothing else uses it.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Role {
    Helmfile,
    Kustomization,
    Chart,
    Manifest,
    /// A component, or a file below a kustomization. It may be a patch, or be switched off.
    Unlisted,
}

struct Node {
    role: Role,
    references: Vec<PathBuf>,
    /// The folders that its objects tell Flux or Argo CD to apply. Their files are added to `references` only once.
    folders: BTreeSet<PathBuf>,
    /// 1 if it has a deployer of folders, and 2 if it makes such deployers from a template.
    levels: usize,
}

pub(super) struct Graph {
    nodes: BTreeMap<PathBuf, Node>,
}

impl Graph {
    /// Also gives each object to `sources`, for references to what is applied by hand.
    pub(super) fn scan(
        folder: &Path,
        repository: &Repository,
        sources: &mut Sources,
    ) -> anyhow::Result<Self> {
        let listed = litek8s_manifests::files(folder)?;
        let mut files: BTreeSet<PathBuf> =
            listed.iter().filter_map(|file| file.canonicalize().ok()).collect();
        let folders: BTreeSet<&Path> = files.iter().filter_map(|file| file.parent()).collect();
        let kustomizations: BTreeMap<PathBuf, PathBuf> =
            folders.into_iter().filter_map(|it| Some((it.to_owned(), kustomization::file_in(it)?))).collect();
        files.extend(kustomizations.values().cloned());
        // One that is a template has no extension of YAML.
        let all = repository::walk(&folder.canonicalize()?, &|_| true)?;
        files.extend(
            all.into_iter().filter(|file| helmfile::has_name(file) && !file.is_symlink() && file.is_file()),
        );
        let (mut nodes, mut generating) = (BTreeMap::new(), BTreeSet::new());
        for file in &files {
            let (parent, text) = (file.parent().unwrap_or(file), repository::read(file).unwrap_or_default());
            let is_below = parent.ancestors().any(|it| kustomizations.contains_key(it));
            let role = if is_below { Role::Unlisted } else { Role::Manifest };
            let mut node = Node { role, references: Vec::new(), folders: BTreeSet::new(), levels: 0 };
            if let Some(chart) = chart_of(file, &files) {
                generating.extend(text.contains("kind: Application").then_some(chart));
                continue;
            } else if file.ends_with("Chart.yaml") {
                node.role = Role::Chart;
            } else if kustomizations.get(parent) == Some(file) {
                let content = repository::map(&text).unwrap_or_default();
                node.role = if content["kind"] == "Component" { Role::Unlisted } else { Role::Kustomization };
                node.references = referenced_files(content, parent, repository);
            } else {
                let objects = Object::contents(&text).unwrap_or_default();
                if helmfile::has_name(file) || objects.iter().any(helmfile::has_releases) {
                    (node.role, node.levels) = (Role::Helmfile, 1);
                }
                for object in objects {
                    sources.insert(ANY_TREE, &object);
                    node.add_deployer(&object, repository);
                }
            }
            nodes.insert(file.clone(), node);
        }
        nodes.iter_mut().filter(|(file, _)| generating.contains(*file)).for_each(|(_, node)| node.levels = 2);
        Ok(Self { nodes })
    }

    pub(super) fn references<'a>(&'a self, file: &Path) -> Vec<&'a Path> {
        self.nodes.get(file).into_iter().flat_map(|node| &node.references).map(PathBuf::as_path).collect()
    }

    /// Those with the most levels of deployers below them come first, since templates hide their references.
    pub(super) fn order(&self) -> Vec<(&Path, Role)> {
        let mut starts: Vec<(&PathBuf, &Node)> = self.nodes.iter().collect();
        // A cycle is entered at a kustomization.
        starts.sort_by_key(|(_, node)| std::cmp::Reverse(node.role));
        let mut stack: Vec<(&Path, bool)> =
            starts.into_iter().map(|(file, _)| (file.as_path(), false)).collect();
        let (mut levels, mut order) = (BTreeMap::<&Path, usize>::new(), Vec::new());
        let mut entered = BTreeSet::new();
        while let Some((file, is_finished)) = stack.pop() {
            let Some(node) = self.nodes.get(file) else { continue };
            if is_finished {
                let below = self.references(file).into_iter().filter_map(|it| levels.get(it).copied()).max();
                let total = node.levels + below.unwrap_or(0);
                levels.insert(file, total);
                // The deployer of all others is applied by hand.
                let is_root = node.role == Role::Unlisted && node.levels > 0 && total > 1;
                order.push((file, if is_root { Role::Manifest } else { node.role }));
            } else if entered.insert(file) {
                stack.push((file, true));
                stack.extend(self.references(file).into_iter().map(|it| (it, false)));
            }
        }
        order.reverse();
        // A plain file may be the input of anything else.
        let is_leaf = |file: &Path, role: Role| role >= Role::Manifest && self.references(file).is_empty();
        order.sort_by_cached_key(|&(file, role)| {
            (std::cmp::Reverse(levels.get(file).copied()), is_leaf(file, role))
        });
        order
    }
}

impl Node {
    fn add_deployer(&mut self, object: &Value, repository: &Repository) {
        let spec = &object["spec"];
        let (levels, paths) = match Deployer::of(object) {
            Some(Deployer::Kustomization) => (1, vec![&spec["path"]]),
            Some(Deployer::Application) => {
                (1, application_sources(spec).into_iter().map(|it| &it["path"]).collect())
            }
            Some(Deployer::ApplicationSet) => (2, Vec::new()),
            Some(Deployer::HelmRelease) if spec["chart"]["spec"]["sourceRef"]["kind"] == "GitRepository" => {
                (0, vec![&spec["chart"]["spec"]["chart"]])
            }
            _ => return,
        };
        self.levels = self.levels.max(levels);
        for folder in paths.into_iter().filter_map(|path| repository.locate(None, text(path)?).ok()) {
            if !self.folders.insert(folder.clone()) {
                continue;
            }
            self.references.extend(main_file(&folder).map_or_else(
                || {
                    referenced_files(
                        kustomization::read(&folder, repository).unwrap_or_default(),
                        &folder,
                        repository,
                    )
                },
                |file| vec![file],
            ));
        }
    }
}

/// The `Chart.yaml` of the chart that a file is a part of.
fn chart_of(file: &Path, files: &BTreeSet<PathBuf>) -> Option<PathBuf> {
    let is_part = |path: &&Path| {
        let name = path.file_name().unwrap_or_default().to_string_lossy();
        ["templates", "charts", "crds", "files", "ci", "tests", "values.yaml", "values.schema.json"]
            .contains(&&*name)
    };
    file.ancestors()
        .filter(is_part)
        .map(|part| part.with_file_name("Chart.yaml"))
        .find(|it| files.contains(it))
}

fn main_file(folder: &Path) -> Option<PathBuf> {
    kustomization::file_in(folder).or_else(|| Some(folder.join("Chart.yaml")).filter(|file| file.is_file()))
}

fn referenced_files(content: Value, folder: &Path, repository: &Repository) -> Vec<PathBuf> {
    let paths =
        kustomization::references(content).into_iter().filter_map(|it| repository.resolve(folder, it).ok());
    paths.map(|path| main_file(&path).unwrap_or(path)).collect()
}
