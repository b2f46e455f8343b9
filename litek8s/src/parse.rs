//! Turns the arguments of the process, and the configuration file that they name, into a [`Cli`].

use std::ffi::OsString;

use clap::error::ErrorKind;
use clap::{Arg, Command, CommandFactory, FromArgMatches};
use litek8s_daemon::eprintln;

use crate::cli::Cli;
use crate::config::{self, Resolved};
use crate::help;

/// Parses `arguments`. Like clap, it ends the process after a usage error or `--help`.
pub(crate) fn cli(arguments: Vec<OsString>) -> anyhow::Result<Cli> {
    let Resolved { mut arguments, file, remarks } = config::resolve(Cli::command(), arguments)?;
    let warning = remarks.check()?;
    let command = list_aliases(crate::cli::command());
    reorder(&command, &mut arguments);
    let matches = command.try_get_matches_from(&arguments).unwrap_or_else(|error| {
        if let Some(refusal) = help::unavailable(&arguments, &error) {
            eprintln!("litek8s: {refusal}");
            std::process::exit(error.exit_code());
        }
        if let Some(pointer) = help::pointer(&arguments).filter(|_| error.use_stderr()) {
            if error.kind() == ErrorKind::DisplayHelpOnMissingArgumentOrSubcommand {
                eprintln!("{error}");
            }
            eprintln!("litek8s: no such command: {pointer}");
            std::process::exit(error.exit_code());
        }
        if let Some(file) = file.filter(|_| error.use_stderr()) {
            eprintln!("litek8s: with the flags of {}:", file.display());
        }
        error.exit()
    });
    let cli = Cli::from_arg_matches(&matches).unwrap_or_else(|error| error.exit());
    Ok(Cli { warning, ..cli })
}

/// Moves the earlier names of flags into a section of the help, where whoever knows one finds it as a line of its own.
fn list_aliases(command: Command) -> Command {
    let lines = |flag: &Arg| {
        let (aliases, name) =
            (flag.get_visible_aliases().unwrap_or_default(), flag.get_long().unwrap_or_default());
        let value: String =
            flag.get_value_names().into_iter().flatten().map(|name| format!(" <{name}>")).collect();
        aliases.iter().map(|alias| format!("\n      --{alias}{value}  is now --{name}")).collect::<String>()
    };
    let hide = |flag: Arg| {
        let aliases: Vec<String> = flag.get_all_aliases().into_iter().flatten().map(str::to_owned).collect();
        flag.alias(None).aliases(aliases)
    };
    let section: String = command.get_arguments().map(lines).collect();
    let command = command.mut_subcommands(list_aliases);
    if section.is_empty() {
        return command;
    }
    help::with_section(command.mut_args(hide), "Earlier names, which still work", &section)
}

/// Moves `--kubeconfig`, `--context` and `-n` behind the last name of a client command. kubectl also takes them before a
/// command or subcommand, and shell aliases rely on that.
fn reorder(cli: &Command, arguments: &mut [OsString]) {
    let (mut command, mut start, mut at) = (cli, 1, 1);
    while let Some(word) = arguments.get(at).and_then(|word| word.to_str()) {
        let flag = if word.starts_with("-n") { "-n" } else { word.split('=').next().unwrap_or_default() };
        if ["--kubeconfig", "--context", "--namespace", "-n"].contains(&flag) {
            at += if word == flag { 2 } else { 1 };
            continue;
        }
        let Some(inner) = command.find_subcommand(word).filter(|inner| start > 1 || is_client(inner)) else {
            return;
        };
        arguments[start..=at].rotate_right(1);
        (command, start, at) = (inner, start + 1, at + 1);
    }
}

/// Whether a command, or one below it, takes `--context`. Elsewhere `--kubeconfig` is a daemon's, or a file to write.
fn is_client(command: &Command) -> bool {
    command.get_arguments().any(|flag| flag.get_long() == Some("context"))
        || command.get_subcommands().any(is_client)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_earlier_name_has_a_line_in_the_help_and_is_understood() {
        let parse = |line: &str| list_aliases(Cli::command()).try_get_matches_from(line.split(' '));
        let help = parse("litek8s vip diff --help").unwrap_err().to_string();
        assert!(help.contains("\n      --state-dir <DIR>  is now --data-dir"), "{help}");
        parse("litek8s agent --join https://192.0.2.1:6443 --node-dir /agent --listen 127.0.0.1:9100")
            .unwrap();
    }
}
