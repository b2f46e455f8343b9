//! Turns the arguments of the process, and the configuration file that they name, into a [`Cli`].

use std::ffi::OsString;

use clap::{ArgMatches, Args, Command, CommandFactory, FromArgMatches};
use litek8s_daemon::output::Output;

use crate::cli::Cli;
use crate::config;

/// Parses `arguments`. Like clap, it ends the process after a usage error or `--help`.
pub(crate) fn cli(mut arguments: Vec<OsString>) -> anyhow::Result<Cli> {
    let file = config::read(Cli::command(), &arguments)?;
    arguments.extend(file.iter().flat_map(|file| file.arguments.clone()));
    let matches = Cli::command().try_get_matches_from(arguments).unwrap_or_else(|error| {
        if let Some(file) = file.filter(|_| error.use_stderr()) {
            eprintln!("litek8s: with the flags of {}:", file.path.display());
        }
        error.exit()
    });
    let cli = Cli::from_arg_matches(&matches).unwrap_or_else(|error| error.exit());
    Ok(Cli { output: output(&matches), ..cli })
}

/// The command line as the installer needs it: a daemon's flags are read as by [`cli`], but an error ends nothing.
pub(crate) fn program() -> litek8s_install::Program {
    litek8s_install::Program::new(Cli::command(), |mut arguments| {
        let file = config::read(Cli::command(), &arguments)?;
        arguments.extend(file.into_iter().flat_map(|file| file.arguments));
        Cli::command().try_get_matches_from(arguments).map_err(|error| {
            // The usage that follows is that of the daemon, which the user did not call.
            let text = error.to_string();
            let message = text.split("\n\nUsage:").next().unwrap_or_default();
            anyhow::anyhow!("{}", message.trim_start_matches("error: ").trim_end())
        })
    })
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
