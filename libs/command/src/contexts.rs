//! Adds a cluster to the user's kubeconfig as a context, and removes it again. What it adds is marked, and nothing else
//! is ever replaced or removed.

mod entries;
mod file;
mod target;

use std::path::{Path, PathBuf};

use anyhow::Context;
use litek8s_daemon::outln;

use crate::kubeconfig::OF_SERVER;
use entries::Entries;
pub use file::default_path;

/// The subcommands of `litek8s kubeconfig`.
#[derive(Debug, clap::Subcommand)]
pub enum Command {
    /// Add a server's kubeconfig to yours as a context, or update that context
    Merge {
        /// The server's kubeconfig, or - for standard input; by default the kubeconfig of the
        /// server on this machine
        #[arg(value_name = "FILE")]
        source: Option<PathBuf>,
        /// Reach the cluster at this URL instead of the one in the file
        #[arg(long, value_name = "URL", value_parser = https_url)]
        server: Option<String>,
        /// Make it the current context, even if another one is set
        #[arg(long = "use")]
        activate: bool,
        /// Where to add it.
        #[command(flatten)]
        target: Target,
    },
    /// Remove a context that was merged, with its cluster and user
    Remove(Target),
}

/// A context in a kubeconfig.
#[derive(Debug, clap::Args)]
pub struct Target {
    /// The name of the context, and of its cluster and user
    #[arg(long, value_name = "NAME", default_value = "litek8s", value_parser = clap::builder::NonEmptyStringValueParser::new())]
    context: String,
    /// The file to change; by default the first file in KUBECONFIG, or ~/.kube/config (under sudo,
    /// the calling user's)
    #[arg(long, value_name = "FILE")]
    kubeconfig: Option<PathBuf>,
}

impl Command {
    /// Carries the command out, and prints what it did.
    ///
    /// # Errors
    /// As [`merge`] and [`remove`].
    pub fn run(self) -> anyhow::Result<()> {
        match self {
            Self::Merge { source, server, activate, target: Target { context, kubeconfig } } => {
                let path = match kubeconfig {
                    Some(path) => path,
                    None => target::for_merge(default_path()?, source.as_deref(), file::home_path)?,
                };
                let mut entries = read_source(source)?;
                server.into_iter().for_each(|url| entries.set_server(url));
                let is_current =
                    file::add_credentials(&path, |config| entries.add_to(config, &context, activate))?;
                outln!(
                    "{} now has the context {context}, with the server {}",
                    path.display(),
                    entries.server()
                );
                if !is_current {
                    outln!("switch to it with `kubectl config use-context {context}`");
                }
            }
            Self::Remove(Target { context, kubeconfig }) => {
                let path = match kubeconfig {
                    Some(path) => path,
                    None => target::for_remove(default_path()?, &context, file::home_path)?,
                };
                let found = remove(&path, &context)?;
                anyhow::ensure!(found, "{} has no context {context} that litek8s merged", path.display());
                outln!("removed the context {context} from {}", path.display());
            }
        }
        Ok(())
    }
}

/// Adds the current context of the kubeconfig `source` to the one at `path`, under the name `context`. It becomes the
/// current one only if there is none.
///
/// # Errors
/// When a file cannot be used, or the name is taken by an entry that was not merged.
pub fn merge(source: &Path, path: &Path, context: &str) -> anyhow::Result<()> {
    let entries = read_source(Some(source.to_owned()))?;
    file::add_credentials(path, |config| entries.add_to(config, context, false)).map(drop)
}

/// Like [`merge`], for the text of a server's kubeconfig, with another URL. With `activate` it becomes the current context.
///
/// # Errors
/// As [`merge`].
pub fn merge_text(
    text: &str,
    server: &str,
    path: &Path,
    context: &str,
    activate: bool,
) -> anyhow::Result<()> {
    let mut entries = Entries::current(&file::parse(text)?)?;
    entries.set_server(server.to_owned());
    file::add_credentials(path, |config| entries.add_to(config, context, activate)).map(drop)
}

/// Removes what [`merge`] added. Returns whether there was something.
///
/// # Errors
/// When the file cannot be used.
pub fn remove(path: &Path, context: &str) -> anyhow::Result<bool> {
    Ok(path.exists() && file::edit(path, |config| Ok(entries::remove_from(config, context)))?)
}

fn read_source(given: Option<PathBuf>) -> anyhow::Result<Entries> {
    let path = given.or_else(|| OF_SERVER.into_iter().map(PathBuf::from).find(|path| path.exists()));
    let path = path.context(if cfg!(target_os = "linux") {
        "no server's kubeconfig is readable on this machine: use sudo, or pass the path of a copy"
    } else {
        "pass a copy of a server's /etc/litek8s/kubeconfig.yaml, or - to read it from standard input"
    })?;
    let (text, from) = match path == Path::new("-") {
        true => (litek8s_daemon::text::read_stdin(), "standard input".to_owned()),
        false => (litek8s_daemon::text::read(&path), path.display().to_string()),
    };
    let read = || Entries::current(&file::parse(&text?)?);
    read().with_context(|| format!("failed to read {from}"))
}

fn https_url(text: &str) -> Result<String, &'static str> {
    text.starts_with("https://").then(|| text.to_owned()).ok_or("expected https://HOST:PORT")
}
