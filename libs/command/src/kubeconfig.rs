//! The flags with which every client command chooses its cluster, and the kubeconfig that they lead to.

use std::path::{Path, PathBuf};
use std::time::SystemTime;

use anyhow::{Context, Result, anyhow, bail};
use kube::Config;
use kube::config::{Kubeconfig, KubeconfigError};
use litek8s_client::transport;

use crate::credentials::check_expiry;

/// The administrator's kubeconfig after `litek8s install`, and that of a server with the default data directory.
pub(crate) const OF_SERVER: [&str; 2] = ["/etc/litek8s/kubeconfig.yaml", "/var/lib/litek8s/admin.kubeconfig"];

/// kubectl's `--kubeconfig` and `--context`, to be flattened into a command. Its subcommands take them too.
#[derive(Debug, Clone, Default, clap::Args)]
#[group(skip)]
pub struct ClientArgs {
    /// The kubeconfig to use; by default KUBECONFIG, ~/.kube/config, the kubeconfig of this machine's
    /// server, or the pod's ServiceAccount
    #[arg(long, value_name = "FILE", global = true)]
    pub kubeconfig: Option<PathBuf>,
    /// The kubeconfig context to use; the current context by default
    #[arg(long, value_name = "NAME", global = true)]
    context: Option<String>,
}

/// kubectl's `-A`, for a command that covers all namespaces unless it gets `-n`. It changes nothing, but kubectl's users type it.
#[derive(Debug, Clone, Copy, Default, clap::Args)]
#[group(skip)]
pub struct AllNamespaces {
    /// Cover all namespaces, which is also the default without -n
    #[arg(id = "all_namespaces", long = "all-namespaces", short = 'A', conflicts_with = "namespace")]
    _is_given: bool,
}

impl ClientArgs {
    /// The administrator's kubeconfigs that a server on this machine may have written. The server keeps them up to date.
    pub fn of_own_server() -> [Self; 2] {
        OF_SERVER.map(|path| Self { kubeconfig: Some(path.into()), context: None })
    }

    /// The value of `--context`. As with kubectl, an empty value is none.
    pub fn context(&self) -> Option<&str> {
        self.context.as_deref().filter(|name| !name.is_empty())
    }

    /// Whether a flag names the cluster, so that no other may be used in its place.
    pub fn names_cluster(&self) -> bool {
        self.kubeconfig.is_some() || self.context().is_some()
    }

    /// How to reach the cluster.
    ///
    /// # Errors
    /// When there is no usable kubeconfig, it lacks the context, or its certificate has [expired](crate::Expired).
    pub async fn config(&self) -> Result<Config> {
        Ok(self.named_config().await?.1)
    }

    /// The name of the context, and its [`config`](Self::config).
    ///
    /// # Errors
    /// As for [`config`](Self::config).
    pub async fn named_config(&self) -> Result<(String, Config)> {
        let mut found = self.kubeconfig.as_deref().map_or_else(find, read)?;
        if self.kubeconfig.is_none() && found.contexts.is_empty() {
            let of_pod = if self.context().is_none() { Config::incluster().ok() } else { None };
            let Some(config) = of_pod else {
                let advice = match cfg!(target_os = "linux") {
                    true => format!("On a server, root can use {}", OF_SERVER[0]),
                    false => format!("`litek8s kubeconfig merge` adds a copy of a server's {}", OF_SERVER[0]),
                };
                bail!("there is no usable kubeconfig: pass --kubeconfig FILE or set KUBECONFIG. {advice}")
            };
            return Ok(("in-cluster".to_owned(), config));
        }
        let name = choose_context(&found, self.context())?;
        found.current_context = Some(name.clone());
        let config = transport::from_kubeconfig(found).await.map_err(|error| {
            anyhow!("the context {name:?} is unusable ({error}): see `kubectl config view`")
        })?;
        check_expiry(&name, &config, SystemTime::now())?;
        Ok((name, config))
    }
}

/// Empty if there is none. Whoever sets `KUBECONFIG` means that cluster, and never gets this machine's instead.
fn find() -> Result<Kubeconfig> {
    let may_exist = |path: &PathBuf| path.try_exists().unwrap_or(true);
    if let Some(paths) = std::env::var_os("KUBECONFIG").filter(|paths| !paths.is_empty()) {
        return std::env::split_paths(&paths)
            .filter(may_exist)
            .try_fold(Kubeconfig::default(), |all, path| {
                all.merge(read(&path)?).context("failed to merge the files in KUBECONFIG")
            });
    }
    let own = std::env::home_dir().map(|home| home.join(".kube").join("config"));
    for path in
        own.into_iter().chain(OF_SERVER.map(PathBuf::from)).filter(|path| path.symlink_metadata().is_ok())
    {
        let file = read(&path)?;
        if !file.contexts.is_empty() {
            return Ok(file);
        }
    }
    Ok(Kubeconfig::default())
}

fn read(path: &Path) -> Result<Kubeconfig> {
    Kubeconfig::read_from(path).map_err(|error| {
        let path = path.display();
        let KubeconfigError::ReadConfig(cause, _) = error else {
            // The parser's message quotes the file, which has keys.
            return anyhow!(
                "{path} is not a valid kubeconfig: see `kubectl config view --kubeconfig {path}`"
            );
        };
        let needs_root = cfg!(target_os = "linux") && cause.kind() == std::io::ErrorKind::PermissionDenied;
        let sudo = if needs_root { "use sudo, or " } else { "" };
        anyhow!("{path} cannot be read: {cause}; {sudo}pass another --kubeconfig")
    })
}

fn choose_context(file: &Kubeconfig, wanted: Option<&str>) -> Result<String> {
    let names: Vec<&str> = file.contexts.iter().map(|context| context.name.as_str()).collect();
    match wanted.or(file.current_context.as_deref()).filter(|name| !name.is_empty()) {
        Some(name) if names.contains(&name) => Ok(name.to_owned()),
        _ if names.is_empty() => bail!("the kubeconfig has no contexts; pass another --kubeconfig"),
        Some(name) => bail!("the kubeconfig has no context {name:?}; pass --context with one of {names:?}"),
        None => bail!("the kubeconfig has no current context; pass --context with one of {names:?}"),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_context_that_does_not_exist_is_refused_with_those_that_do() {
        let mut file = Kubeconfig::from_yaml("current-context: a\ncontexts: [{name: a}, {name: b}]").unwrap();
        assert_eq!(choose_context(&file, None).unwrap(), "a");
        assert_eq!(choose_context(&file, Some("b")).unwrap(), "b");
        let error = choose_context(&file, Some("c")).unwrap_err().to_string();
        assert_eq!(error, r#"the kubeconfig has no context "c"; pass --context with one of ["a", "b"]"#);
        file.current_context = None;
        assert!(choose_context(&file, None).unwrap_err().to_string().contains("no current context"));
    }
}
