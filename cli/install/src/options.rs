//! The command lines of `litek8s install` and `litek8s uninstall`.

use std::time::Duration;

use clap::Parser;

use crate::flags::Flags;
use crate::preflight::Check;

const DEFAULT_TIMEOUT: u32 = 300;

/// The arguments of `litek8s install`.
#[derive(clap::Args)]
pub struct Install {
    #[command(subcommand)]
    pub(crate) what: Option<What>,
}

#[derive(clap::Subcommand)]
pub(crate) enum What {
    /// Install or upgrade a server, which is also a node (systemd unit litek8s-server)
    Server(Arguments),
    /// Install or upgrade a node that is not a server (systemd unit litek8s-agent)
    Agent(Arguments),
    /// Install or upgrade a witness, the third vote for two servers (systemd unit litek8s-witness)
    Witness(Arguments),
}

#[derive(clap::Args)]
pub(crate) struct Arguments {
    #[command(flatten)]
    options: Options,
    /// Flags for `litek8s apiserver`, `litek8s agent` or `litek8s witness`. Each replaces the
    /// installed flag of the same name; other installed flags are kept
    #[arg(value_name = "FLAGS", trailing_var_arg = true, allow_hyphen_values = true)]
    flags: Vec<String>,
}

/// The installer's own flags.
#[derive(Debug, Default, Clone, Parser)]
#[command(about = None, long_about = None)]
pub(crate) struct Options {
    /// Run the checks and print the systemd units without changing anything
    #[arg(long)]
    pub(crate) dry_run: bool,
    /// Install a new server without making it a node, so that it runs no pods
    #[arg(long)]
    pub(crate) no_node: bool,
    /// Give this role to a machine that has another one. Its node keeps its name, pods and volumes.
    /// First remove a server or witness from the cluster with `litek8s server remove`
    #[arg(long)]
    pub(crate) change_role: bool,
    /// Remove an installed flag, named without its dashes; may be repeated
    #[arg(long, value_name = "FLAG")]
    pub(crate) unset: Vec<String>,
    /// Install even if this check fails; may be repeated. The check is also skipped in later
    /// upgrades, until you pass --unset skip-check
    #[arg(long, value_name = "CHECK")]
    pub(crate) skip_check: Vec<Check>,
    /// How long to wait until the service is ready, 300 by default; 0 does not wait
    #[arg(long, value_name = "SECONDS")]
    timeout: Option<u32>,
}

/// The arguments of `litek8s uninstall`.
#[derive(Debug, Clone, Copy, clap::Args)]
pub struct Uninstall {
    /// Also delete the cluster's objects, keys and scheduled snapshots, the node's certificate and images, and /etc/litek8s
    #[arg(long)]
    pub(crate) delete_data: bool,
    /// Also delete the content of this node's local-path volumes
    #[arg(long)]
    pub(crate) delete_volumes: bool,
}

/// Shows no flags, because a token may be among them.
impl std::fmt::Debug for Install {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Install").finish_non_exhaustive()
    }
}

impl Arguments {
    /// Separates the installer's flags from the daemon's. clap takes every word after the first of the daemon's as a
    /// value, so the installer's may be among them.
    pub(crate) fn split(self, daemon: &clap::Command) -> anyhow::Result<(Options, Flags)> {
        let mut flags = Flags::parse(&self.flags, daemon)?;
        let own =
            flags.take(&["dry-run", "no-node", "change-role", "unset", "skip-check", "timeout", "help"]);
        let line = std::iter::once("litek8s install".to_owned()).chain(own.words());
        let (early, late) = (self.options, Options::try_parse_from(line)?);
        let options = Options {
            dry_run: early.dry_run || late.dry_run,
            no_node: early.no_node || late.no_node,
            change_role: early.change_role || late.change_role,
            unset: [early.unset, late.unset].concat(),
            skip_check: [early.skip_check, late.skip_check].concat(),
            timeout: late.timeout.or(early.timeout),
        };
        Ok((options, flags))
    }
}

impl Options {
    pub(crate) fn timeout(&self) -> Duration {
        Duration::from_secs(self.timeout.unwrap_or(DEFAULT_TIMEOUT).into())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::service::Role;
    use crate::testing::program;

    #[derive(Parser)]
    struct Line {
        #[command(flatten)]
        install: Install,
    }

    #[test]
    fn the_installers_flags_may_stand_anywhere() {
        let line = "install server --skip-check clock --tls-san a --dry-run --cluster-init --skip-check=ports --timeout 7";
        let Some(What::Server(arguments)) = Line::parse_from(line.split(' ')).install.what else { panic!() };
        let (options, flags) = arguments.split(program().daemon(Role::Server).unwrap()).unwrap();
        assert_eq!(flags.words(), ["--tls-san=a", "--cluster-init"]);
        assert_eq!(options.skip_check, [Check::Clock, Check::Ports]);
        assert_eq!((options.dry_run, options.timeout().as_secs()), (true, 7));
    }
}
