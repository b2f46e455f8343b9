//! Gives kubectl's `--context` and `-n` to the commands that ask a cluster. Their values reach the commands as
//! [`Overrides`], since the released types of their flags cannot grow.

use std::ffi::OsString;

use clap::{Arg, ArgAction, ArgMatches, Command};
use litek8s_command::Overrides;

/// Below these, `--kubeconfig` names the cluster to ask. Elsewhere it is a daemon's, or a file to write.
const CLIENTS: &str = "backup certificate doctor migrate notify peer policy query restore revoke-machine secrets-encrypt server token tree ui vip volume";

fn is_client(name: &str) -> bool {
    CLIENTS.split(' ').any(|client| client == name)
}

/// The commands that cover all namespaces unless they get `-n`. A kubectl user types `-A` for that.
const ALL_NAMESPACES: [&[&str]; 5] =
    [&["doctor"], &["tree"], &["volume", "list"], &["backup", "list"], &["vip", "explain"]];

/// Adds `--context` to all client commands, and `-A` to those that list.
pub(crate) fn add(cli: Command) -> Command {
    let cli = ALL_NAMESPACES.into_iter().fold(cli, with_all_namespaces);
    cli.mut_subcommands(|command| if is_client(command.get_name()) { with_context(command) } else { command })
}

fn with_all_namespaces(command: Command, path: &[&str]) -> Command {
    if let Some((name, rest)) = path.split_first() {
        // Unlike `mut_subcommand`, this keeps the order of the subcommands.
        return command.mut_subcommands(|inner| {
            if inner.get_name() == *name { with_all_namespaces(inner, rest) } else { inner }
        });
    }
    let names = Vec::from_iter(command.get_positionals().map(|argument| argument.get_id().clone()));
    let flag = Arg::new("all-namespaces").long("all-namespaces").short('A').action(ArgAction::SetTrue);
    command.arg(
        flag.conflicts_with("namespace")
            .conflicts_with_all(names)
            .help("Cover all namespaces, which is also the default without -n"),
    )
}

fn with_context(command: Command) -> Command {
    let flag = |long: &str| command.get_arguments().find(|flag| flag.get_long() == Some(long));
    // Where `--server` can go without a token, it uses the credentials of the context.
    let tokens = command.get_groups().map(clap::ArgGroup::get_id).find(|id| id.as_str() == "proof");
    let instead = tokens.or(flag("server").or(flag("local")).map(Arg::get_id)).cloned();
    let context = flag("kubeconfig").filter(|_| flag("context").is_none()).map(|kubeconfig| {
        Arg::new("context")
            .long("context")
            .value_name("NAME")
            .help("The kubeconfig context to use; the current context by default")
            .global(kubeconfig.is_global_set())
            .display_order(kubeconfig.get_display_order())
            .conflicts_with_all(instead)
    });
    command.args(context).mut_subcommands(with_context)
}

/// `-n`, for a command and its subcommands.
pub(crate) fn namespace(help: &'static str) -> Arg {
    Arg::new("namespace").long("namespace").short('n').value_name("NAME").global(true).help(help)
}

/// Makes the flags of the innermost subcommand those of the process.
pub(crate) fn apply(matches: &ArgMatches) -> anyhow::Result<()> {
    // As with kubectl, an empty value is none.
    let value =
        |id: &str| matches.try_get_one::<String>(id).ok().flatten().filter(|it| !it.is_empty()).cloned();
    match matches.subcommand() {
        Some((_, inner)) => apply(inner),
        None => Overrides::set(value("context"), value("namespace")),
    }
}

/// kubectl also takes these flags before a command or subcommand, which aliases rely on. This moves them behind the
/// last name.
pub(crate) fn reorder(cli: &Command, arguments: &mut [OsString]) {
    let (mut command, mut start, mut at) = (cli, 1, 1);
    while let Some(word) = arguments.get(at).and_then(|word| word.to_str()) {
        let flag = if word.starts_with("-n") { "-n" } else { word.split('=').next().unwrap_or_default() };
        if ["--kubeconfig", "--context", "--namespace", "-n"].contains(&flag) {
            at += if word == flag { 2 } else { 1 };
            continue;
        }
        let Some(inner) =
            command.find_subcommand(word).filter(|_| start > 1 || is_client(word) || word == "kubeconfig")
        else {
            return;
        };
        arguments[start..=at].rotate_right(1);
        (command, start, at) = (inner, start + 1, at + 1);
    }
}
