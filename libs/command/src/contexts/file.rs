//! Finds and rewrites the user's kubeconfig: under kubectl's lock, atomically, and with its owner and links kept.

use std::fs::{self, File};
use std::io::{ErrorKind, Write};
use std::path::{Path, PathBuf};

use anyhow::{Context, bail, ensure};
use litek8s_daemon::files::{self, Draft};
use litek8s_daemon::gitignore;
use litek8s_daemon::platform::{self, Owner};
use serde_json::{Value, json};

/// The kubeconfig that the user's kubectl reads first.
///
/// # Errors
/// When there is neither `KUBECONFIG` nor a home directory.
pub fn default_path() -> anyhow::Result<PathBuf> {
    let named = std::env::var_os("KUBECONFIG").unwrap_or_default();
    if let Some(path) = std::env::split_paths(&named).find(|path| !path.as_os_str().is_empty()) {
        return Ok(path);
    }
    home_path()
}

/// `~/.kube/config`; under sudo, that of the calling user.
pub(crate) fn home_path() -> anyhow::Result<PathBuf> {
    let home = platform::home_directory().context("there is no home directory: set KUBECONFIG")?;
    Ok(home.join(".kube").join("config"))
}

/// An empty text is an empty kubeconfig. Errors quote nothing of it.
pub(crate) fn parse(text: &str) -> anyhow::Result<Value> {
    let config =
        litek8s_daemon::yaml::parse::<Value>(text).map_err(|error| anyhow::anyhow!(error.redacted()))?;
    let config = config.unwrap_or_else(|| json!({"apiVersion": "v1", "kind": "Config"}));
    ensure!(
        config.is_object() && config.get("kind").is_none_or(|kind| kind == "Config"),
        "it is not a kubeconfig"
    );
    Ok(config)
}

/// Lets `change` edit the kubeconfig at `path`, which is created if it is missing. After an error it is as it was.
pub(crate) fn edit<T>(
    path: &Path,
    change: impl FnOnce(&mut Value) -> anyhow::Result<T>,
) -> anyhow::Result<T> {
    let edit = || {
        let path = std::path::absolute(path)?;
        let owner = Owner::of(&path);
        let missing: Vec<&Path> = path.ancestors().skip(1).take_while(|path| !path.exists()).collect();
        for directory in missing.into_iter().rev() {
            files::private_directory(directory)?;
            owner.give(directory)?;
        }
        let _lock = Lock::acquire(&path)?;
        let before = parse(&if path.exists() { litek8s_daemon::text::read(&path)? } else { String::new() })?;
        let mut config = before.clone();
        let result = change(&mut config)?;
        if config != before {
            write(&fs::canonicalize(&path).unwrap_or(path), &config, owner)?;
        }
        anyhow::Ok(result)
    };
    edit().with_context(|| format!("failed to change {}", path.display()))
}

/// Like [`edit`], for a change that adds credentials.
pub(crate) fn add_credentials<T>(
    path: &Path,
    change: impl FnOnce(&mut Value) -> anyhow::Result<T>,
) -> anyhow::Result<T> {
    edit(path, |config| {
        let result = change(config)?;
        // The file may be a link into a repository of dotfiles.
        gitignore::add(&fs::canonicalize(path).unwrap_or_else(|_| path.to_owned()))?;
        Ok(result)
    })
}

fn write(path: &Path, config: &Value, owner: Owner) -> anyhow::Result<()> {
    let text = serde_saphyr::to_string(config)?;
    ensure!(parse(&text)? == *config, "one of its values cannot be written back unchanged");
    let mut draft = Draft::create(path, files::PRIVATE_FILE)?;
    draft.write_all(text.as_bytes())?;
    owner.give(draft.path())?;
    Ok(draft.publish()?)
}

/// The file `FILE.lock`, by which client-go excludes other writers.
struct Lock(PathBuf);

impl Lock {
    fn acquire(of: &Path) -> anyhow::Result<Self> {
        let path = of.with_added_extension("lock");
        match File::create_new(&path) {
            Ok(_) => Ok(Self(path)),
            Err(error) if error.kind() == ErrorKind::AlreadyExists => {
                bail!("another program is writing it: try again, or remove {}", path.display())
            }
            Err(error) => Err(error.into()),
        }
    }
}

impl Drop for Lock {
    fn drop(&mut self) {
        // A lock that stays is named in the next writer's error.
        let _ = fs::remove_file(&self.0);
    }
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::{MetadataExt, chown};

    use super::*;

    fn mark(config: &mut Value) -> anyhow::Result<()> {
        config["current-context"] = "marked".into();
        Ok(())
    }

    #[test]
    fn a_new_file_is_private_and_belongs_to_the_owner_of_the_home() {
        let home = tempfile::tempdir().unwrap();
        chown(&home, Some(4321), Some(4321)).expect("the tests run as root");
        let path = home.path().join(".kube/config");
        edit(&path, mark).unwrap();
        let facts = |path: &Path| path.metadata().map(|it| (it.uid(), it.mode() & 0o777)).unwrap();
        assert_eq!([facts(&path), facts(path.parent().unwrap())], [(4321, 0o600), (4321, 0o700)]);
        assert_eq!(fs::read_dir(path.parent().unwrap()).unwrap().count(), 1);
    }

    #[test]
    fn links_and_values_that_look_like_others_stay() {
        let home = tempfile::tempdir().unwrap();
        let (link, file) = (home.path().join("config"), home.path().join("dotfiles.yaml"));
        let args = json!(["yes", "0644", "1e3", "null", "", "a: b", "--x", "two\nlines", "word ".repeat(60)]);
        fs::write(&file, json!({"args": args}).to_string()).unwrap();
        std::os::unix::fs::symlink(&file, &link).unwrap();
        edit(&link, mark).unwrap();
        assert!(link.is_symlink());
        assert_eq!(
            parse(&fs::read_to_string(file).unwrap()).unwrap(),
            json!({"args": args, "current-context": "marked"})
        );
    }

    #[test]
    fn credentials_behind_a_link_into_a_repository_are_ignored_there() {
        let home = tempfile::tempdir().unwrap();
        let (link, dotfiles) = (home.path().join("config"), home.path().join("dotfiles"));
        fs::create_dir_all(dotfiles.join(".git")).unwrap();
        fs::write(dotfiles.join("kube.yaml"), "").unwrap();
        std::os::unix::fs::symlink(dotfiles.join("kube.yaml"), &link).unwrap();
        add_credentials(&link, mark).unwrap();
        assert_eq!(fs::read_to_string(dotfiles.join(".gitignore")).unwrap(), "/kube.yaml\n");
    }

    #[test]
    fn a_file_that_is_locked_or_no_kubeconfig_is_left_alone() {
        let home = tempfile::tempdir().unwrap();
        let path = home.path().join("config");
        for (text, words) in
            [("token: [secret", "line 1"), ("kind: Pod", "not a kubeconfig"), ("{}", "config.lock")]
        {
            fs::write(&path, text).unwrap();
            if text == "{}" {
                fs::write(home.path().join("config.lock"), "").unwrap();
            }
            let error = format!("{:#}", edit(&path, mark).unwrap_err());
            assert!(error.contains(words) && !error.contains("secret"), "{error}");
            assert_eq!(fs::read_to_string(&path).unwrap(), text);
        }
    }
}
