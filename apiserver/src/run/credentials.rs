//! What the administrator chooses about the credentials that a server writes: its tokens, and who may read its kubeconfig.

use std::fs::{DirBuilder, Permissions};
use std::os::unix::fs::{DirBuilderExt, MetadataExt, PermissionsExt};
use std::path::Path;
use std::{fmt, io};

use anyhow::{Context, ensure};
use litek8s_daemon::files;
use litek8s_daemon::join_token::JoinToken;

use crate::options::Options;

/// The flags for the credentials that a server writes, named as in k3s.
#[derive(Clone, Default, clap::Args)]
pub struct CredentialOptions {
    #[command(flatten)]
    pub(super) kubeconfig_access: KubeconfigAccess,
    /// A secret that lets nodes, but not servers, join a new cluster. It is safer to put it in the
    /// --config file.
    #[arg(long, value_name = "TOKEN")]
    agent_token: Option<String>,
}

/// Who may read the administrator's kubeconfig.
#[derive(Debug, Clone, Copy, Default, clap::Args)]
pub(super) struct KubeconfigAccess {
    /// The file mode of the administrator's kubeconfig, 0600 by default. Anyone who can read the
    /// file controls all nodes.
    #[arg(long = "write-kubeconfig-mode", id = "kubeconfig_mode", value_name = "MODE", value_parser = mode)]
    mode: Option<u32>,
    /// The group of the administrator's kubeconfig, by name or number.
    #[arg(long = "write-kubeconfig-group", id = "kubeconfig_group", value_name = "GROUP", value_parser = group)]
    group: Option<u32>,
}

impl CredentialOptions {
    /// The short tokens that were chosen. A server that joins gets its tokens from the cluster.
    pub(super) fn chosen_tokens(&self, options: &Options) -> anyhow::Result<Vec<JoinToken>> {
        let server = if options.server.is_none() { options.token.read_chosen()? } else { None };
        let agent = self.agent_token.as_deref().map(|secret| JoinToken::short("node", secret)).transpose();
        let agent =
            agent.ok().context("--agent-token: expected a secret without spaces, not a full join token")?;
        ensure!(
            server.iter().zip(&agent).all(|(server, agent)| server.reveal_secret() != agent.reveal_secret()),
            "--agent-token is the same as --token, which already lets nodes join: omit --agent-token"
        );
        Ok(server.into_iter().chain(agent).collect())
    }
}

impl fmt::Debug for CredentialOptions {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("CredentialOptions")
            .field("kubeconfig_access", &self.kubeconfig_access)
            .finish_non_exhaustive()
    }
}

/// A relative path means that someone has started the server in a directory of their own. A server starts in any case.
pub(super) fn keep_out_of_git(options: &Options) {
    let kubeconfig = Some(options.kubeconfig()).filter(|path| !path.starts_with(&options.data_dir));
    for path in kubeconfig.iter().chain([&options.data_dir]).filter(|path| path.is_relative()) {
        if let Err(error) = litek8s_daemon::gitignore::add(path) {
            tracing::warn!(%error, "failed to keep the server's credentials out of Git, starting anyway");
        }
    }
}

impl KubeconfigAccess {
    fn is_shared(self) -> bool {
        self.mode.is_some_and(|mode| mode & 0o044 != 0)
    }

    /// Changes only what differs. A new file is private until it has its group.
    pub(super) fn write(self, path: &Path, text: &str) -> io::Result<()> {
        if files::read_if_exists(path).ok().flatten().as_deref() != Some(text) {
            let mode = if self.is_shared() { 0o755 } else { files::PRIVATE_DIRECTORY };
            path.parent()
                .map_or(Ok(()), |parent| DirBuilder::new().recursive(true).mode(mode).create(parent))?;
            files::write_private(path, text.as_bytes())?;
        }
        let found = path.metadata()?;
        if self.group.is_some_and(|group| group != found.gid()) {
            std::os::unix::fs::chown(path, None, self.group)?;
        }
        match self.mode.filter(|mode| *mode != found.mode() & 0o777) {
            Some(mode) => std::fs::set_permissions(path, Permissions::from_mode(mode)),
            None => Ok(()),
        }
    }

    /// The data directory stays private, whatever the mode of a file in it is.
    pub(super) fn warn_if_unreachable(self, path: &Path) {
        let is_closed =
            |directory: &&Path| directory.metadata().is_ok_and(|it| it.uid() == 0 && it.mode() & 0o011 == 0);
        if self.is_shared()
            && let Some(directory) = path.ancestors().skip(1).find(is_closed)
        {
            tracing::warn!(
                "failed to share the kubeconfig, because only root can enter {}: choose another path with \
                 --write-kubeconfig",
                directory.display()
            );
        }
    }
}

/// Templates turn 0640 into the decimal 416. Read as octal, that gives others more than the owner, and is refused.
fn mode(text: &str) -> Result<u32, &'static str> {
    let is_sane =
        |mode: &u32| (0o400..=0o777).contains(mode) && (mode | (mode >> 3)) & !(mode >> 6) & 0o7 == 0;
    let mode = u32::from_str_radix(text.trim_start_matches("0o"), 8).ok();
    mode.filter(is_sane).ok_or("expected an octal mode such as 0640")
}

fn group(text: &str) -> Result<u32, &'static str> {
    let named = || Some(nix::unistd::Group::from_name(text).ok()??.gid.as_raw());
    text.parse().ok().or_else(named).ok_or("this machine has no such group")
}
