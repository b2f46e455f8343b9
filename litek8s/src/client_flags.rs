//! Gives kubectl's `--context` and `-n` to the commands that ask a cluster. Their values reach the commands as
//! [`Overrides`], since the released types of their flags cannot grow.

use std::ffi::OsString;

use clap::{Arg, ArgMatches, Command};
use litek8s_cli::Overrides;

/// Below these, `--kubeconfig` names the cluster to ask. Elsewhere it is a daemon's, or a file to write.
const CLIENTS: &str =
    "certificate doctor migrate peer policy query secrets-encrypt server token tree ui vip volume";

fn is_client(name: &str) -> bool {
    CLIENTS.split(' ').any(|client| client == name)
}

/// Adds `--context` to all client commands.
pub(crate) fn add(cli: Command) -> Command {
    cli.mut_subcommands(|command| if is_client(command.get_name()) { with_context(command) } else { command })
}

fn with_context(command: Command) -> Command {
    let flag = |long: &str| command.get_arguments().find(|flag| flag.get_long() == Some(long));
    let context = flag("kubeconfig").filter(|_| flag("context").is_none()).map(|kubeconfig| {
        Arg::new("context")
            .long("context")
            .value_name("NAME")
            .help("The context of the kubeconfig; its current one by default")
            .global(kubeconfig.is_global_set())
            .display_order(kubeconfig.get_display_order())
            .conflicts_with_all(flag("server").or(flag("local")).map(|other| other.get_id().clone()))
    });
    command.args(context).mut_subcommands(with_context)
}

/// `-n`, for a command and its subcommands.
pub(crate) fn namespace(help: &'static str) -> Arg {
    Arg::new("namespace").long("namespace").short('n').value_name("NAME").global(true).help(help)
}

/// Makes the flags of the innermost subcommand those of the process.
pub(crate) fn apply(matches: &ArgMatches) -> anyhow::Result<()> {
    let value = |id: &str| matches.try_get_one::<String>(id).ok().flatten().cloned();
    match matches.subcommand() {
        Some((_, inner)) => apply(inner),
        None => Overrides::set(value("context"), value("namespace")),
    }
}

/// kubectl also takes these flags before the command, which aliases rely on. This moves them behind its name.
pub(crate) fn reorder(cli: &Command, arguments: &mut [OsString]) {
    let word = |at: usize| arguments.get(at).and_then(|word| word.to_str()).unwrap_or_default();
    let mut start = 1;
    while matches!(word(start).split('=').next(), Some("--kubeconfig" | "--context" | "--namespace" | "-n")) {
        start += if word(start).contains('=') { 1 } else { 2 };
    }
    let (mut command, mut end) = (cli, start);
    while let Some(inner) = command.find_subcommand(word(end)) {
        (command, end) = (inner, end + 1);
    }
    if is_client(word(start)) {
        arguments[1..end].rotate_left(start - 1);
    }
}
