//! Chooses the file to change when no flag names one. `KUBECONFIG` often names a server's own kubeconfig, which is the
//! source of a context and never its place.

use std::path::{Path, PathBuf};

use litek8s_daemon::outln;
use serde_json::Value;

use crate::contexts::{entries, file};
use crate::kubeconfig::OF_SERVER;

/// `default`, or the file in the `home` directory if that is the `source` or belongs to this machine's server.
pub(crate) fn for_merge(
    default: PathBuf,
    source: Option<&Path>,
    home: impl FnOnce() -> anyhow::Result<PathBuf>,
) -> anyhow::Result<PathBuf> {
    if !is_servers(&default) && source.is_none_or(|source| !is_same(source, &default)) {
        return Ok(default);
    }
    let home = home()?;
    if home != default {
        outln!(
            "KUBECONFIG points to the server's own kubeconfig, which is left unchanged: unset KUBECONFIG \
         to use the new context"
        );
    }
    Ok(home)
}

/// Where [`for_merge`] has put `context`. A source in another place is recognized by its cluster's authority.
pub(crate) fn for_remove(
    default: PathBuf,
    context: &str,
    home: impl FnOnce() -> anyhow::Result<PathBuf>,
) -> anyhow::Result<PathBuf> {
    if is_servers(&default) {
        return home();
    }
    let Ok(home) = home() else { return Ok(default) };
    let authority =
        |entry: &Value| entry["cluster"]["certificate-authority-data"].as_str().map(str::to_owned);
    let is_merged = |entry: &&Value| entry["name"] == context && entries::is_merged(&entry["cluster"]);
    let (named, at_home) = (clusters(&default), clusters(&home));
    let merged = at_home.iter().find(is_merged).and_then(authority);
    let is_source = merged.is_some() && named.len() == 1 && authority(&named[0]) == merged;
    Ok(if is_source && !named.iter().any(|entry| is_merged(&entry)) { home } else { default })
}

fn is_servers(path: &Path) -> bool {
    OF_SERVER.into_iter().any(|source| is_same(Path::new(source), path))
}

fn is_same(one: &Path, other: &Path) -> bool {
    one == other || one.canonicalize().is_ok_and(|one| other.canonicalize().is_ok_and(|other| one == other))
}

/// None if the file cannot be read.
fn clusters(path: &Path) -> Vec<Value> {
    let config = litek8s_daemon::text::read(path).ok().and_then(|text| file::parse(&text).ok());
    config.and_then(|config| config["clusters"].as_array().cloned()).unwrap_or_default()
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn a_source_is_never_the_default_target() {
        let directory = tempfile::tempdir().unwrap();
        let [source, link, other, home] =
            ["source", "link", "other", "home"].map(|name| directory.path().join(name));
        for (path, authority) in [(&source, "b25l"), (&other, "dHdv")] {
            let cluster =
                json!({"server": "https://127.0.0.1:6443", "certificate-authority-data": authority});
            let config = json!({
                "current-context": "c",
                "contexts": [{"name": "c", "context": {"cluster": "litek8s", "user": "admin"}}],
                "clusters": [{"name": "litek8s", "cluster": cluster}],
                "users": [{"name": "admin", "user": {"client-certificate-data": "YQ==", "client-key-data": "Yg=="}}],
            });
            std::fs::write(path, config.to_string()).unwrap();
        }
        std::os::unix::fs::symlink(&source, &link).unwrap();
        crate::contexts::merge(&source, &home, "litek8s").unwrap();
        let installed = PathBuf::from(OF_SERVER[0]);
        for (default, wanted) in [(&link, &home), (&installed, &home), (&other, &other)] {
            let merged = for_merge(default.clone(), Some(source.as_path()), || Ok(home.clone())).unwrap();
            let removed = for_remove(default.clone(), "litek8s", || Ok(home.clone())).unwrap();
            assert_eq!((&merged, &removed), (wanted, wanted));
        }
    }
}
