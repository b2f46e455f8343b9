//! Reads the files of a repository. It never writes, and resolves no reference that leaves the repository.
//!
//! Files are read as they are on disk, whichever branch an object names, and `.sourceignore` is not read. A Git source
//! counts as this repository if its path exists here, unless its name differs from those of all of Git's remotes.

use std::io::Read;
use std::path::{Path, PathBuf};

use anyhow::{Context, ensure};
use litek8s_manifests::Object;
use serde_json::{Value, json};

use crate::json::merge;

const MAX_FILE_BYTES: u64 = 16 << 20;
/// How a value that SOPS has encrypted begins.
const SOPS_MARK: &str = "ENC[AES256_GCM,data:";
const GIT_CRYPT_MARK: &str = "\0GITCRYPT\0";

pub(super) struct Repository {
    /// Canonical, as all paths here are: the nearest folder with `.git`, or else `folder`.
    pub(super) root: PathBuf,
    /// The folder to check, and how the user has written it.
    folder: PathBuf,
    given: PathBuf,
    /// The names of Git's remote repositories.
    remotes: Vec<String>,
}

impl Repository {
    /// The repository of a folder or a file. That of a pipe is around the working directory.
    pub(super) fn around(path: &Path) -> anyhow::Result<Self> {
        let is_file = path.is_file() && !path.starts_with("/dev");
        let parent = path.parent().filter(|parent| is_file && parent.is_dir());
        let given = if path.is_dir() { path } else { parent.unwrap_or(Path::new(".")) };
        let folder = given.canonicalize()?;
        let root = folder.ancestors().find(|it| it.join(".git").exists()).unwrap_or(&folder).to_owned();
        let config = Some(root.join(".git/config")).filter(|file| file.is_file());
        let config = config.and_then(|file| read(&file).ok()).unwrap_or_default();
        let remotes =
            config.lines().filter_map(|line| line.trim().strip_prefix("url = ")).map(name_in_url).collect();
        Ok(Self { root, folder, given: given.to_owned(), remotes })
    }

    /// A path for the report.
    pub(super) fn name(&self, path: &Path) -> String {
        path.strip_prefix(&self.folder)
            .map_or(path.to_owned(), |rest| self.given.join(rest))
            .display()
            .to_string()
    }

    /// What no deployer applies is named after its folder.
    pub(super) fn application(&self, folder: &Path) -> String {
        let name = folder.strip_prefix(&self.folder).ok().filter(|rest| !rest.as_os_str().is_empty());
        name.unwrap_or(Path::new(".")).display().to_string()
    }

    /// The file or folder that `reference` names, seen from `base`.
    pub(super) fn resolve(&self, base: &Path, reference: impl AsRef<Path>) -> anyhow::Result<PathBuf> {
        let name = reference.as_ref().display().to_string();
        let path = base.join(reference).canonicalize().with_context(|| format!("failed to find {name}"))?;
        ensure!(
            path.starts_with(&self.root),
            "{name} is outside {}: check a directory that contains both",
            self.root.display()
        );
        ensure!(!path.starts_with(self.root.join(".git")), "{name} is one of Git's own files");
        ensure!(path.is_dir() || path.is_file(), "{name} is neither a file nor a directory");
        Ok(path)
    }

    /// Whether `url` may be this repository. Only names are compared, since mirrors have other hosts and owners.
    pub(super) fn may_be(&self, url: &str) -> bool {
        self.remotes.is_empty() || self.remotes.contains(&name_in_url(url))
    }

    /// `path` in the repository at `url`, if that is this one.
    pub(super) fn locate(&self, url: Option<&str>, path: &str) -> anyhow::Result<PathBuf> {
        let other =
            || format!("its path {path} is not in this repository: clone its source, and check that too");
        ensure!(url.is_none_or(|url| self.may_be(url)), other());
        let found = self.resolve(&self.root, path.trim_start_matches('/')).ok().with_context(other)?;
        // Every repository has a root, so finding it proves nothing.
        let is_named = |url: &str| !self.remotes.is_empty() || self.root.ends_with(name_in_url(url));
        ensure!(found != self.root || url.is_some_and(is_named), other());
        Ok(found)
    }
}

fn name_in_url(url: &str) -> String {
    let path = url.trim_end_matches('/').trim_end_matches(".git");
    path.rsplit(['/', ':']).next().unwrap_or(path).to_lowercase()
}

/// The files and folders below `folder`, sorted. It enters only those that pass `enter`, and no link or hidden folder.
pub(super) fn walk(folder: &Path, enter: &dyn Fn(&Path) -> bool) -> anyhow::Result<Vec<PathBuf>> {
    let (mut found, mut pending) = (Vec::new(), vec![folder.to_owned()]);
    while let Some(folder) = pending.pop() {
        for entry in folder.read_dir().with_context(|| format!("failed to list {}", folder.display()))? {
            let entry = entry?;
            if entry.file_name().as_encoded_bytes().starts_with(b".") && entry.file_name() != ".helmignore" {
                continue;
            }
            if entry.file_type()?.is_dir() && enter(&entry.path()) {
                pending.push(entry.path());
            }
            found.push(entry.path());
        }
    }
    found.sort();
    Ok(found)
}

pub(super) fn has_extension(path: &Path, extensions: &[&str]) -> bool {
    path.extension().is_some_and(|own| extensions.iter().any(|it| own == *it)) && path.is_file()
}

pub(super) fn read_bytes(file: &Path) -> anyhow::Result<Vec<u8>> {
    let mut bytes = Vec::new();
    std::fs::File::open(file)?.take(MAX_FILE_BYTES + 1).read_to_end(&mut bytes)?;
    ensure!(bytes.len() as u64 <= MAX_FILE_BYTES, "it is larger than {} MiB: split it", MAX_FILE_BYTES >> 20);
    Ok(bytes)
}

/// Of a file of git-crypt, which is no text, only the mark.
pub(super) fn read(file: &Path) -> anyhow::Result<String> {
    let bytes = read_bytes(file)?;
    if bytes.starts_with(GIT_CRYPT_MARK.as_bytes()) {
        return Ok(GIT_CRYPT_MARK.to_owned());
    }
    Ok(litek8s_daemon::text::decode(&bytes)?)
}

/// The documents of a text as one map.
pub(super) fn map(text: &str) -> anyhow::Result<Value> {
    let mut merged = json!({});
    for document in Object::contents(text)? {
        ensure!(document.is_object(), "it is not a YAML map");
        merge(&mut merged, &document);
    }
    Ok(merged)
}

/// Whether every document has a readable kind.
pub(super) fn is_manifest(text: &str) -> bool {
    let has_kind = |it: &Value| it["kind"].as_str().is_some_and(|kind| !kind.starts_with(SOPS_MARK));
    Object::contents(text).is_ok_and(|all| all.iter().all(|it| has_kind(it) && it["metadata"].is_object()))
}

/// The program that has encrypted a text, or parts of it.
pub(super) fn encryption(text: &str) -> Option<&'static str> {
    let marks = [
        (GIT_CRYPT_MARK, "git-crypt"),
        ("$ANSIBLE_VAULT;", "Ansible Vault"),
        ("-----BEGIN AGE ENCRYPTED FILE", "age"),
        ("-----BEGIN PGP MESSAGE", "PGP"),
    ];
    let whole = marks.into_iter().find(|(mark, _)| text.starts_with(mark)).map(|(_, program)| program);
    whole.or(text.contains(SOPS_MARK).then_some("SOPS"))
}
