//! Turns the arguments of the process, and the configuration file that they name, into a [`Cli`].

use std::ffi::OsString;

use clap::error::ErrorKind;
use clap::{Arg, ArgMatches, Args, Command, CommandFactory, FromArgMatches};
use litek8s_command::output::Output;
use litek8s_daemon::eprintln;

use crate::cli::Cli;
use crate::config::{self, Resolved};
use crate::{client_flags, help};

/// Parses `arguments`. Like clap, it ends the process after a usage error or `--help`.
pub(crate) fn cli(arguments: Vec<OsString>) -> anyhow::Result<Cli> {
    let Resolved { mut arguments, file, remarks } = config::resolve(Cli::command(), arguments)?;
    let warning = remarks.check()?;
    let command = list_aliases(crate::cli::command());
    client_flags::reorder(&command, &mut arguments);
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
    client_flags::apply(&matches)?;
    Ok(Cli { output: output(&matches), warning, ..cli })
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

/// Gives `-o` to a subcommand whose type has no field for it. Its value is in [`Cli::output`].
pub(crate) fn with_output(command: Command) -> Command {
    command.args(Output::augment_args(Command::new("output")).get_arguments().cloned())
}

fn output(matches: &ArgMatches) -> Output {
    match matches.subcommand() {
        Some((_, inner)) => output(inner),
        None => Output { format: matches.try_get_one("format").ok().flatten().copied().unwrap_or_default() },
    }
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
